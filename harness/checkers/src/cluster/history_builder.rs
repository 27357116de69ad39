//! Histories of an orchestrator written by hand for tests: changes of objects, containers, and requests of users.

use super::World;
use crate::history_builder::seconds;
use crate::legal::empty;
use crate::log::Log;
use faults::{Fault, FaultAction, Trigger};
use record::{
    Answer, Cluster, ClusterEvent, Container, Guarantee, Injection, KeyValue, Kind, Observation, Record, UserWrite,
    Verdict, WatchEvent,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A history under construction. New events happen at the current time.
pub(crate) struct ClusterHistoryBuilder {
    pub(crate) record: Record,
    pub(crate) now_s: u64,
    revision: i64,
    /// Revision of the creation and number of changes of each existing key.
    keys: BTreeMap<String, (i64, i64)>,
}

impl ClusterHistoryBuilder {
    /// Returns the conditions of a pod that its node has evicted for lack of a resource.
    pub(crate) fn eviction(resource: &str) -> Value {
        let message = format!("The node was low on resource: {resource}. ");
        serde_json::json!([{"type": "DisruptionTarget", "reason": "TerminationByKubelet", "message": message}])
    }

    /// Returns the history of a cluster with three nodes, in which the faults end after 100 seconds.
    pub(crate) fn new() -> Self {
        let mut record = empty();
        record.config.cluster = Some(Cluster {
            nodes: 3,
            zones: 1,
            apps: 1,
            pods: 10,
            writes_per_ks: 0,
            calls_per_s: 0,
            extensions_permille: 0,
            fast_failover: false,
            size: record::Size::USUAL,
        });
        record.healed_ns = seconds(100);
        record.ended_ns = seconds(600);
        Self { record, now_s: 1, revision: 1, keys: BTreeMap::new() }
    }

    pub(crate) fn on_kubernetes(&mut self) -> &mut Self {
        self.record.cluster.vantage = record::Vantage::Kubernetes;
        self
    }

    /// Moves the current time to `s` seconds after the start.
    pub(crate) fn at(&mut self, s: u64) -> &mut Self {
        assert!(s >= self.now_s, "history goes on");
        self.now_s = s;
        self
    }

    /// Stores an object, given as JSON, below `/registry/`: `put("core/pods/default/a", r#"{...}"#)`.
    pub(crate) fn put(&mut self, key: &str, json: &str) -> &mut Self {
        self.put_together(&[(key, json)])
    }

    /// Stores an object of the namespace `default`: `object("core/pods", "a", Some("batch/Job/j"), ..)`. Its UID is its
    /// name, unless `fields` has another.
    pub(crate) fn object(&mut self, resource: &str, name: &str, owner: Option<&str>, mut fields: Value) -> &mut Self {
        let metadata = &mut fields["metadata"];
        (metadata["name"], metadata["namespace"]) = (name.into(), "default".into());
        if metadata["uid"].is_null() {
            metadata["uid"] = name.into();
        }
        if let [group, kind, name] = owner.unwrap_or_default().split('/').collect::<Vec<_>>()[..] {
            let owner = json!({
                "apiVersion": format!("{group}/v1"), "kind": kind, "name": name, "uid": name, "controller": true,
            });
            metadata["ownerReferences"] = json!([owner]);
        }
        self.put(&format!("{resource}/default/{name}"), &fields.to_string())
    }

    /// Stores several objects in one revision.
    pub(crate) fn put_together(&mut self, objects: &[(&str, &str)]) -> &mut Self {
        let puts: Vec<_> =
            objects.iter().map(|(key, json)| (format!("/registry/{key}"), format!("\u{1}{json}"))).collect();
        self.put_raw(puts)
    }

    /// Sets keys in one revision, without adding the registry prefix.
    pub(crate) fn put_raw(&mut self, puts: Vec<(String, String)>) -> &mut Self {
        self.revision += 1;
        let mut events = Vec::new();
        for (key, value) in puts {
            let (create_revision, version) = self.keys.get(&key).map_or((self.revision, 1), |(at, n)| (*at, n + 1));
            self.keys.insert(key.clone(), (create_revision, version));
            let mod_revision = self.revision;
            events.push(WatchEvent::Put(KeyValue {
                key,
                value: value.into(),
                create_revision,
                mod_revision,
                version,
                lease: 0,
            }));
        }
        self.applied(events)
    }

    /// Deletes an object.
    pub(crate) fn delete(&mut self, key: &str) -> &mut Self {
        let key = format!("/registry/{key}");
        self.revision += 1;
        assert!(self.keys.remove(&key).is_some(), "{key} exists");
        self.applied(vec![WatchEvent::Delete { key, mod_revision: self.revision }])
    }

    /// Stores the node `n1` as ready, with this much memory.
    pub(crate) fn ready_node(&mut self, memory: &str) -> &mut Self {
        let status = json!({"allocatable": {"memory": memory}, "conditions": [{"type": "Ready", "status": "True"}]});
        self.put("core/nodes/n1", &json!({"metadata": {"name": "n1"}, "status": status}).to_string())
    }

    /// Adds a successful request of a user, which takes no time.
    pub(crate) fn asks(&mut self, what: &str, object: &str) -> &mut UserWrite {
        let (at_ns, writes) = (seconds(self.now_s), &mut self.record.cluster.writes);
        let outcome = Answer::Ok { resource_version: self.revision };
        writes.push(UserWrite {
            invoked_ns: at_ns,
            completed_ns: at_ns,
            what: what.into(),
            object: object.into(),
            outcome,
        });
        writes.last_mut().expect("it was just added")
    }

    fn applied(&mut self, events: Vec<WatchEvent>) -> &mut Self {
        let (at_ns, revision) = (seconds(self.now_s), self.revision);
        self.record.observations.push(Observation::Applied { at_ns, member: 0, revision, events });
        self
    }

    /// Adds a fault between these seconds. The caller adds its targets.
    pub(crate) fn inject(&mut self, kind: Kind, from_s: u64, until_s: u64) -> &mut Injection {
        let fault = self.record.injections.len() as u32;
        let (from_ns, until_ns) = (seconds(from_s), seconds(until_s));
        self.record.injections.push(Injection {
            fault,
            kind,
            from_ns,
            until_ns,
            members: vec![],
            clients: vec![],
            nodes: vec![],
            busy: true,
            disabled: vec![],
            severed: vec![],
        });
        self.record.injections.last_mut().expect("it was just added")
    }

    /// Like [`Self::inject`], for a fault whose action is known.
    pub(crate) fn injects(&mut self, kind: Kind, what: FaultAction, from_s: u64, until_s: u64) -> &mut Injection {
        let id = self.record.injections.len() as u32;
        let when = Trigger::At(seconds(from_s));
        self.record.schedule.faults.push(Fault { id, kind, when, for_ns: seconds(until_s - from_s), what });
        self.inject(kind, from_s, until_s)
    }

    /// Records that a member starts or stops considering itself leader.
    pub(crate) fn elected(&mut self, member: u32, lease: &str, epoch: i64, leads: bool) -> &mut Self {
        let at_ns = seconds(self.now_s);
        self.saw(ClusterEvent::Elected { at_ns, member, lease: lease.to_owned(), epoch, leads })
    }

    /// Records that an agent's process starts or exits.
    pub(crate) fn agent(&mut self, node: u32, up: bool) -> &mut Self {
        self.saw(ClusterEvent::Agent { at_ns: seconds(self.now_s), node, up })
    }

    /// Records a signal to a container: SIGKILL if `kill`, else SIGTERM.
    pub(crate) fn signals(&mut self, node: u32, pod_uid: &str, name: &str, id: &str, kill: bool) -> &mut Self {
        let container = self.container(node, pod_uid, name, id);
        self.saw(ClusterEvent::Signalled { container, kill })
    }

    /// Records an observation.
    pub(crate) fn saw(&mut self, cluster_event: ClusterEvent) -> &mut Self {
        self.record.cluster.cluster_events.push(cluster_event);
        self
    }

    /// Adds an event of the volume `v`.
    pub(crate) fn volume(&mut self, node: u32, change: record::VolumeChange) -> &mut Self {
        let at_ns = self.container(node, "", "", "").at_ns;
        self.record.cluster.volumes.push(record::VolumeEvent { at_ns, node, volume: "v".to_owned(), change });
        self
    }

    /// Adds an observation of the local volume `v` on the first node.
    pub(crate) fn data(&mut self, change: record::DataChange) -> &mut Self {
        let at_ns = seconds(self.now_s);
        self.record.cluster.data.push(record::DataEvent { at_ns, node: 0, volume: "v".to_owned(), change });
        self
    }

    /// Stores a version of the ConfigMap that the reader pods mount. It has one key, with this value.
    pub(crate) fn settings(&mut self, value: &str) -> &mut Self {
        self.put("core/configmaps/fleet/settings", &json!({"metadata": {}, "data": {"key": value}}).to_string())
    }

    /// Records the value that a pod's volume has for the key written by `settings`.
    pub(crate) fn reads(&mut self, pod_uid: &str, source: record::Source, value: &str) -> &mut Self {
        let (at_ns, pod_uid, data) = (seconds(self.now_s), pod_uid.to_owned(), [("key".into(), value.into())].into());
        self.record.cluster.readings.push(record::Reading { at_ns, pod_uid, source, is_environment: false, data });
        self
    }

    /// Records an observation of a client that extends the API.
    pub(crate) fn exchanged(&mut self, content: record::Exchanged) -> &mut Self {
        self.record.cluster.exchanges.push(record::Exchange { at_ns: seconds(self.now_s), content });
        self
    }

    /// Returns a container at the current time: `container(0, "uid-a", "web", "c1")`.
    pub(crate) fn container(&self, node: u32, pod_uid: &str, name: &str, id: &str) -> Container {
        Container {
            at_ns: seconds(self.now_s),
            node,
            pod_uid: pod_uid.to_owned(),
            name: name.to_owned(),
            id: id.to_owned(),
            address: None,
        }
    }

    /// Records the start of a container.
    pub(crate) fn starts(&mut self, node: u32, pod_uid: &str, name: &str, id: &str) -> &mut Self {
        let container = self.container(node, pod_uid, name, id);
        self.saw(ClusterEvent::Started(container))
    }

    /// Records the exit of a container.
    pub(crate) fn exits(&mut self, node: u32, pod_uid: &str, name: &str, id: &str, code: i32) -> &mut Self {
        let container = self.container(node, pod_uid, name, id);
        self.saw(ClusterEvent::Exited { container, code })
    }

    /// Calls `read` with the `World` of this history.
    #[track_caller]
    pub(crate) fn read<T>(&self, read: impl FnOnce(&World<'_>) -> T) -> T {
        World::with(&self.record, &Log::new(&self.record), read).expect("the history is of a cluster")
    }

    /// Asserts that the checker finds no violation, and that the guarantee was tested this many times.
    #[track_caller]
    pub(crate) fn passes(&self, check: fn(&World<'_>) -> Verdict, guarantee: Guarantee, tested: u64) {
        let verdict = self.read(check);
        assert_eq!((verdict.guarantee, verdict.violations, verdict.tested), (guarantee, vec![], tested));
    }

    /// Asserts that the checker finds a violation with a text that contains `words`.
    #[track_caller]
    pub(crate) fn flags(&self, check: fn(&World<'_>) -> Verdict, words: &str) {
        let violations = self.read(check).violations;
        assert!(violations.iter().any(|v| v.text.contains(words)), "{words:?} is not said: {violations:#?}");
    }
}

/// Returns the JSON of a pod with these fields of spec and status: `pod("a", "uid-a", r#""nodeName":"n1""#,
/// r#""phase":"Running""#)`.
pub(crate) fn pod(name: &str, uid: &str, spec: &str, status: &str) -> String {
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}","namespace":"default","uid":"{uid}"}},"spec":{{"containers":[]{}{spec}}},"status":{{{status}}}}}"#,
        if spec.is_empty() { "" } else { "," }
    )
}
