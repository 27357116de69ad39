//! The checks of the Pod Security Standards, grouped by level and version.
//!
//! Each check has the name that it has upstream, and one revision for each version of Kubernetes that changed it.

use super::baseline as b;
use super::policy::{Level, LevelVersion, Version};
use super::restricted as r;
use api::core::v1::{
    Container, ContainerPort, EphemeralContainer, Lifecycle, PodSecurityContext, PodSpec, Probe, SecurityContext,
};
use std::collections::{BTreeMap, BTreeSet};

/// Returns a pod's violations of a level, in the order in which they are reported.
pub fn violations(rule: LevelVersion, pod: &PodView<'_>) -> Vec<Violation> {
    let version = match rule.version {
        Version::Minor(minor) => minor,
        Version::Latest => i64::MAX,
    };
    let revision = |check: &'static Check| {
        let revision = check.revisions.iter().rev().find(|(since, _)| *since <= version)?;
        Some((check, revision.1))
    };
    let applied: Vec<_> = CHECKS.iter().filter(|check| check.level <= rule.level).filter_map(revision).collect();
    let is_replaced = |name: &str| applied.iter().any(|(check, _)| check.replaces == Some(name));
    applied.iter().filter(|(check, _)| !is_replaced(check.name)).filter_map(|(_, judge)| judge(pod)).collect()
}

/// The reason why a check rejects a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Short name of the rule.
    pub reason: &'static str,
    /// The offending containers, fields or values.
    pub detail: String,
}

/// Returns only the reasons.
pub fn reasons(violations: &[Violation]) -> String {
    violations.iter().map(|violation| violation.reason).collect::<Vec<_>>().join(", ")
}

/// Returns the reasons with their details.
pub fn details(violations: &[Violation]) -> String {
    let texts = violations.iter().map(|Violation { reason, detail }| format!("{reason} ({detail})"));
    texts.collect::<Vec<_>>().join(", ")
}

type CheckFn = fn(&PodView<'_>) -> Option<Violation>;

struct Check {
    name: &'static str,
    level: Level,
    /// Each revision, with the minor version of Kubernetes that introduced it.
    revisions: &'static [(i64, CheckFn)],
    /// A check of a lower level that this one overrides.
    replaces: Option<&'static str>,
}

const fn baseline(name: &'static str, revisions: &'static [(i64, CheckFn)]) -> Check {
    Check { name, level: Level::Baseline, revisions, replaces: None }
}

const fn restricted(name: &'static str, replaces: Option<&'static str>, revisions: &'static [(i64, CheckFn)]) -> Check {
    Check { name, level: Level::Restricted, revisions, replaces }
}

/// All checks, in the order of messages.
static CHECKS: [Check; 19] = [
    baseline("appArmorProfile", &[(0, b::app_armor_profile)]),
    baseline("capabilities_baseline", &[(0, b::capabilities)]),
    baseline("hostNamespaces", &[(0, b::host_namespaces)]),
    baseline("hostPathVolumes", &[(0, b::host_path_volumes)]),
    baseline("hostPorts", &[(0, b::host_ports)]),
    baseline("hostProbesAndHostLifecycle", &[(34, b::probe_hosts)]),
    baseline("privileged", &[(0, b::privileged)]),
    baseline("procMount", &[(0, b::proc_mount), (35, |pod| pod.unless_user_namespace(b::proc_mount))]),
    baseline(
        "seLinuxOptions",
        &[
            (0, |pod| b::se_linux_options(pod, &b::SE_LINUX_TYPES[..4])),
            (31, |pod| b::se_linux_options(pod, &b::SE_LINUX_TYPES)),
        ],
    ),
    baseline("seccompProfile_baseline", &[(0, b::seccomp_annotations), (19, b::seccomp_profile)]),
    baseline(
        "sysctls",
        &[
            (0, |pod| b::sysctls(pod, &b::SYSCTLS[..5])),
            (27, |pod| b::sysctls(pod, &b::SYSCTLS[..6])),
            (29, |pod| b::sysctls(pod, &b::SYSCTLS[..10])),
            (32, |pod| b::sysctls(pod, &b::SYSCTLS)),
        ],
    ),
    baseline("windowsHostProcess", &[(0, b::windows_host_process)]),
    restricted(
        "allowPrivilegeEscalation",
        None,
        &[(8, r::allow_privilege_escalation), (25, |pod| pod.unless_windows(r::allow_privilege_escalation))],
    ),
    restricted(
        "capabilities_restricted",
        Some("capabilities_baseline"),
        &[(22, r::capabilities), (25, |pod| pod.unless_windows(r::capabilities))],
    ),
    restricted("procMount_restricted", Some("procMount"), &[(35, b::proc_mount)]),
    restricted("restrictedVolumes", Some("hostPathVolumes"), &[(0, r::volumes)]),
    restricted(
        "runAsNonRoot",
        None,
        &[(0, r::run_as_non_root), (35, |pod| pod.unless_user_namespace(r::run_as_non_root))],
    ),
    restricted("runAsUser", None, &[(23, r::run_as_user), (35, |pod| pod.unless_user_namespace(r::run_as_user))]),
    restricted(
        "seccompProfile_restricted",
        Some("seccompProfile_baseline"),
        &[(19, r::seccomp_profile), (25, |pod| pod.unless_windows(r::seccomp_profile))],
    ),
];

/// A pod, or the template of pods, as the checks see it.
#[derive(Debug)]
pub struct PodView<'a> {
    pub annotations: &'a BTreeMap<String, String>,
    pub spec: &'a PodSpec,
    pub security: Option<&'a PodSecurityContext>,
    /// Its init, regular and ephemeral containers.
    pub containers: Vec<ContainerView<'a>>,
}

/// The fields that the checks read from any type of container.
#[derive(Debug)]
pub struct ContainerView<'a> {
    pub name: &'a str,
    pub security: Option<&'a SecurityContext>,
    pub ports: &'a [ContainerPort],
    pub probes: [Option<&'a Probe>; 3],
    pub lifecycle: Option<&'a Lifecycle>,
}

/// Implements the conversion for a type of container; the types have the same fields, but nothing else in common.
macro_rules! container_view {
    ($container:ty) => {
        impl<'a> From<&'a $container> for ContainerView<'a> {
            fn from(container: &'a $container) -> Self {
                Self {
                    name: &container.name,
                    security: container.security_context.as_ref(),
                    ports: container.ports.as_deref().unwrap_or_default(),
                    probes: [&container.liveness_probe, &container.readiness_probe, &container.startup_probe]
                        .map(Option::as_ref),
                    lifecycle: container.lifecycle.as_ref(),
                }
            }
        }
    };
}

container_view!(Container);
container_view!(EphemeralContainer);

impl<'a> PodView<'a> {
    pub(super) fn new(annotations: Option<&'a BTreeMap<String, String>>, spec: &'a PodSpec) -> Self {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        let first = spec.init_containers.iter().flatten().chain(&spec.containers).map(ContainerView::from);
        let ephemeral = spec.ephemeral_containers.iter().flatten().map(ContainerView::from);
        Self {
            annotations: annotations.unwrap_or(&NONE),
            spec,
            security: spec.security_context.as_ref(),
            containers: first.chain(ephemeral).collect(),
        }
    }

    /// Applies a check unless the pod is for Windows, where the checked fields do not apply.
    fn unless_windows(&self, check: CheckFn) -> Option<Violation> {
        let is_windows = self.spec.os.as_ref().is_some_and(|os| os.name == "windows");
        if is_windows { None } else { check(self) }
    }

    /// Applies a check unless the pod has its own user namespace, where root has no privileges on the node.
    fn unless_user_namespace(&self, check: CheckFn) -> Option<Violation> {
        if self.spec.host_users == Some(false) { None } else { check(self) }
    }

    /// Returns the names of the containers whose security context matches.
    pub fn containers_with(&self, mut matches: impl FnMut(&'a SecurityContext) -> bool) -> Vec<&'a str> {
        let found = self.containers.iter().filter(|container| container.security.is_some_and(&mut matches));
        found.map(|container| container.name).collect()
    }

    /// Returns the pod and containers that set a field to a forbidden value, and these values.
    pub fn misuse(
        &self,
        of_pod: fn(&PodSecurityContext) -> Option<&str>,
        of_container: fn(&SecurityContext) -> Option<&str>,
        allowed: &[&str],
    ) -> (Vec<String>, BTreeSet<&'a str>) {
        let mut values = BTreeSet::new();
        let mut is_wrong = |value: Option<&'a str>| {
            let wrong = value.filter(|value| !allowed.contains(value));
            values.extend(wrong);
            wrong.is_some()
        };
        let in_pod = is_wrong(self.security.and_then(of_pod));
        let containers = self.containers_with(|security| is_wrong(of_container(security)));
        (setters(in_pod, &containers), values)
    }
}

/// Describes the pod and containers that set a field, as phrases to be joined by "and".
pub fn setters(in_pod: bool, containers: &[&str]) -> Vec<String> {
    let pod = in_pod.then(|| "pod".to_owned());
    pod.into_iter().chain((!containers.is_empty()).then(|| named("container", containers))).collect()
}

/// Returns a singular or plural noun with quoted names, such as `containers "a", "b"`.
pub fn named(noun: &str, names: &[&str]) -> String {
    format!("{} {}", counted(noun, names.len()), quoted(names))
}

/// Returns a noun in its singular or plural.
pub fn counted(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

/// Returns "uses" or "use", depending on the number of subjects.
pub fn uses(count: usize) -> &'static str {
    if count == 1 { "uses" } else { "use" }
}

/// Quotes each string, without escaping the quotes in it.
pub fn quoted<'a>(texts: impl IntoIterator<Item = &'a &'a str>) -> String {
    texts.into_iter().map(|text| format!("\"{text}\"")).collect::<Vec<_>>().join(", ")
}
