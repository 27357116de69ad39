//! Computes a charge: a pure function of the quotas and a write's usage. The order and messages of refusals are
//! upstream's.

use super::Refusal;
use api::core::v1::{Pod, ResourceQuotaSpec, ScopeSelector};
use api::quota::{self, Footprint, pods};
use api::{Quantity, Resource};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::{Borrow, Cow};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The parts of a ResourceQuota on which a charge depends. Each write in a namespace reads all of its quotas, so
/// strings are borrowed, and only the quantities that the write changes are parsed.
#[derive(Deserialize)]
pub(super) struct Quota<'a> {
    #[serde(borrow)]
    metadata: Named<'a>,
    /// Without its limits, which take effect only when they have been copied to the status.
    #[serde(default, deserialize_with = "scopes")]
    spec: ResourceQuotaSpec,
    #[serde(borrow, default)]
    status: Account<'a>,
}

#[derive(Deserialize)]
struct Named<'a> {
    #[serde(borrow)]
    name: Text<'a>,
}

#[derive(Default, Deserialize)]
struct Account<'a> {
    #[serde(borrow, default)]
    hard: List<'a>,
    #[serde(borrow, default)]
    used: List<'a>,
}

/// Quantities by the name of their resource.
pub(super) type List<'a> = BTreeMap<Text<'a>, Text<'a>>;

/// A string that is borrowed from the JSON unless it has escapes. A bare `Cow` in a map is always copied.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(super) struct Text<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

impl Borrow<str> for Text<'_> {
    fn borrow(&self) -> &str {
        &self.0
    }
}

fn scopes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ResourceQuotaSpec, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Scopes {
        scopes: Option<Vec<String>>,
        scope_selector: Option<ScopeSelector>,
    }
    let Scopes { scopes, scope_selector } = Scopes::deserialize(deserializer)?;
    Ok(ResourceQuotaSpec { hard: None, scopes, scope_selector })
}

/// An object's usage after and before a write.
#[derive(Debug)]
pub struct Usage {
    pub resource: Arc<Resource>,
    pub new: Footprint,
    /// `None` if the object is new.
    pub old: Option<Footprint>,
    /// The object, if it is a pod: quotas require its containers to specify the limited resources.
    pub pod: Option<Box<Pod>>,
    /// Whether the write reports existing usage. It is charged and never refused.
    pub is_reported: bool,
}

/// The new usage of a quota.
pub(super) struct Charge<'a> {
    /// Index of the quota among those of the namespace.
    pub(super) index: usize,
    pub(super) used: List<'a>,
}

/// The amount that a write requests of one resource, with the quota's usage and limit.
struct Request<'a> {
    name: &'a str,
    requested: Quantity,
    used: Quantity,
    limited: Quantity,
}

/// Returns the new usage of each quota that changes.
///
/// # Errors
/// The reason why a quota does not allow the write.
pub(super) fn charge<'a>(quotas: Vec<Quota<'a>>, usage: &Usage) -> Result<Vec<Charge<'a>>, Refusal> {
    let limiting: Vec<bool> = quotas.iter().map(|quota| limits(quota, usage)).collect::<Result<_, _>>()?;
    let negative: Vec<&str> =
        usage.new.usage.iter().filter(|(_, amount)| amount.is_negative()).map(|(name, _)| &**name).collect();
    if !negative.is_empty() {
        return Err(Refusal::NotAllowed(format!("quota usage is negative for resource(s): {}", negative.join(","))));
    }
    let mut charges = Vec::new();
    for (index, quota) in quotas.into_iter().enumerate().filter(|(index, _)| limiting[*index]) {
        let requests = requests(&quota, usage);
        if requests.is_empty() {
            continue;
        }
        let Quota { metadata: Named { name: Text(name) }, status: Account { mut used, .. }, .. } = quota;
        let exceeded: Vec<&Request<'_>> = requests.iter().filter(|it| it.used.add(it.requested) > it.limited).collect();
        if !exceeded.is_empty() && !usage.is_reported {
            let show = |amount: fn(&Request<'_>) -> Quantity| {
                exceeded.iter().map(|it| format!("{}={}", it.name, amount(it))).collect::<Vec<_>>().join(",")
            };
            return Err(Refusal::NotAllowed(format!(
                "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
                show(|it| it.requested),
                show(|it| it.used),
                show(|it| it.limited)
            )));
        }
        for request in &requests {
            if let Some(Text(amount)) = used.get_mut(request.name) {
                *amount = request.used.add(request.requested).to_string().into();
            }
        }
        charges.push(Charge { index, used });
    }
    Ok(charges)
}

/// Returns whether a quota limits the object.
///
/// # Errors
/// The object does not specify a limited resource, or the quota's usage is not known yet.
fn limits(quota: &Quota<'_>, usage: &Usage) -> Result<bool, Refusal> {
    let Quota { metadata: Named { name: Text(name) }, spec, status } = quota;
    let limited = || status.hard.keys().map(|name| &*name.0).filter(|name| quota::tracks(&usage.resource, name));
    if limited().next().is_none() || !usage.new.is_selected(spec) {
        return Ok(false);
    }
    if let Some(why) = usage.pod.as_deref().and_then(|pod| pods::unspecified(pod, limited())) {
        return Err(Refusal::NotAllowed(format!("failed quota: {name}: {why}")));
    }
    if limited().any(|name| !status.used.contains_key(name)) {
        mark::sometimes!("write refused because the usage of a quota is unknown");
        let limited: Vec<&str> = limited().collect();
        return Err(Refusal::Uncounted(format!("status unknown for quota: {name}, resources: {}", limited.join(","))));
    }
    Ok(true)
}

/// Returns the resources of a quota whose usage the write increases.
fn requests<'a>(quota: &Quota<'_>, usage: &'a Usage) -> Vec<Request<'a>> {
    // A quota that did not select the object before is charged in full.
    let old = usage.old.as_ref().filter(|old| old.is_selected(&quota.spec));
    let amount = |list: &List<'_>, name: &str| Quantity::parse(&list.get(name)?.0).ok();
    let request = |(name, new): (&'a String, &Quantity)| {
        let limited = amount(&quota.status.hard, name)?;
        let requested = new.sub(old.and_then(|old| old.usage.get(name)).copied().unwrap_or_default());
        let used = amount(&quota.status.used, name).unwrap_or_default();
        (requested > Quantity::ZERO).then_some(Request { name, requested, used, limited })
    };
    usage.new.usage.iter().filter_map(request).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::{Timestamp, resource};
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    fn amounts(text: &str) -> Value {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        Value::Object(pairs.map(|(name, amount)| (name.to_owned(), amount.into())).collect())
    }

    /// Checks the charge for a pod with one container. Each quota is written as `[SCOPE] hard / used`, and the pod as
    /// its requests; those of its old state precede an arrow. A `!` stands for a deadline.
    fn check(quotas: &[&str], pod: &str, expected: Expect) {
        let quota = |(index, text): (usize, &&str)| {
            let (hard, used) = text.split_once('/').unwrap();
            let scopes: Vec<&str> = hard.split_whitespace().filter(|word| !word.contains('=')).collect();
            let status = json!({"hard": amounts(hard), "used": amounts(used)});
            json!({"metadata": {"name": format!("q{index}")}, "spec": {"scopes": scopes}, "status": status}).to_string()
        };
        let stored: Vec<String> = quotas.iter().enumerate().map(quota).collect();
        let quotas = stored.iter().map(|json| serde_json::from_str(json).unwrap()).collect();
        let read = |text: &str| -> Pod {
            let container = json!({"name": "c", "resources": {"requests": amounts(text)}});
            let deadline = text.contains('!').then_some(1);
            serde_json::from_value(json!({"spec": {"containers": [container], "activeDeadlineSeconds": deadline}}))
                .unwrap()
        };
        let (old, new) = pod.split_once("->").map_or((None, pod), |(old, new)| (Some(read(old)), new));
        let (now, new) = (Timestamp::UNIX_EPOCH, read(new));
        let usage = Usage {
            resource: Arc::clone(resource::of::<Pod>()),
            new: Footprint::of_pod(&new, now),
            old: old.map(|old| Footprint::of_pod(&old, now)),
            pod: Some(Box::new(new)),
            is_reported: false,
        };
        let shown = |Charge { index, used }: &Charge<'_>| {
            let used: Vec<String> = used.iter().map(|(name, amount)| format!("{}={}", name.0, amount.0)).collect();
            format!("q{index} {}", used.join(" "))
        };
        let shown = charge(quotas, &usage).map(|all| all.iter().map(shown).collect::<Vec<_>>().join("; "));
        expected.assert_eq(&shown.unwrap_or_else(|refusal| match refusal {
            Refusal::NotAllowed(why) => why,
            Refusal::Uncounted(why) => format!("for now: {why}"),
            Refusal::Unreadable(status) => status.message,
        }));
    }

    #[test]
    fn usage_is_charged_up_to_the_limit() {
        check(&["pods=2 services=1 / pods=1 services=1"], "cpu=1", expect!["q0 pods=2 services=1"]);
        check(
            &["pods=2 / pods=2"],
            "",
            expect!["exceeded quota: q0, requested: pods=1, used: pods=2, limited: pods=2"],
        );
        check(
            &["cpu=2 memory=1Gi pods=9 / cpu=1500m memory=1Gi pods=1"],
            "cpu=1 memory=1Mi",
            expect![
                "exceeded quota: q0, requested: cpu=1,memory=1Mi, used: cpu=1500m,memory=1Gi, limited: cpu=2,memory=1Gi"
            ],
        );
    }

    #[test]
    fn only_quotas_that_select_the_pod_are_charged() {
        let quotas = ["BestEffort pods=1 / pods=1", "NotBestEffort pods=1 / pods=0", "services=0 / services=0"];
        check(&quotas, "cpu=1", expect!["q1 pods=1"]);
        check(&quotas, "", expect!["exceeded quota: q0, requested: pods=1, used: pods=1, limited: pods=1"]);
    }

    #[test]
    fn limited_resources_must_be_specified_and_their_usage_known() {
        check(&["cpu=1 / cpu=0"], "memory=1", expect!["failed quota: q0: must specify cpu for: c"]);
        check(
            &["cpu=1 pods=1 / pods=0"],
            "cpu=1",
            expect!["for now: status unknown for quota: q0, resources: cpu,pods"],
        );
        check(&["/"], "cpu=1", expect![""]);
        check(&["cpu=9 / cpu=0"], "cpu=-1", expect!["quota usage is negative for resource(s): cpu,requests.cpu"]);
    }

    #[test]
    fn an_update_is_charged_the_difference() {
        check(&["cpu=3 pods=1 / cpu=1 pods=1"], "cpu=1 -> cpu=3", expect!["q0 cpu=3 pods=1"]);
        check(&["cpu=3 pods=1 / cpu=3 pods=1"], "cpu=3 -> cpu=1", expect![""]);
        // An exceeded limit does not matter to a change that adds nothing to it.
        check(&["cpu=3 pods=1 / cpu=1 pods=5"], "cpu=1 -> cpu=2", expect!["q0 cpu=2 pods=5"]);
        let scopes = ["Terminating pods=1 / pods=0", "NotTerminating pods=1 / pods=1"];
        check(&scopes, "cpu=1 -> cpu=1 !", expect!["q0 pods=1"]);
    }
}
