//! Kubernetes' descriptions of built-in types, which build.rs takes from `k8s-openapi`.

/// In the order of type and field.
static DESCRIPTIONS: &[((&str, &str), &str)] = include!(concat!(env!("OUT_DIR"), "/descriptions.rs"));

/// Returns the description of a field, or of the type itself if `field` is empty.
pub fn find(type_name: &str, field: &str) -> Option<&'static str> {
    let index = DESCRIPTIONS.binary_search_by_key(&(type_name, field), |(key, _)| *key).ok()?;
    Some(DESCRIPTIONS[index].1)
}
