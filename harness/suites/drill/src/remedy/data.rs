//! Workloads that own data. More replicas would split it, so their remedy is to accept the outage.

use crate::course::Run;
use crate::judge::{self, Failure};
use crate::outcome::{Drill, Subject, Violation, Weakness};
use crate::settings::{Expectation, Limits};
use crate::workload::{Kind, Model, Workload};
use std::collections::{BTreeMap, BTreeSet};

/// Databases, caches and brokers by the name of their image and their usual port. They may keep all data in memory, so
/// no volume reveals them.
const STORES: [(&str, i32); 13] = [
    ("cassandra", 9042),
    ("elasticsearch", 9200),
    ("etcd", 2379),
    ("kafka", 9092),
    ("mariadb", 3306),
    ("memcached", 11211),
    ("mongo", 27017),
    ("mysql", 3306),
    ("postgres", 5432),
    ("rabbitmq", 5672),
    ("redis", 6379),
    ("valkey", 6379),
    ("zookeeper", 2181),
];

/// Accepted outages are rounded up to this many seconds, with as much again to spare for other seeds.
const ROUNDING_SECONDS: u64 = 30;

/// Returns whether the pods of a workload have, or seem to have, data or an identity of their own.
pub(super) fn owns_data(model: &Model, workload: &Workload) -> bool {
    let is_store = workload.pod.containers.iter().any(|container| {
        let image = container.image.as_deref().unwrap_or_default().rsplit('/').next().unwrap_or_default();
        let has_port = |port: i32| container.ports.iter().flatten().any(|it| it.container_port == port);
        STORES.iter().any(|(name, port)| (image.starts_with(name) && !image.contains("exporter")) || has_port(*port))
    });
    let is_on_node = workload.pod.volumes.iter().flatten().any(|it| it.host_path.is_some());
    match workload.kind {
        Kind::StatefulSet => true,
        Kind::DaemonSet => false,
        Kind::Deployment | Kind::ReplicaSet | Kind::Pod | Kind::Job => {
            is_store || is_on_node || shares_disk(model, workload)
        }
    }
}

/// Returns whether all pods of a workload use one volume that only one node can attach.
pub(super) fn shares_disk(model: &Model, workload: &Workload) -> bool {
    let claims = || workload.pod.volumes.iter().flatten().filter_map(|it| it.persistent_volume_claim.as_ref());
    model.application.objects.iter().any(|it| {
        (it.kind(), it.namespace()) == ("PersistentVolumeClaim", &workload.subject.namespace)
            && claims().any(|claim| claim.claim_name == it.name())
            && !it.object["spec"]["accessModes"].to_string().contains("Many")
    })
}

/// Returns whether a failure is an outage that every lone pod with data has.
pub(super) fn is_unavoidable(model: &Model, failure: &Failure<'_>) -> bool {
    let workload = &model.workloads[failure.cause.workload];
    let follows_from_one_pod = matches!(
        failure.cause.weakness,
        Weakness::SingleReplica | Weakness::Strategy | Weakness::Volume | Weakness::OrderedRollback
    );
    matches!(failure.violation, Violation::Outage | Violation::Unavailable)
        && follows_from_one_pod
        && workload.replicas == 1
        && owns_data(model, workload)
}

/// The outages of one subject that end, or those that last.
#[derive(Default)]
struct Outages {
    drills: BTreeSet<Drill>,
    longest_ms: u64,
}

/// Returns, by workload, the expectations under which its unavoidable outages pass.
pub(super) fn accept(model: &Model, runs: &[Run]) -> BTreeMap<usize, Vec<Expectation>> {
    let mut outages = BTreeMap::<(usize, usize, bool), Outages>::new();
    for failure in judge::failures(model, runs).iter().filter(|it| is_unavoidable(model, it)) {
        let course = &failure.run.courses[failure.subject];
        let found = outages.entry((failure.cause.workload, failure.subject, course.last() == 0)).or_default();
        found.drills.extend(failure.run.case.drill);
        found.longest_ms = found.longest_ms.max(course.outage_ms(failure.run.duration_ms));
    }
    let mut accepted = BTreeMap::<usize, Vec<Expectation>>::new();
    for ((workload, subject, lasts), Outages { drills, longest_ms }) in outages {
        let seconds = longest_ms.div_ceil(1_000).next_multiple_of(ROUNDING_SECONDS) + ROUNDING_SECONDS;
        let max_outage_seconds = u32::try_from(seconds).ok().filter(|_| !lasts);
        let subject = model.subject(subject).clone();
        accepted.entry(workload).or_default().push(Expectation {
            target: Some(subject),
            drills: drills.into_iter().map(|drill| drill.name().to_owned()).collect(),
            limits: Limits { ignore: lasts, max_outage_seconds, ..Limits::default() },
        });
    }
    accepted
}

/// Returns the entries of the settings file for expectations from [`accept`].
pub(super) fn to_toml(expectations: &[Expectation]) -> String {
    let mut lines = Vec::new();
    for Expectation { target, drills, limits } in expectations {
        lines.push("[[expect]]".to_owned());
        if let Some(Subject { kind, namespace, name }) = target {
            lines.push(match kind.as_str() {
                "Service" => format!("service = {}", toml::Value::from(name.as_str())),
                _ => format!("workload = {}", toml::Value::from(format!("{kind}/{name}"))),
            });
            if namespace != "default" {
                lines.push(format!("namespace = {}", toml::Value::from(namespace.as_str())));
            }
        }
        lines.push(format!("drills = {}", toml::Value::from(drills.clone())));
        lines.push(match limits.max_outage_seconds {
            Some(seconds) => format!("max_outage_seconds = {seconds}"),
            None => "ignore = true  # it stays down until someone intervenes".to_owned(),
        });
    }
    lines.join("\n") + "\n"
}
