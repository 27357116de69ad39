//! The objects that pods and PersistentVolumes refer to, and that their node therefore has to read.

use api::core::v1::{Container, EphemeralContainer, PersistentVolume, Pod, Volume};
use api::core::v1::{EnvFromSource, EnvVar, ObjectReference, PodSpec, SecretReference};
use rbac::{Object, PodReferences};

/// Returns the node of a pod and the objects that it names.
///
/// A mirror pod names none: otherwise a node could create one to gain access to any object.
pub fn of_pod(pod: &Pod) -> PodReferences {
    let Some(spec) = &pod.spec else { return PodReferences::default() };
    let node = spec.node_name.clone().unwrap_or_default();
    if api::pod::is_mirror(pod) {
        return PodReferences { node, objects: Vec::new() };
    }
    PodReferences { node, objects: objects_of(pod, spec) }
}

/// Returns the resource of the first object that a pod names, even if it is a mirror pod.
pub fn first_of(pod: &Pod) -> Option<&'static str> {
    let spec = pod.spec.as_ref()?;
    let first = objects_of(pod, spec).first().map(|object| object.resource);
    // A claim that comes from a template has no name yet.
    let claims = spec.resource_claims.iter().flatten().next().map(|_| "resourceclaims");
    first.or(claims).or_else(|| spec.volumes.iter().flatten().find_map(needed_by))
}

/// Returns the resource that a volume needs, if nodes are not granted access to objects of it.
fn needed_by(volume: &Volume) -> Option<&'static str> {
    let sources = || volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let needs = [
        (volume.csi.is_some(), "csidrivers (via CSI volumes)"),
        (volume.glusterfs.is_some(), "endpoints (via glusterFS volumes)"),
        (sources().any(|it| it.service_account_token.is_some()), "serviceaccounts (via projected volumes)"),
        (sources().any(|it| it.cluster_trust_bundle.is_some()), "clustertrustbundles"),
        (sources().any(|it| it.pod_certificate.is_some()), "podcertificates"),
    ];
    needs.into_iter().find_map(|(is_needed, resource)| is_needed.then_some(resource))
}

/// Returns whether a pod names a Secret, even if it is a mirror pod.
pub fn names_secret(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| objects_of(pod, spec).iter().any(|object| object.resource == "secrets"))
}

fn objects_of(pod: &Pod, spec: &PodSpec) -> Vec<Object> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut found = References { namespace, objects: Vec::new() };
    found.add("serviceaccounts", spec.service_account_name.as_deref());
    for secret in spec.image_pull_secrets.iter().flatten() {
        found.add("secrets", Some(&secret.name));
    }
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let Container { env, env_from, .. } = container;
        found.add_environment(env.as_deref(), env_from.as_deref());
    }
    for EphemeralContainer { env, env_from, .. } in spec.ephemeral_containers.iter().flatten() {
        found.add_environment(env.as_deref(), env_from.as_deref());
    }
    for volume in spec.volumes.iter().flatten() {
        found.add_volume(pod.metadata.name.as_deref().unwrap_or_default(), volume);
    }
    let claims = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    for claim in claims {
        found.add("resourceclaims", claim.resource_claim_name.as_deref());
    }
    for claim in spec.resource_claims.iter().flatten() {
        found.add("resourceclaims", claim.resource_claim_name.as_deref());
    }
    found.objects
}

/// Returns the claim of a bound volume, and the Secrets that nodes need to mount it.
pub fn of_volume(volume: &PersistentVolume) -> Option<(Object, Vec<Object>)> {
    let spec = volume.spec.as_ref()?;
    let ObjectReference { namespace, name, .. } = spec.claim_ref.as_ref()?;
    let namespace = namespace.as_deref().unwrap_or_default();
    let csi = spec.csi.iter().flat_map(|csi| {
        let of_nodes = [&csi.node_publish_secret_ref, &csi.node_stage_secret_ref, &csi.node_expand_secret_ref];
        of_nodes.into_iter().flatten()
    });
    let iscsi = spec.iscsi.iter().filter_map(|iscsi| iscsi.secret_ref.as_ref());
    let secret = |SecretReference { name, namespace: own }: &SecretReference| {
        let place = own.as_deref().filter(|own| !own.is_empty()).unwrap_or(namespace);
        Some(Object::new("secrets", place, name.as_deref()?))
    };
    let secrets = csi.chain(iscsi).filter_map(secret).collect();
    Some((Object::new("persistentvolumeclaims", namespace, name.as_deref()?), secrets))
}

struct References<'a> {
    namespace: &'a str,
    objects: Vec<Object>,
}

impl References<'_> {
    fn add(&mut self, resource: &'static str, name: Option<&str>) {
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            self.objects.push(Object::new(resource, self.namespace, name));
        }
    }

    fn add_environment(&mut self, env: Option<&[EnvVar]>, env_from: Option<&[EnvFromSource]>) {
        for source in env_from.into_iter().flatten() {
            self.add("secrets", source.secret_ref.as_ref().map(|secret| &*secret.name));
            self.add("configmaps", source.config_map_ref.as_ref().map(|map| &*map.name));
        }
        for source in env.into_iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
            self.add("secrets", source.secret_key_ref.as_ref().map(|secret| &*secret.name));
            self.add("configmaps", source.config_map_key_ref.as_ref().map(|map| &*map.name));
        }
    }

    fn add_volume(&mut self, pod: &str, volume: &Volume) {
        self.add("secrets", volume.secret.as_ref().and_then(|secret| secret.secret_name.as_deref()));
        self.add("configmaps", volume.config_map.as_ref().map(|map| &*map.name));
        for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
            self.add("secrets", source.secret.as_ref().map(|secret| &*secret.name));
            self.add("configmaps", source.config_map.as_ref().map(|map| &*map.name));
        }
        let claim = volume.persistent_volume_claim.as_ref().map(|claim| claim.claim_name.clone());
        let ephemeral = volume.ephemeral.as_ref().map(|_| format!("{pod}-{}", volume.name));
        self.add("persistentvolumeclaims", claim.or(ephemeral).as_deref());
        self.add("secrets", volume.azure_file.as_ref().map(|file| &*file.secret_name));
        let secrets = [
            volume.cephfs.as_ref().and_then(|volume| volume.secret_ref.as_ref()),
            volume.cinder.as_ref().and_then(|volume| volume.secret_ref.as_ref()),
            volume.flex_volume.as_ref().and_then(|volume| volume.secret_ref.as_ref()),
            volume.rbd.as_ref().and_then(|volume| volume.secret_ref.as_ref()),
            volume.scale_io.as_ref().map(|volume| &volume.secret_ref),
            volume.iscsi.as_ref().and_then(|volume| volume.secret_ref.as_ref()),
            volume.storageos.as_ref().and_then(|volume| volume.secret_ref.as_ref()),
            volume.csi.as_ref().and_then(|volume| volume.node_publish_secret_ref.as_ref()),
        ];
        for secret in secrets.into_iter().flatten() {
            self.add("secrets", Some(&secret.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use serde_json::json;

    fn check(spec: serde_json::Value, expected: Expect) {
        let mut pod = json!({"metadata": {"name": "p", "namespace": "a"}, "spec": spec});
        pod["spec"]["nodeName"] = "n1".into();
        let found = of_pod(&serde_json::from_value(pod).unwrap());
        let names: Vec<String> = found.objects.iter().map(|it| format!("{}/{}", it.resource, it.name)).collect();
        expected.assert_eq(&format!("{}: {}", found.node, names.join(" ")));
    }

    #[test]
    fn a_pod_refers_to_the_objects_of_its_containers_and_volumes() {
        check(
            json!({
                "serviceAccountName": "robot",
                "imagePullSecrets": [{"name": "pull"}],
                "initContainers": [{"name": "i", "envFrom": [{"secretRef": {"name": "all"}}]}],
                "containers": [{"name": "c", "env": [
                    {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "map", "key": "k"}}},
                    {"name": "B", "valueFrom": {"secretKeyRef": {"name": "key", "key": "k"}}},
                ]}],
                "ephemeralContainers": [{"name": "e", "envFrom": [{"configMapRef": {"name": "late"}}]}],
            }),
            expect!["n1: serviceaccounts/robot secrets/pull secrets/all configmaps/map secrets/key configmaps/late"],
        );
        check(
            json!({"containers": [], "volumes": [
                {"name": "a", "secret": {"secretName": "s"}},
                {"name": "b", "projected": {"sources": [{"configMap": {"name": "m"}}, {"secret": {"name": "t"}}]}},
                {"name": "c", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "d", "ephemeral": {}},
                {"name": "e", "csi": {"driver": "x", "nodePublishSecretRef": {"name": "u"}}},
            ]}),
            expect![
                "n1: secrets/s configmaps/m secrets/t persistentvolumeclaims/data persistentvolumeclaims/p-d secrets/u"
            ],
        );
    }

    #[test]
    fn a_mirror_pod_refers_to_nothing() {
        let pod = json!({
            "metadata": {"name": "p", "namespace": "a", "annotations": {api::pod::MIRROR: "x"}},
            "spec": {"nodeName": "n1", "containers": [], "volumes": [{"name": "a", "secret": {"secretName": "s"}}]},
        });
        let found = of_pod(&serde_json::from_value(pod).unwrap());
        assert_eq!(found, PodReferences { node: "n1".to_owned(), objects: Vec::new() });
    }

    #[test]
    fn a_bound_volume_has_a_claim_and_secrets() {
        let volume = json!({"spec": {
            "claimRef": {"namespace": "a", "name": "data"},
            "csi": {"driver": "x", "volumeHandle": "h", "nodeStageSecretRef": {"namespace": "b", "name": "s"}},
        }});
        let (claim, secrets) = of_volume(&serde_json::from_value(volume).unwrap()).unwrap();
        assert_eq!((&*claim.name, &*secrets[0].namespace, &*secrets[0].name), ("data", "b", "s"));
        assert_eq!(of_volume(&serde_json::from_value(json!({"spec": {}})).unwrap()), None);
    }
}
