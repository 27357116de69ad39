//! The types of the API group `apps`.
//!
//! They are those of k8s-openapi, apart from `Deployment`. Operators that link this crate use that type, so its `spec`
//! stays optional, while k8s-openapi requires it.

pub mod v1 {
    pub use k8s_openapi::api::apps::v1::*;

    use crate::ObjectMeta;
    use k8s_openapi::api::apps::v1::Deployment as Upstream;
    use k8s_openapi::{DeepMerge, ListableResource, Metadata, NamespaceResourceScope, Resource};
    use serde::ser::SerializeStruct;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// A set of equal pods that are replaced gradually when their template changes.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct Deployment {
        pub metadata: ObjectMeta,
        pub spec: Option<DeploymentSpec>,
        pub status: Option<DeploymentStatus>,
    }

    impl Resource for Deployment {
        const API_VERSION: &'static str = Upstream::API_VERSION;
        const GROUP: &'static str = Upstream::GROUP;
        const KIND: &'static str = Upstream::KIND;
        const VERSION: &'static str = Upstream::VERSION;
        const URL_PATH_SEGMENT: &'static str = Upstream::URL_PATH_SEGMENT;
        type Scope = NamespaceResourceScope;
    }

    impl ListableResource for Deployment {
        const LIST_KIND: &'static str = Upstream::LIST_KIND;
    }

    impl Metadata for Deployment {
        type Ty = ObjectMeta;

        fn metadata(&self) -> &ObjectMeta {
            &self.metadata
        }

        fn metadata_mut(&mut self) -> &mut ObjectMeta {
            &mut self.metadata
        }
    }

    impl DeepMerge for Deployment {
        fn merge_from(&mut self, other: Self) {
            self.metadata.merge_from(other.metadata);
            self.spec.merge_from(other.spec);
            self.status.merge_from(other.status);
        }
    }

    impl<'de> Deserialize<'de> for Deployment {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let Upstream { metadata, spec, status } = Upstream::deserialize(deserializer)?;
            Ok(Self { metadata, spec: (spec != DeploymentSpec::default()).then_some(spec), status })
        }
    }

    impl Serialize for Deployment {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let count = 3 + usize::from(self.spec.is_some()) + usize::from(self.status.is_some());
            let mut fields = serializer.serialize_struct(Self::KIND, count)?;
            fields.serialize_field("apiVersion", Self::API_VERSION)?;
            fields.serialize_field("kind", Self::KIND)?;
            fields.serialize_field("metadata", &self.metadata)?;
            if let Some(spec) = &self.spec {
                fields.serialize_field("spec", spec)?;
            }
            if let Some(status) = &self.status {
                fields.serialize_field("status", status)?;
            }
            fields.end()
        }
    }
}
