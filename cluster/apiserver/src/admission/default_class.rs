//! The default StorageClass and IngressClass, for objects that name none: upstream's admission plugins
//! `DefaultStorageClass` and `DefaultIngressClass`.

use crate::storage::lookup;
use crate::storage::stored::{Stored, map_at, meta};
use api::volume::{CLASS_ANNOTATION, DEFAULT_CLASS, newest_default};
use api::{PartialObjectMetadata, Resource, resource};
use memchr::memmem;
use serde_json::Value;
use std::sync::Arc;
use store::mvcc::Tree;

/// Annotation that makes an IngressClass the default.
const INGRESS: [&str; 1] = ["ingressclass.kubernetes.io/is-default-class"];

/// Sets the class of a new claim. An explicitly empty class is kept.
pub fn for_claim(tree: &Tree, claim: &mut Value) {
    let classes = resource::find("storage.k8s.io", "StorageClass").expect("storage classes are in the table");
    set(tree, claim, "storageClassName", CLASS_ANNOTATION, (classes, &DEFAULT_CLASS));
}

/// Sets the class of a new Ingress.
pub fn for_ingress(tree: &Tree, ingress: &mut Value) {
    let classes = resource::find("networking.k8s.io", "IngressClass").expect("ingress classes are in the table");
    set(tree, ingress, "ingressClassName", "kubernetes.io/ingress.class", (classes, &INGRESS));
}

/// Sets a field of the spec to the default class, unless the object has the field or the older annotation.
fn set(tree: &Tree, object: &mut Value, field: &str, annotation: &str, (classes, marks): (&Arc<Resource>, &[&str])) {
    if meta(object, "annotations").is_some_and(|annotations| annotations.get(annotation).is_some()) {
        return;
    }
    let Some(spec) = map_at(object, "spec") else { return };
    if spec.get(field).is_none_or(Value::is_null)
        && let Some(name) = find(tree, classes, marks)
    {
        spec.insert(field.to_owned(), name.into());
    }
}

/// Returns the name of the class that has one of these annotations. If there are several, the newest wins, and ties are
/// broken by name.
fn find(tree: &Tree, classes: &Arc<Resource>, marks: &[&str]) -> Option<String> {
    let may_be = |class: &Stored| class.json().is_ok_and(|json| memmem::find(json, b"/is-default-class").is_some());
    let read = lookup::objects(tree, classes, "")
        .into_iter()
        .filter(may_be)
        .filter_map(|class| Some(class.parse::<PartialObjectMetadata>().ok()?.metadata));
    newest_default(read.collect::<Vec<_>>().iter(), marks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use serde_json::json;

    /// Returns the default among classes in the form `name:year`, with `-` before those that are not marked.
    fn default_of(classes: &str) -> String {
        let classes = classes.split_whitespace().map(|class| {
            let (name, year) = class.split_once(':').unwrap();
            let annotations = json!({DEFAULT_CLASS[1]: if name.starts_with('-') { "false" } else { "true" }});
            let created = format!("{year}-01-01T00:00:00Z");
            serde_json::from_value(json!({"name": name, "creationTimestamp": created, "annotations": annotations}))
                .unwrap()
        });
        newest_default(classes.collect::<Vec<ObjectMeta>>().iter(), &DEFAULT_CLASS).unwrap_or_default()
    }

    #[test]
    fn the_newest_default_wins_and_ties_are_broken_by_name() {
        assert_eq!(default_of("-a:2024"), "");
        assert_eq!(default_of("a:2023 b:2024 -c:2025"), "b");
        assert_eq!(default_of("c:2024 b:2024 a:2023"), "b");
    }
}
