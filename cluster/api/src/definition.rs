//! The part of a CustomResourceDefinition that declares the resources it adds to the API.
//!
//! The type omits schemas, which are most of a definition, so it is for reading only. The crate `crd` has the rules.

use crate::ObjectMeta;
use crate::resource::{Name, Resource, Source, Subresource};
use k8s_openapi::{ClusterResourceScope, Metadata};
use serde::{Deserialize, Serialize};

/// A CustomResourceDefinition without its schemas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CustomResourceDefinition {
    pub metadata: ObjectMeta,
    spec: Spec,
    status: DefinitionStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Spec {
    group: String,
    scope: String,
    versions: Option<Vec<Version>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Version {
    name: String,
    served: bool,
    storage: bool,
    subresources: Subresources,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Subresources {
    status: Option<Present>,
    scale: Option<Present>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Present {}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DefinitionStatus {
    accepted_names: Names,
    conditions: Option<Vec<Condition>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Names {
    plural: String,
    singular: String,
    kind: String,
    short_names: Vec<Name>,
    categories: Vec<Name>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl CustomResourceDefinition {
    /// Returns a resource for each served version, or none until the definition is established. One of them has the
    /// source [`Source::Store`]: the storage version if it is served, because reading that one needs no conversion.
    pub fn resources(&self) -> Vec<Resource> {
        let mut conditions = self.status.conditions.iter().flatten();
        let is_established = conditions.any(|it| it.kind == "Established" && it.status == "True");
        // A user can write any status. Keys in the store follow from group and plural, so they must be those in the
        // name, and only built-in groups have no dot.
        let name = format!("{}.{}", self.status.accepted_names.plural, self.spec.group);
        let is_named = self.metadata.name.as_ref() == Some(&name) && self.spec.group.contains('.');
        if !is_established || !is_named {
            return Vec::new();
        }
        let mut served: Vec<&Version> = self.spec.versions.iter().flatten().filter(|it| it.served).collect();
        served.sort_by_key(|version| !version.storage);
        let source = |index| if index == 0 { Source::Store } else { Source::OtherVersion };
        served.into_iter().enumerate().map(|(index, version)| self.resource(version, source(index))).collect()
    }

    fn resource(&self, version: &Version, source: Source) -> Resource {
        let names = &self.status.accepted_names;
        let Subresources { status, scale } = &version.subresources;
        let subresources = [(status, Subresource::Status), (scale, Subresource::Scale)];
        let reversed: Vec<&str> = self.spec.group.rsplit('.').collect();
        Resource {
            group: self.spec.group.clone().into(),
            version: version.name.clone().into(),
            kind: names.kind.clone().into(),
            plural: names.plural.clone().into(),
            singular: names.singular.clone().into(),
            short_names: names.short_names.clone(),
            categories: names.categories.clone(),
            namespaced: self.spec.scope == "Namespaced",
            subresources: subresources.into_iter().filter(|(it, _)| it.is_some()).map(|(_, it)| it).collect(),
            type_name: format!("{}.{}.{}", reversed.join("."), version.name, names.kind).into(),
            source,
        }
    }
}

impl k8s_openapi::Resource for CustomResourceDefinition {
    const API_VERSION: &'static str = "apiextensions.k8s.io/v1";
    const GROUP: &'static str = "apiextensions.k8s.io";
    const KIND: &'static str = "CustomResourceDefinition";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "customresourcedefinitions";
    type Scope = ClusterResourceScope;
}

impl Metadata for CustomResourceDefinition {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Kinds;
    use serde_json::json;

    fn definition(plural: &str, group: &str, kind: &str, established: &str) -> CustomResourceDefinition {
        let versions = json!([
            {"name": "v1", "served": true, "subresources": {"status": {}}},
            {"name": "v2", "served": true, "storage": true},
            {"name": "v3"},
        ]);
        let definition = json!({
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {"group": group, "scope": "Namespaced", "versions": versions},
            "status": {
                "acceptedNames": {"plural": plural, "kind": kind},
                "conditions": [{"type": "Established", "status": established}],
            },
        });
        serde_json::from_value(definition).unwrap()
    }

    #[test]
    fn an_established_definition_has_a_resource_for_each_served_version() {
        let resources = definition("boats", "example.org", "Boat", "True").resources();
        let shown: Vec<_> = resources.iter().map(|it| (&*it.type_name, it.source, &it.subresources[..])).collect();
        let status = &[Subresource::Status][..];
        assert_eq!(
            shown,
            [("org.example.v2.Boat", Source::Store, &[][..]), ("org.example.v1.Boat", Source::OtherVersion, status)]
        );
        assert_eq!(definition("boats", "example.org", "Boat", "False").resources(), []);
    }

    #[test]
    fn a_status_cannot_claim_the_objects_of_another_definition() {
        let mut boats = definition("boats", "example.org", "Boat", "True");
        boats.status.accepted_names.plural = "ships".to_owned();
        assert_eq!(boats.resources(), []);
    }

    #[test]
    fn names_that_are_taken_are_not_served_twice() {
        let definitions = [
            definition("boats", "example.org", "Boat", "True"),
            definition("ships", "example.org", "Boat", "True"),
            definition("ingresses", "networking.k8s.io", "Door", "True"),
            definition("gateways", "networking.k8s.io", "Gateway", "True"),
        ];
        let kinds = Kinds::with_custom(definitions.iter().map(|it| it.resources().into_iter().map(Into::into)));
        let added = kinds.served().filter(|it| !Kinds::built_in().served().any(|known| known == *it));
        let added: Vec<String> = added.map(|it| format!("{}/{}", it.plural, it.version)).collect();
        assert_eq!(added, ["boats/v2", "gateways/v2", "boats/v1", "gateways/v1"]);
    }
}
