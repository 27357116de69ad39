//! Formatters for table cells that are computed from more than a single field.

use super::cells::number;
use super::functions::{class, of_bound};
use super::walk::{at, get, is_empty, items, plain};
use crate::SignedDuration;
use crate::table::human_duration;
use serde_json::Value;

/// A function that formats a value as the text of a cell.
pub(super) type Text = fn(&Value) -> String;

/// Returns the formatter with this name.
pub(super) fn text(name: &str) -> Option<Text> {
    Some(match name {
        "text" => |value| plain(value).into_owned(),
        "bool" => |value| if *value == true { "True" } else { "False" }.to_owned(),
        "labels" => labels,
        "seconds" => |value| human_duration(SignedDuration::from_secs(number(value))),
        "reference" => |value| format!("{}/{}", plain(get(value, "kind")), plain(get(value, "name"))),
        "namespaced" => namespaced,
        "ready" => |set| format!("{}/{}", number(at(set, "status.readyReplicas")), number(at(set, "spec.replicas"))),
        "job-status" => |job| job_status(job).to_owned(),
        "completions" => completions,
        "owner" => owner,
        "modes" => modes,
        "phase" => phase,
        "class" => |object| plain(class(object)).into_owned(),
        "claim-capacity" => |claim| plain(of_bound(claim, "status.capacity.storage")).into_owned(),
        "claim-modes" => |claim| modes(of_bound(claim, "status.accessModes")),
        "requests" => |quota| amounts(quota, false),
        "limits" => |quota| amounts(quota, true),
        "hosts" => hosts,
        "addresses" => addresses,
        "ingress-ports" => |tls| if is_empty(tls) { "80" } else { "80, 443" }.to_owned(),
        "default-ingress-class" => |class| named(class, "ingressclass.kubernetes.io/is-default-class"),
        "default-storage-class" => |class| named(class, "storageclass.kubernetes.io/is-default-class"),
        "parameters" => parameters,
        "metrics" => metrics,
        "users" => |subjects| of_kind(subjects, "User"),
        "groups" => |subjects| of_kind(subjects, "Group"),
        "accounts" => |subjects| of_kind(subjects, "ServiceAccount"),
        "certificate" => certificate,
        "claim-state" => claim_state,
        "available" => available,
        "dangling" => dangling,
        "param-kind" => |kind| format!("{}/{}", plain(get(kind, "apiVersion")), plain(get(kind, "kind"))),
        "param-ref" => param_ref,
        "group-resource" => {
            |it| format!("{}.{}", plain(&it["resource"]), plain(&it["group"])).trim_end_matches('.').into()
        }
        "last-condition" => |conditions| {
            let last = items(conditions).iter().rfind(|condition| condition["status"] == "True");
            last.map_or("Unknown".into(), |condition| plain(&condition["type"])).into_owned()
        },
        _ => return None,
    })
}

/// Returns the namespace and name in a reference, if there is one.
fn namespaced(reference: &Value) -> String {
    let (namespace, name) = (plain(get(reference, "namespace")), plain(get(reference, "name")));
    if name.is_empty() { String::new() } else { format!("{namespace}/{name}") }
}

/// Joins labels as `a=b,c=d`.
fn labels(value: &Value) -> String {
    let pairs = value.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={}", plain(value)));
    let text = pairs.collect::<Vec<_>>().join(",");
    if text.is_empty() { "<none>".to_owned() } else { text }
}

/// Returns whether a condition in the status is true.
fn has_condition(object: &Value, name: &str) -> bool {
    let conditions = items(at(object, "status.conditions"));
    conditions.iter().any(|condition| get(condition, "type") == name && get(condition, "status") == "True")
}

fn job_status(job: &Value) -> &'static str {
    if has_condition(job, "Complete") {
        "Complete"
    } else if has_condition(job, "Failed") {
        "Failed"
    } else if !at(job, "metadata.deletionTimestamp").is_null() {
        "Terminating"
    } else {
        let others = ["Suspended", "FailureTarget", "SuccessCriteriaMet"];
        others.into_iter().find(|name| has_condition(job, name)).unwrap_or("Running")
    }
}

fn completions(job: &Value) -> String {
    let succeeded = number(at(job, "status.succeeded"));
    match (at(job, "spec.completions").as_i64(), number(at(job, "spec.parallelism"))) {
        (Some(wanted), _) => format!("{succeeded}/{wanted}"),
        (None, parallelism @ 2..) => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

/// Returns the controller of an object, such as `statefulset.apps/web`.
fn owner(owners: &Value) -> String {
    let Some(owner) = items(owners).iter().find(|owner| *get(owner, "controller") == true) else {
        return "<none>".to_owned();
    };
    let version = plain(get(owner, "apiVersion"));
    let group = version.split_once('/').map(|(group, _)| format!(".{group}")).unwrap_or_default();
    format!("{}{group}/{}", plain(get(owner, "kind")), plain(get(owner, "name"))).to_lowercase()
}

/// Abbreviates access modes.
fn modes(value: &Value) -> String {
    const SHORT: [(&str, &str); 4] =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let given = SHORT.iter().filter(|(mode, _)| items(value).iter().any(|given| given == mode));
    given.map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

fn phase(object: &Value) -> String {
    if at(object, "metadata.deletionTimestamp").is_null() {
        plain(at(object, "status.phase")).into_owned()
    } else {
        "Terminating".to_owned()
    }
}

/// Lists the amounts of a quota, either those for limits or all others.
fn amounts(quota: &Value, limits: bool) -> String {
    let (hard, used) = (at(quota, "status.hard"), at(quota, "status.used"));
    let hard = hard.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("limits.") == limits);
    let zero = |value| if is_empty(value) { "0".into() } else { plain(value) };
    hard.map(|(name, hard)| format!("{name}: {}/{}", zero(get(used, name)), plain(hard))).collect::<Vec<_>>().join(", ")
}

/// Lists the hosts of an Ingress's rules, three at most.
fn hosts(rules: &Value) -> String {
    const MAX: usize = 3;
    let rules = items(rules);
    let hosts: Vec<_> = rules.iter().map(|rule| plain(get(rule, "host"))).filter(|host| !host.is_empty()).collect();
    match hosts.len() {
        0 => "*".to_owned(),
        count if count > MAX => format!("{} + {} more...", hosts[..MAX].join(","), rules.len() - MAX),
        _ => hosts.join(","),
    }
}

fn addresses(ingress: &Value) -> String {
    let address = |item| if is_empty(get(item, "ip")) { plain(get(item, "hostname")) } else { plain(get(item, "ip")) };
    let mut addresses: Vec<_> = items(ingress).iter().map(address).filter(|address| !address.is_empty()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses.join(",")
}

/// Returns the name of a class, with a mark if it is the default one.
fn named(class: &Value, annotation: &str) -> String {
    let is_default = get(at(class, "metadata.annotations"), annotation) == "true";
    format!("{}{}", plain(at(class, "metadata.name")), if is_default { " (default)" } else { "" })
}

fn parameters(reference: &Value) -> String {
    let group = plain(get(reference, "apiGroup"));
    let dot = if get(reference, "apiGroup").is_null() { "" } else { "." };
    format!("{}{dot}{group}/{}", plain(get(reference, "kind")), plain(get(reference, "name")))
}

/// Lists the current and target values of an autoscaler's metrics, two at most.
fn metrics(autoscaler: &Value) -> String {
    const MAX: usize = 2;
    let (specs, statuses) = (items(at(autoscaler, "spec.metrics")), items(at(autoscaler, "status.currentMetrics")));
    if specs.is_empty() {
        return "<none>".to_owned();
    }
    let status = |i| statuses.get(i).unwrap_or(&Value::Null);
    let texts: Vec<String> = specs.iter().enumerate().map(|(i, spec)| metric(spec, status(i))).collect();
    let text = texts[..texts.len().min(MAX)].join(", ");
    if texts.len() > MAX { format!("{text} + {} more...", texts.len() - MAX) } else { text }
}

fn metric(spec: &Value, status: &Value) -> String {
    let kind = plain(get(spec, "type"));
    let Some(first) = kind.chars().next() else { return "<unknown type>".to_owned() };
    let field = format!("{}{}", first.to_lowercase(), &kind[first.len_utf8()..]);
    let (source, current) = (get(spec, &field), at(status, &format!("{field}.current")));
    let target = get(source, "target");
    let shown = |value| if is_empty(value) { "<unknown>".into() } else { plain(value) };
    let average = get(target, "averageValue");
    match &*kind {
        "Resource" | "ContainerResource" => {
            let name = plain(get(source, "name"));
            if !average.is_null() {
                return format!("{name}: {}/{}", shown(get(current, "averageValue")), plain(average));
            }
            let share =
                |value: &Value, absent: &str| value.as_i64().map_or(absent.to_owned(), |share| format!("{share}%"));
            let (now, wanted) = (get(current, "averageUtilization"), get(target, "averageUtilization"));
            format!("{name}: {}/{}", share(now, "<unknown>"), share(wanted, "<auto>"))
        }
        "Pods" => format!("{}/{}", shown(get(current, "averageValue")), plain(average)),
        "Object" | "External" if !average.is_null() => {
            format!("{}/{} (avg)", shown(get(current, "averageValue")), plain(average))
        }
        "Object" | "External" => format!("{}/{}", shown(get(current, "value")), plain(get(target, "value"))),
        _ => "<unknown type>".to_owned(),
    }
}

fn of_kind(subjects: &Value, kind: &str) -> String {
    let subjects = items(subjects).iter().filter(|subject| get(subject, "kind") == kind);
    let name = |subject| {
        let name = plain(get(subject, "name"));
        if kind == "ServiceAccount" {
            format!("{}/{name}", plain(get(subject, "namespace")))
        } else {
            name.into_owned()
        }
    };
    subjects.map(name).collect::<Vec<_>>().join(", ")
}

/// Returns the state of a certificate request.
fn certificate(request: &Value) -> String {
    let conditions = items(at(request, "status.conditions"));
    let has = |name: &str| conditions.iter().any(|condition| get(condition, "type") == name);
    let mut text = if has("Denied") {
        "Denied"
    } else if has("Approved") {
        "Approved"
    } else {
        "Pending"
    }
    .to_owned();
    if has("Failed") {
        text.push_str(",Failed");
    }
    if !is_empty(at(request, "status.certificate")) {
        text.push_str(",Issued");
    }
    text
}

fn claim_state(claim: &Value) -> String {
    let deleted = !at(claim, "metadata.deletionTimestamp").is_null();
    let allocated = !at(claim, "status.allocation").is_null();
    let reserved = allocated && !is_empty(at(claim, "status.reservedFor"));
    let states =
        [(deleted, "deleted"), (!allocated && !deleted, "pending"), (allocated, "allocated"), (reserved, "reserved")];
    states.iter().filter(|(is, _)| *is).map(|(_, name)| *name).collect::<Vec<_>>().join(",")
}

/// Returns whether a FlowSchema refers to a priority level that does not exist.
fn dangling(conditions: &Value) -> String {
    let condition = items(conditions).iter().find(|condition| get(condition, "type") == "Dangling");
    condition.map_or("?".to_owned(), |condition| plain(get(condition, "status")).into_owned())
}

/// Returns whether an APIService is available, with the reason if it is not.
fn available(conditions: &Value) -> String {
    let condition = items(conditions).iter().find(|condition| get(condition, "type") == "Available");
    let Some(condition) = condition else { return "Unknown".to_owned() };
    let (status, reason) = (plain(get(condition, "status")), plain(get(condition, "reason")));
    if status == "True" || reason.is_empty() { status.into_owned() } else { format!("{status} ({reason})") }
}

fn param_ref(reference: &Value) -> String {
    let (name, namespace) = (plain(get(reference, "name")), plain(get(reference, "namespace")));
    match (name.is_empty(), namespace.is_empty()) {
        (true, _) => "<unset>".to_owned(),
        (false, true) => format!("*/{name}"),
        (false, false) => format!("{namespace}/{name}"),
    }
}
