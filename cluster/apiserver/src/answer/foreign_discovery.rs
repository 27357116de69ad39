//! Conversion of the resources that an aggregated API server lists to the aggregated form of discovery.

use serde_json::{Value, json};

/// Converts the entries of an `APIResourceList`, in which subresources are entries of their own.
pub fn aggregated(group: &str, version: &str, listed: &[Value]) -> Vec<Value> {
    let text = |entry: &'_ Value, field: &str, absent: &str| {
        entry[field].as_str().filter(|text| !text.is_empty()).unwrap_or(absent).to_owned()
    };
    let mut resources: Vec<Value> = Vec::new();
    let mut places = std::collections::BTreeMap::new();
    for entry in listed {
        let name = text(entry, "name", "");
        let (plural, below) = name.split_once('/').map_or((&*name, None), |(plural, below)| (plural, Some(below)));
        let place = *places.entry(plural.to_owned()).or_insert_with(|| {
            let scope = if entry["namespaced"] == true { "Namespaced" } else { "Cluster" };
            // A subresource can be listed without its resource, as custom metrics are.
            let no_kind = json!({"group": "", "version": "", "kind": ""});
            let resource = json!({"resource": plural, "responseKind": no_kind, "scope": scope, "singularResource": "",
                    "verbs": []});
            resources.push(resource);
            resources.len() - 1
        });
        let resource = &mut resources[place];
        let (group, version) = (text(entry, "group", group), text(entry, "version", version));
        let kind = json!({"group": group, "version": version, "kind": text(entry, "kind", "")});
        if let Some(below) = below {
            let described = json!({"subresource": below, "responseKind": kind, "verbs": entry["verbs"]});
            match &mut resource["subresources"] {
                Value::Array(known) => known.push(described),
                none => *none = json!([described]),
            }
            continue;
        }
        resource["responseKind"] = kind;
        resource["singularResource"] = text(entry, "singularName", "").into();
        for field in ["verbs", "shortNames", "categories"].into_iter().filter(|field| entry[field].is_array()) {
            resource[field] = entry[field].clone();
        }
    }
    resources
}
