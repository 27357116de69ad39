//! The life of Helm's hooks: when Helm creates and deletes them. Pure.
//!
//! **Invariant:** the order is that of real Helm (`hooks_run_in_the_order_of_helm`).

use crate::application::Manifest;
use std::time::Duration;

const EVENTS: &str = "helm.sh/hook";
const WEIGHT: &str = "helm.sh/hook-weight";
const POLICIES: &str = "helm.sh/hook-delete-policy";

/// The annotations that make an object a hook.
pub(crate) const ANNOTATIONS: [&str; 3] = [EVENTS, WEIGHT, POLICIES];

/// Time for which the pod of a hook works. It is long enough to become an endpoint, and to get requests.
pub(crate) const RUN_TIME: Duration = Duration::from_secs(10);

// The events before and after Helm applies the other objects.
pub(crate) const INSTALL: Events = ["pre-install", "post-install"];
pub(crate) const UPGRADE: Events = ["pre-upgrade", "post-upgrade"];
pub(crate) const ROLLBACK: Events = ["pre-rollback", "post-rollback"];
const OTHER_EVENTS: [&str; 4] = ["pre-delete", "post-delete", "test", "test-success"];

/// Helm's order of the kinds that matter to drills. It decides between hooks of the same weight and name.
const KINDS: &str = "PriorityClass Namespace ResourceQuota LimitRange PodDisruptionBudget ServiceAccount Secret \
    ConfigMap StorageClass PersistentVolume PersistentVolumeClaim Service DaemonSet Pod ReplicationController \
    ReplicaSet Deployment HorizontalPodAutoscaler StatefulSet Job CronJob";

/// The two events of an installation, an upgrade or a rollback.
pub(crate) type Events = [&'static str; 2];

/// The meaning of a hook's annotations.
#[derive(Clone)]
pub(crate) struct Hook {
    /// Empty if one is unknown, since Helm then skips the object.
    events: Vec<String>,
    weight: i64,
    /// The policy `before-hook-creation`, which is the default.
    pub is_deleted_before: bool,
    /// The policy `hook-succeeded`.
    pub is_deleted_after: bool,
    /// True for a Job or a Pod, whose completion Helm waits for.
    pub is_awaited: bool,
}

/// A request of Helm.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    /// Deletes the object if it exists, and waits until it is gone.
    Delete(&'a Manifest),
    Create(&'a Manifest),
}

/// Returns the requests for one event, if all hooks succeed.
pub(crate) fn steps<'a>(objects: impl IntoIterator<Item = &'a Manifest>, event: &str) -> Vec<Step<'a>> {
    let hooks = objects.into_iter().filter_map(|it| Some((it, Hook::of(it).filter(|hook| hook.runs_at(event))?)));
    let mut hooks: Vec<_> = hooks.collect();
    let rank = |it: &Manifest| KINDS.split(' ').position(|kind| kind == it.declared_kind()).unwrap_or(usize::MAX);
    hooks.sort_by_key(|&(it, ref hook)| (hook.weight, it.name(), rank(it)));
    let mut steps = Vec::new();
    for (manifest, hook) in &hooks {
        steps.extend(hook.is_deleted_before.then_some(Step::Delete(manifest)));
        steps.push(Step::Create(manifest));
    }
    steps.extend(hooks.iter().rev().filter(|(_, hook)| hook.is_deleted_after).map(|(it, _)| Step::Delete(it)));
    steps
}

pub(crate) fn is_hook(manifest: &Manifest) -> bool {
    manifest.object["metadata"]["annotations"][EVENTS].is_string()
}

/// Returns whether an object is there after the installation: it is no hook, or one that Helm leaves behind.
pub(crate) fn is_lasting(manifest: &Manifest) -> bool {
    Hook::of(manifest).is_none_or(|hook| hook.is_lasting())
}

impl Hook {
    pub(crate) fn of(manifest: &Manifest) -> Option<Self> {
        let annotation = |name: &str| manifest.object["metadata"]["annotations"][name].as_str();
        let list = |name| Some(annotation(name)?.split(',').map(|it| it.trim().to_lowercase()).collect::<Vec<_>>());
        let known = [&INSTALL[..], &UPGRADE, &ROLLBACK, &OTHER_EVENTS];
        let mut events = list(EVENTS)?;
        if !events.iter().all(|event| known.iter().any(|it| it.contains(&event.as_str()))) {
            events.clear();
        }
        let has_policy = |wanted: &str| list(POLICIES).map(|policies| policies.iter().any(|it| it == wanted));
        Some(Self {
            events,
            weight: annotation(WEIGHT).and_then(|it| it.parse().ok()).unwrap_or(0),
            is_deleted_before: has_policy("before-hook-creation").unwrap_or(true),
            is_deleted_after: has_policy("hook-succeeded").unwrap_or(false),
            is_awaited: matches!(manifest.kind(), "Job" | "Pod"),
        })
    }

    pub(crate) fn runs_at(&self, event: &str) -> bool {
        self.events.iter().any(|it| it == event)
    }

    pub(crate) fn runs_in(&self, events: Events) -> bool {
        events.iter().any(|event| self.runs_at(event))
    }

    /// Returns whether it is there after the installation, and has not completed.
    pub(crate) fn is_lasting(&self) -> bool {
        self.runs_in(INSTALL) && !self.is_deleted_after && !self.is_awaited
    }

    /// Returns whether it is lasting, and each upgrade deletes it and creates it again.
    pub(crate) fn is_recreated(&self) -> bool {
        self.is_lasting() && self.runs_in(UPGRADE) && self.is_deleted_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The expected requests are from the audit log of a cluster on which Helm 3.19.0 installed, upgraded and rolled
    /// back a chart with these hooks. Helm 4.2.0 has the same order.
    #[test]
    fn hooks_run_in_the_order_of_helm() {
        let objects = [
            ("Job", "migrate", "pre-install, pre-upgrade", Some("0"), Some("before-hook-creation,hook-succeeded")),
            ("ServiceAccount", "migrate", "pre-install,pre-upgrade", None, Some("hook-succeeded")),
            ("ConfigMap", "zz-early", "pre-install,pre-upgrade,pre-rollback", Some("-5"), None),
            ("Secret", "late", "PRE-INSTALL", Some("10"), Some("hook-failed")),
            ("DaemonSet", "puller", "pre-install,pre-upgrade", Some("2"), Some("before-hook-creation, hook-succeeded")),
            ("Service", "bad-weight", "pre-upgrade", Some("1.5"), None),
            ("Deployment", "worker", "post-install,post-upgrade,post-rollback", None, None),
            ("Pod", "check", "post-upgrade", Some("1"), Some("hook-succeeded")),
            ("Pod", "test", "test", None, None),
            ("Job", "cleanup", "pre-delete", None, None),
            ("ConfigMap", "misspelt", "pre-install,preupgrade", None, None),
        ]
        .map(|(kind, name, events, weight, policies)| {
            let annotations = json!({EVENTS: events, WEIGHT: weight, POLICIES: policies});
            Manifest {
                object: json!({"kind": kind, "metadata": {"name": name, "annotations": annotations}}),
                origin: None,
            }
        });
        let describe = |step| match step {
            Step::Delete(it) => format!("-{}/{}", it.kind(), it.name()),
            Step::Create(it) => format!("+{}/{}", it.kind(), it.name()),
        };
        let requests = |event| Vec::from_iter(steps(&objects, event).into_iter().map(describe)).join(" ");
        let worker = "-Deployment/worker +Deployment/worker";
        assert_eq!(
            INSTALL.map(requests),
            [
                "-ConfigMap/zz-early +ConfigMap/zz-early +ServiceAccount/migrate -Job/migrate +Job/migrate \
                 -DaemonSet/puller +DaemonSet/puller +Secret/late \
                 -DaemonSet/puller -Job/migrate -ServiceAccount/migrate",
                worker
            ]
        );
        assert_eq!(
            UPGRADE.map(requests),
            [
                "-ConfigMap/zz-early +ConfigMap/zz-early -Service/bad-weight +Service/bad-weight \
                 +ServiceAccount/migrate -Job/migrate +Job/migrate -DaemonSet/puller +DaemonSet/puller \
                 -DaemonSet/puller -Job/migrate -ServiceAccount/migrate",
                "-Deployment/worker +Deployment/worker +Pod/check -Pod/check"
            ]
        );
        assert_eq!(ROLLBACK.map(requests), ["-ConfigMap/zz-early +ConfigMap/zz-early", worker]);
    }
}
