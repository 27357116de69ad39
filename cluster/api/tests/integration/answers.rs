//! Compares verdicts, objects and warnings with those of Kubernetes, which are in `answers.txt`.

use crate::common::{Case, cases, causes, create, edited, place, resource, valid, warnings, write, yaml};
use api::resource::Subresource;
use api::{Timestamp, kinds};
use serde_json::json;

#[test]
fn edits_get_the_same_responses_as_in_kubernetes() {
    let mut wrong = Vec::new();
    for Case { line, valid, verb, path, value, answer } in cases() {
        let created = create(&valid).unwrap();
        let old = (verb != "create").then_some(created);
        let new = edited(old.as_ref().unwrap_or(&valid), path, &value);
        let mut result = write(&new, old.as_ref(), (verb == "status").then_some(Subresource::Status));
        let answer = answer.replace('~', path);
        let is_right = match answer.split_once(' ') {
            None => result.is_ok(),
            Some(("422", field)) => causes(&result).contains(&field),
            Some(("warns", text)) => result.is_ok() && warnings(&new).iter().any(|warning| warning.contains(text)),
            Some((path, "set")) => result.as_mut().is_ok_and(|object| !place(object, path).is_null()),
            Some((path, value)) => result.as_mut().is_ok_and(|object| *place(object, path) == yaml(value)),
        };
        if !is_right {
            wrong.push(format!("{line}\n{}", result.map_or_else(|status| status.message, |object| object.to_string())));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn tables_have_the_columns_of_kubernetes() {
    for (group, kind, expected) in [
        ("apiregistration.k8s.io", "APIService", &["Name", "Service", "Available", "Age"][..]),
        ("networking.k8s.io", "IPAddress", &["Name", "ParentRef"]),
        ("storage.k8s.io", "CSIStorageCapacity", &["Name", "Created At"]),
    ] {
        let columns = kinds::columns(api::resource::find(group, kind).unwrap());
        assert_eq!(columns.iter().map(|column| column.name).collect::<Vec<_>>(), expected);
    }
    let conditions = json!([{"type": "Available", "status": "False", "reason": "ServiceNotFound"}]);
    let service = edited(&valid("APIService"), "status.conditions", &conditions);
    let row = kinds::row(resource(&service), &service, Timestamp::UNIX_EPOCH);
    assert_eq!(row[1..3], ["default/absent", "False (ServiceNotFound)"]);
}
