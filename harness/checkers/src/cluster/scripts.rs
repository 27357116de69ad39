//! The guarantees that are checked for scripts.
//!
//! Checkers assume the workloads of trials, but a script may do anything. So each row lists the actions that its
//! checker cannot handle. A pattern matches an action that contains all its words, as in `patch Job/web
//! pod.restartPolicy=Never`.

use super::World;
use crate::log::Log;
use crate::table::{CHECKERS, Checker};
use record::Guarantee::{self, *};
use record::{Record, Verdict};

type Patterns = &'static [&'static str];

/// Containers with a restart policy of their own, other than sidecars.
const OWN_POLICY: Patterns = &[
    "container.restartPolicy",
    ".containers.restartPolicy",
    "Containers.restartPolicy=N",
    "Containers.restartPolicy=O",
    "restartPolicyRules",
];
/// Probes and hooks that may fail, which stops a container.
const CHECKS: Patterns = &["livenessProbe", "startupProbe", "postStart"];
/// Dependencies that a container may wait for indefinitely.
const NEEDS: Patterns = &["=missing", "imagePullPolicy", "volume", ".env", "erviceAccount", "delete Namespace"];
/// Containers that ignore SIGTERM for minutes.
const LINGERING: Patterns = &["terminationGracePeriodSeconds=600"];
/// Pods that change their owner.
const ADOPTION: Patterns = &["ownerReferences", "Pod/ labels", "Orphan"];
/// A Node that is removed while its agent runs.
const NO_NODE: Patterns = &["delete Node"];
/// Volumes for several nodes, and volumes that are managed by hand.
const SHARED_VOLUMES: Patterns =
    &["Many", "claimRef", "volumeName", "patch PersistentVolume", "delete PersistentVolume/"];
/// Statuses that the script writes in place of a component. No checker can handle them.
const FORGED: Patterns = &["status Pod/", "status Node/", "status Job/"];

const ROWS: &[(Guarantee, &[Patterns])] = &[
    (C13, &[]),
    (C14, &[OWN_POLICY]),
    (C15, &[]),
    (C16, &[]),
    (C17, &[&["resize Pod"]]),
    (C22, &[ADOPTION, &["patch Job/ completions"]]),
    (C23, &[&["status CronJob", "patch CronJob"]]),
    (C24, &[ADOPTION, &["patch updateStrategy"]]),
    (C26, &[SHARED_VOLUMES, NO_NODE]),
    (C27, &[SHARED_VOLUMES, &["Pod/ finalizers"]]),
    (C28, &[]),
    (C29, &[&["Orphan", "ownerReferences", "delete Namespace"]]),
    (C30, &[]),
    (C31, &[&["Orphan", "Foreground"]]),
    (
        C32,
        &[
            NO_NODE,
            &["Endpoint", "Service/ selector=null", "Service/ type", "Service/ Orphan", "Service/ finalizers"],
            &["initContainers", "hostNetwork", "nodeName", "UDP", "SCTP"],
        ],
    ),
    (C34, &[&["tolerationSeconds", "patch Pod/ tolerations"]]),
    (C36, &[&["PerIndex"]]),
    (C37, &[&["ordinals"]]),
    (C39, &[&["preStop"]]),
    (C47, &[&["scope", "ResourceQuota/db"]]),
    (C48, &[OWN_POLICY, CHECKS, NEEDS, NO_NODE, LINGERING, &["PerIndex", "ownerReferences"]]),
    (C51, &[]),
    (C53, &[]),
    (C56, &[SHARED_VOLUMES, NO_NODE, &["=0 delete Pod/"]]),
    (C66, &[&["patch CronJob schedule", "patch CronJob timeZone"]]),
    (C68, &[OWN_POLICY, LINGERING, &["postStart"]]),
    (C69, &[OWN_POLICY, CHECKS]),
    (
        C70,
        &[&[
            "topologySpread",
            "LabelKeys",
            "namespaceSelector",
            "matchExpressions",
            "topologyKey=tier",
            "protocol",
            "initContainers",
            "hostNetwork",
            "schedulingGates",
            "resize Pod",
        ]],
    ),
    (C71, &[ADOPTION, OWN_POLICY, &["patch Job/", "podFailurePolicy", "successPolicy", "PerIndex", "initContainers"]]),
    (C72, &[&["HorizontalPodAutoscaler", "create Endpoints"]]),
    (C73, &[]),
    (C81, &[&["LimitRange", "pod.resources", "hostNetwork", "StatefulSet volumeMounts", "create Pod/web-0"]]),
];

/// Checks a script's record against each guarantee whose checker can handle all the script's actions.
pub fn judge_script(record: &Record) -> Vec<Verdict> {
    let occurs =
        |pattern: &&str| record.cluster.writes.iter().any(|it| pattern.split(' ').all(|word| it.what.contains(word)));
    let applies =
        |id| ROWS.iter().any(|(row, unless)| *row == id && !unless.iter().copied().flatten().chain(FORGED).any(occurs));
    let verdicts = |world: &World<'_>| {
        let verdict = |(id, checker): &(Guarantee, Checker)| match checker {
            Checker::Cluster(check) => applies(*id).then(|| check(world)),
            Checker::Store(_)
            | Checker::Operations(_)
            | Checker::Application(_)
            | Checker::Inspection(_)
            | Checker::Tests(_)
            | Checker::Cloud(_)
            | Checker::Scripts => None,
        };
        CHECKERS.iter().filter_map(verdict).collect()
    };
    World::with(record, &Log::new(record), verdicts).unwrap_or_default()
}
