//! The nodes on which a pod can have its claims: upstream's `VolumeBinding` and `VolumeRestrictions`.

use super::Rejection;
use crate::cache::Cache;
use crate::node::NodeFacts;
use crate::plugin::Plugin;
use crate::pod::PodInfo;
use api::ObjectExt;
use api::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim, TopologySelectorTerm};
use api::matching::NodeRequirement;
use api::storage::v1::StorageClass;
use api::volume::{self, NO_PROVISIONER, SELECTED_NODE};
use client::Caches;
use std::sync::Arc;

/// The needs of a pod's claims.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// A reason that keeps the pod off all nodes.
    pub obstacle: Option<String>,
    needs: Vec<Need>,
    /// Names of its claims with the access mode `ReadWriteOncePod`.
    exclusive: Vec<String>,
    /// Number of other pods that use one of those.
    rivals: i64,
}

#[derive(Clone, Debug)]
enum Need {
    /// The nodes of a bound volume.
    Bound(NodeRequirement),
    /// One of these volumes, or a new one of the class.
    Unbound { free: Arc<[(String, NodeRequirement)]>, class: Arc<StorageClass> },
}

impl State {
    /// Looks up the claims of a pod.
    pub fn new(pod: &PodInfo, cache: &Cache, caches: &Caches) -> Self {
        let mut state = Self::default();
        state.obstacle = state.add_claims(pod, caches).err();
        if !state.exclusive.is_empty() {
            cache.pods().for_each(|other| state.change(pod, other, 1));
        }
        state
    }

    fn add_claims(&mut self, pod: &PodInfo, caches: &Caches) -> Result<(), String> {
        for (source, name) in volume::claims_of(&pod.pod) {
            let claim = caches.get::<Claim>(pod.namespace(), &name);
            let claim = claim.ok_or_else(|| format!("persistentvolumeclaim {name:?} not found"))?;
            volume::check_usable(&pod.pod, source, claim)?;
            self.needs.push(need(claim, caches)?);
            if claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten()).any(|it| it == "ReadWriteOncePod")
            {
                self.exclusive.push(name);
            }
        }
        Ok(())
    }

    /// Counts another pod in or out.
    pub fn change(&mut self, pod: &PodInfo, other: &PodInfo, by: i64) {
        let uses = |claim: &String| volume::claims_of(&other.pod).any(|(_, name)| name == *claim);
        if self.exclusive.iter().any(uses) && other.namespace() == pod.namespace() {
            self.rivals += by;
        }
    }

    /// Checks a node.
    ///
    /// # Errors
    /// The reason why the pod cannot have its claims on this node.
    pub fn check(&self, node: &NodeFacts) -> Result<(), Rejection> {
        let reject = |why: &'static str| Err(Rejection::unresolvable(Plugin::VolumeBinding, why));
        let mut taken = Vec::new();
        for need in &self.needs {
            match need {
                Need::Bound(nodes) if nodes.matches(node.name(), node.labels()) => {}
                Need::Bound(_) => return reject("node(s) didn't match PersistentVolume's node affinity"),
                Need::Unbound { free, class } => {
                    match free
                        .iter()
                        .find(|(name, nodes)| !taken.contains(&name) && nodes.matches(node.name(), node.labels()))
                    {
                        Some((name, _)) => taken.push(name),
                        None if provisions_on(class, node) => {}
                        None => return reject("node(s) didn't find available persistent volumes to bind"),
                    }
                }
            }
        }
        if self.rivals > 0 {
            let why = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod";
            return Err(Rejection::new(Plugin::VolumeRestrictions, why));
        }
        Ok(())
    }
}

fn need(claim: &Claim, caches: &Caches) -> Result<Need, String> {
    let name = claim.name();
    if let Some(bound) = volume::bound_volume(claim) {
        let missing = || format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {bound:?}");
        return Ok(Need::Bound(volume::nodes_of(caches.get::<PersistentVolume>("", bound).ok_or_else(missing)?)));
    }
    if let Some(node) = claim.annotations().get(SELECTED_NODE) {
        return Err(format!("persistentvolumeclaim {name:?} waits for a volume on node {node}; its events say why"));
    }
    let class = volume::storage_class(claim).and_then(|class| caches.get::<StorageClass>("", class));
    let class = class.filter(|class| volume::waits_for_consumer(class) && volume::named_volume(claim).is_none());
    let class = Arc::clone(class.ok_or("pod has unbound immediate PersistentVolumeClaims")?);
    let free = volume::candidates(caches.all::<PersistentVolume>().map(|volume| &**volume), claim);
    Ok(Need::Unbound { free: free.into_iter().map(|it| (it.name().to_owned(), volume::nodes_of(it))).collect(), class })
}

fn provisions_on(class: &StorageClass, node: &NodeFacts) -> bool {
    let holds = |term: &TopologySelectorTerm| {
        let mut wanted = term.match_label_expressions.iter().flatten();
        wanted.all(|wanted| node.labels().get(&wanted.key).is_some_and(|value| wanted.values.contains(value)))
    };
    let allowed = class.allowed_topologies.as_deref().unwrap_or_default();
    class.provisioner != NO_PROVISIONER && (allowed.is_empty() || allowed.iter().any(holds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;
    use api::matching::only_node;
    use serde_json::{Value, json};

    fn object<T: api::Object>(fields: &Value) -> T {
        serde_json::from_str(&fields.to_string()).unwrap()
    }

    /// Returns the nodes on which a pod with these claims fits, beside one that uses the claim `single`.
    fn nodes_for(claims: &[&str]) -> Result<String, String> {
        let mut caches = Caches::new();
        for (name, provisioner) in [("manual", NO_PROVISIONER), ("dynamic", "example.com")] {
            let class = json!({"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"});
            caches = caches.with(object::<StorageClass>(&class));
        }
        for (name, node) in [("v1", "a"), ("v2", "b"), ("v3", "b")] {
            let spec = json!({"storageClassName": "manual", "nodeAffinity": {"required": only_node(node)}});
            caches = caches.with(object::<PersistentVolume>(&json!({"metadata": {"name": name}, "spec": spec})));
        }
        let specs = json!({
            "x": {"storageClassName": "manual"}, "y": {"storageClassName": "manual"}, "new": {"storageClassName": "dynamic"},
            "bound": {"volumeName": "v1"}, "single": {"volumeName": "v1", "accessModes": ["ReadWriteOncePod"]}, "classless": {},
        });
        for (name, spec) in specs.as_object().unwrap() {
            let metadata = json!({"name": name, "annotations": {volume::BIND_COMPLETED: "yes"}});
            caches = caches.with(object::<Claim>(&json!({"metadata": metadata, "spec": spec})));
        }
        let pod = |claims: &[&str]| {
            let volumes: Vec<Value> =
                claims.iter().map(|name| json!({"persistentVolumeClaim": {"claimName": name}})).collect();
            Arc::new(PodInfo::new(Arc::new(object(&json!({"spec": {"volumes": volumes}}))), &caches))
        };
        let mut cache = Cache::default();
        cache.assume(pod(&["single"]), "a");
        let state = State::new(&pod(claims), &cache, &caches);
        let fitting =
            ["a", "b", "c"].into_iter().filter(|name| state.check(&NodeFacts::new(node(name))).is_ok()).collect();
        state.obstacle.map_or(Ok(fitting), Err)
    }

    #[test]
    fn a_pod_fits_where_each_claim_has_or_can_get_a_volume() {
        let cases: [&[&str]; 5] = [&["new"], &["new", "bound"], &["x"], &["x", "y"], &["single"]];
        assert_eq!(cases.map(|claims| nodes_for(claims).unwrap()), ["abc", "a", "ab", "b", ""]);
        assert_eq!(nodes_for(&["classless"]).unwrap_err(), "pod has unbound immediate PersistentVolumeClaims");
        assert_eq!(nodes_for(&["none"]).unwrap_err(), r#"persistentvolumeclaim "none" not found"#);
    }
}
