//! Validates the labels of a namespace, and finds its pods that violate a new level.

use super::checks::{PodView, reasons, violations};
use super::policy::{Level, LevelVersion};
use super::read_policy;
use crate::admission::AdmissionRequest;
use crate::admission::owner_references::owners;
use crate::storage::lookup;
use crate::storage::stored::Stored;
use api::core::v1::Pod;
use api::{Status, resource};
use rt::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use store::mvcc::Tree;

/// Maximum number of pods that are checked when a namespace gets a stricter level, as in upstream.
const MAX_PODS: usize = 3_000;

/// Timeout for checking them, as in upstream.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks the labels of a namespace. Returns warnings about its pods.
///
/// # Errors
/// 422 for invalid labels, unless they were already invalid.
pub fn check(request: &AdmissionRequest<'_>, old: Option<&Stored>, new: &Stored) -> Result<Vec<String>, Status> {
    if request.target.subresource.is_some() {
        return Ok(Vec::new());
    }
    let Some((policy, errors)) = read_policy(new)? else { return Ok(Vec::new()) };
    let before = old.map(read_policy).transpose()?.flatten();
    let (had, old_errors) = before.map(|(policy, errors)| (policy.enforce, errors)).unwrap_or_default();
    if !errors.is_empty() && errors != old_errors {
        return Err(Status::invalid(&new.resource, &request.target.name, &errors));
    }
    if old.is_none() || !is_stricter(had, policy.enforce) {
        return Ok(Vec::new());
    }
    let started = Instant::now();
    let namespace = &*request.target.name;
    let pods = prioritized_pods(request.tree, namespace)?;
    warnings(namespace, policy.enforce, &pods, || started.elapsed() > CHECK_TIMEOUT)
}

/// Returns whether pods that were allowed may violate the new level.
fn is_stricter(old: LevelVersion, new: LevelVersion) -> bool {
    new.level != Level::Privileged && (new.level > old.level || new.version != old.version)
}

/// Returns the pods of a namespace: first one of each controller and all that have none, then the others, which
/// probably have the same violations.
fn prioritized_pods(tree: &Tree, namespace: &str) -> Result<Vec<Stored>, Status> {
    let pods = resource::find("", "Pod").expect("pods are in the table of resources");
    let (mut first_of_each, mut others, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    for pod in lookup::objects(tree, pods, namespace) {
        let controller = owners(&pod)?.into_iter().find(|owner| owner.controller == Some(true));
        let is_first = controller.is_none_or(|owner| seen.insert(owner.uid));
        if is_first { first_of_each.push(pod) } else { others.push(pod) }
    }
    first_of_each.append(&mut others);
    Ok(first_of_each)
}

/// Returns one warning for each group of pods with the same violations. Stops when the time is up.
fn warnings(
    namespace: &str,
    rule: LevelVersion,
    pods: &[Stored],
    is_late: impl Fn() -> bool,
) -> Result<Vec<String>, Status> {
    let mut checked = 0;
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for pod in pods.iter().take(MAX_PODS) {
        let Pod { metadata, spec, .. } = pod.parse()?;
        let violated = spec.map(|spec| violations(rule, &PodView::new(metadata.annotations.as_ref(), &spec)));
        if let Some(violated) = violated.filter(|violated| !violated.is_empty()) {
            found.entry(reasons(&violated)).or_default().insert(metadata.name.unwrap_or_default());
        }
        checked += 1;
        if is_late() {
            break;
        }
    }
    let mut warnings = Vec::new();
    if checked < pods.len() {
        mark::sometimes!("new level of a namespace checked against some of its pods");
        let all = pods.len();
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {checked} of {all} existing pods"
        ));
    }
    if !found.is_empty() {
        let rule = rule.to_string();
        warnings.push(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level {rule:?}"
        ));
    }
    let lines = found.into_iter().filter_map(|(reasons, names)| {
        let first = names.first()?;
        Some(match names.len() - 1 {
            0 => format!("{first}: {reasons}"),
            1 => format!("{first} (and 1 other pod): {reasons}"),
            others => format!("{first} (and {others} other pods): {reasons}"),
        })
    });
    let lines: BTreeSet<String> = lines.collect();
    warnings.extend(lines);
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::super::policy::Version;
    use super::*;
    use crate::storage::stored::encode;
    use expect_test::{Expect, expect};
    use serde_json::json;

    const RULE: LevelVersion = LevelVersion { level: Level::Baseline, version: Version::Latest };

    /// Checks the warnings about pods in the form `a b:hostPID c:hostIPC`.
    fn check(pods: &str, is_late: bool, expected: Expect) {
        let pods = pods.split_whitespace().map(|pod| {
            let (name, field) = pod.split_once(':').unwrap_or((pod, "hostPID"));
            let spec = json!({"containers": [{"name": "c"}], field: pod.contains(':')});
            let resource = resource::find("", "Pod").unwrap();
            Stored::new(resource, encode(resource, &json!({"metadata": {"name": name}, "spec": spec})), 1)
        });
        let warnings = warnings("a", RULE, &pods.collect::<Vec<_>>(), || is_late).unwrap();
        expected.assert_eq(&warnings.join("\n"));
    }

    #[test]
    fn pods_with_the_same_violations_share_a_warning() {
        check("a b", false, expect![[""]]);
        check(
            "b:hostPID a:hostPID",
            false,
            expect![[r#"
            existing pods in namespace "a" violate the new PodSecurity enforce level "baseline:latest"
            a (and 1 other pod): host namespaces"#]],
        );
        check(
            "d:hostPID c:hostPID b:hostIPC a",
            false,
            expect![[r#"
            existing pods in namespace "a" violate the new PodSecurity enforce level "baseline:latest"
            b (and 2 other pods): host namespaces"#]],
        );
    }

    #[test]
    fn a_timeout_is_reported_in_the_warnings() {
        check(
            "a:hostPID b:hostPID",
            true,
            expect![[r#"
            new PodSecurity enforce level only checked against the first 1 of 2 existing pods
            existing pods in namespace "a" violate the new PodSecurity enforce level "baseline:latest"
            a: host namespaces"#]],
        );
    }

    #[test]
    fn only_a_stricter_policy_is_checked_against_existing_pods() {
        let rule = |level, version| LevelVersion { level, version };
        let (latest, old) = (Version::Latest, Version::Minor(20));
        assert!(is_stricter(rule(Level::Privileged, latest), RULE));
        assert!(is_stricter(rule(Level::Restricted, old), RULE));
        assert!(!is_stricter(rule(Level::Restricted, latest), RULE));
        assert!(!is_stricter(RULE, RULE));
        assert!(!is_stricter(RULE, rule(Level::Privileged, old)));
    }
}
