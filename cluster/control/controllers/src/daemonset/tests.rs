use super::*;
use crate::fake::{Fake, with_image, workload};
use serde_json::{Value, json};

struct Cluster(Fake, DaemonSets);

impl Cluster {
    fn new(fields: &Value) -> Self {
        let mut cluster = Self(Fake::new(), DaemonSets::default());
        ["a", "b", "c"].iter().for_each(|name| cluster.0.create::<Node>(name, json!({})));
        cluster.0.create::<DaemonSet>("logs", workload("v1", fields));
        assert_eq!(cluster.rounds(), "+++");
        cluster
    }

    /// Runs controller and nodes in turns. Returns a sign for each create and delete, with a space between turns.
    fn rounds(&mut self) -> String {
        let round = || {
            self.0.run_pods();
            let writes = self.0.run::<DaemonSet>(&mut self.1, "logs");
            Some(writes.split_whitespace().map(|write| &write[..1]).collect::<String>())
                .filter(|signs| !signs.is_empty())
        };
        std::iter::from_fn(round).take(50).collect::<Vec<_>>().join(" ")
    }

    fn after<T: Object>(&mut self, name: &str, patch: &Value) -> String {
        self.0.patch::<T>(name, patch);
        self.rounds()
    }
}

#[test]
fn an_update_respects_max_unavailable_or_max_surge() {
    for (surge, update, breaking, rollback) in [(0, "-- ++ - +", "-- ++", "-- ++"), (2, "++ -- + -", "++", "--")] {
        let mut cluster = Cluster::new(
            &json!({"updateStrategy": {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 2 - surge}}}),
        );
        assert_eq!(cluster.after::<DaemonSet>("logs", &with_image("v2")), update);
        assert_eq!(cluster.after::<DaemonSet>("logs", &with_image("broken")), breaking);
        assert_eq!(cluster.after::<DaemonSet>("logs", &with_image("v2")), rollback);
        assert_eq!(cluster.0.read::<DaemonSet>("logs")["status"]["updatedNumberScheduled"], 3);
    }
}

#[test]
fn taints_keep_pods_away_unless_daemons_tolerate_them() {
    let mut cluster = Cluster::new(&json!({}));
    let mut taint = |key: &str, effect: &str| {
        cluster.after::<Node>("a", &json!({"spec": {"taints": [{"key": key, "effect": effect}]}}))
    };
    assert_eq!(taint("reserved", "NoSchedule"), "");
    assert_eq!(taint("reserved", "NoExecute"), "-");
    assert_eq!(taint("reserved", "NoSchedule"), "");
    assert_eq!(taint("node.kubernetes.io/not-ready", "NoExecute"), "+");
}

#[test]
fn failed_pods_are_replaced_with_backoff() {
    let mut cluster = Cluster::new(&json!({}));
    cluster.after::<DaemonSet>("logs", &json!({"spec": {"template": {"spec": {"nodeName": "a"}}}}));
    for pause_s in [0, 1, 2, 4] {
        cluster.0.patch::<Pod>(&cluster.0.names::<Pod>()[0], &json!({"status": {"phase": "Failed"}}));
        for _ in 0..pause_s {
            assert_eq!(cluster.rounds(), "");
            cluster.0.wait(1);
        }
        assert_eq!(cluster.rounds(), "-+");
    }
}

#[test]
fn a_new_revision_gets_its_number_from_a_current_cache() {
    let Cluster(mut fake, mut controller) = Cluster::new(&json!({}));
    fake.patch::<DaemonSet>("logs", &with_image("v2"));
    fake.lag::<ControllerRevision>();
    let plan = fake.plan::<DaemonSet>(&mut controller, "logs");
    assert_eq!((plan.writes.len(), plan.needs.len()), (0, 1));
}

#[test]
fn an_update_removes_the_pod_of_a_node_that_gets_no_new_one() {
    for surge in [0, 1] {
        let mut cluster = Cluster::new(
            &json!({"updateStrategy": {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}}}),
        );
        cluster.after::<Node>("a", &json!({"spec": {"taints": [{"key": "reserved", "effect": "NoSchedule"}]}}));
        cluster.after::<DaemonSet>("logs", &with_image("v2"));
        assert_eq!(cluster.0.names::<Pod>().len(), 2);
    }
}

#[test]
fn a_terminating_pod_is_available_while_it_is_ready() {
    let Cluster(mut fake, mut controller) = Cluster::new(&json!({}));
    fake.patch::<DaemonSet>("logs", &with_image("v2"));
    assert!(fake.run::<DaemonSet>(&mut controller, "logs").starts_with('-'));
    assert_eq!(fake.read::<DaemonSet>("logs")["status"]["numberAvailable"], 3);
}
