//! C85: after everything is deleted, the store's keys and the nodes are as at the start.

use crate::{Cluster, Component, EVENTS, Failure, key_of, machine, text};
use apiserver::Store;
use record::Guarantee;
use rt::time::sleep;
use scripts::{Action, ID, Nodes, Player, Script, Verb, kinds};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use store::mvcc::Span;

/// Interval at which the user checks for more objects to delete.
const ROUND_INTERVAL: Duration = Duration::from_secs(4);
/// Maximum number of deletion rounds: longer than the slowest periodic cleanup, shorter than a lingering pod's grace
/// period.
const MAX_ROUNDS: u32 = 50;

/// Lists the keys of the store and the state of the nodes.
pub(crate) fn inventory(cluster: &Cluster, player: &Player) -> BTreeSet<String> {
    let (tree, all) = (cluster.store.latest(), Span::new("/".into(), "0".into()));
    // Skips Events, which expire by themselves, and the `/round/` key that each leader keeps.
    let keys = tree
        .latest(&all)
        .map(|it| key_of(&it.kv))
        .filter(|key| !key.starts_with(EVENTS) && !key.starts_with("/round/"));
    let mut inventory: BTreeSet<_> = keys.map(str::to_owned).collect();
    let facts = cluster.agents.facts();
    for fact @ (machine, field, value) in &facts {
        inventory.insert(format!("{machine} {field}: {value} ({})", facts.iter().filter(|it| *it == fact).count()));
    }
    inventory.extend(cluster.agents.hosts().iter().flat_map(|host| machine::garbage(&cluster.world, *host)));
    for node in player.find("Node", "*") {
        for field in ["volumesInUse", "volumesAttached"] {
            let volumes = node["status"][field].as_array().into_iter().flatten();
            inventory
                .extend(volumes.map(|it| format!("Node/{} status.{field}: {it}", text(&node["metadata"]["name"]))));
        }
    }
    inventory
}

/// Deletes everything, and compares the cluster with its [`inventory`] before the first step. With `by_namespace`, the
/// namespace controller has to delete the namespaced objects. Otherwise the garbage collector has to delete those with
/// owners.
pub(crate) async fn check(
    cluster: &Cluster,
    player: &Player,
    script: &Script,
    mut expected: BTreeSet<String>,
    by_namespace: bool,
) -> Result<(), Failure> {
    let number = script.steps.len() + 1;
    if by_namespace || player.find("Namespace", ID).iter().all(|it| is_terminating(it)) {
        expected.retain(|key| !key.split('/').any(|part| part == ID));
    }
    let mut found = BTreeSet::new();
    for _ in 0..MAX_ROUNDS {
        for node in (0..).take(script.nodes) {
            // An agent registers its Node only when it starts.
            if player.find("Node", &crate::nodes::node_name(node)).is_empty() {
                cluster.stop(Component::Agent(node));
            }
            cluster.agents.set_lost(node, false);
            cluster.start(Component::Agent(node));
        }
        for kind in kinds::all().values() {
            for object in player.find(&kind.name, "*") {
                let namespace = if kind.global { String::new() } else { format!("{ID}/") };
                let key = format!("/{}/{namespace}{}", kind.resource().1, name(&object));
                let stays = expected.iter().any(|it| it.ends_with(&key));
                let is_ours = !stays && (kind.global || !by_namespace) && is_root(script, &object);
                if let Some(action) = next_action(kind, &object, is_ours) {
                    player.act(number, &action.into()).await?;
                }
            }
        }
        sleep(ROUND_INTERVAL).await;
        found = inventory(cluster, player);
        if found == expected {
            return Ok(());
        }
    }
    let left = found.difference(&expected).map(|it| format!("{it} is left"));
    let wrong: Vec<_> = left.chain(expected.difference(&found).map(|it| format!("{it} is missing"))).collect();
    let (seconds, what) = (
        (ROUND_INTERVAL * MAX_ROUNDS).as_secs(),
        if by_namespace { "the namespace" } else { "all objects without owners" },
    );
    Err(Failure::new(Guarantee::C85, format!("{seconds} s after deleting {what}: {}", wrong.join("; "))))
}

/// Returns true if the object has no owner, or if the script created it. A script's objects may own each other.
fn is_root(script: &Script, object: &Value) -> bool {
    let mut actions = script.steps.iter().flat_map(|step| &step.actions);
    object["metadata"]["ownerReferences"][0].is_null()
        || actions.any(|it| {
            matches!(it.verb, Verb::Create | Verb::Apply)
                && object["kind"] == it.kind
                && name(object).ends_with(&it.name)
        })
}

/// Returns the user's next action on an object: removing a finalizer of the script, deleting the object, or shortening
/// its grace period.
fn next_action(kind: &kinds::Kind, object: &Value, deletes: bool) -> Option<Action> {
    let metadata = &object["metadata"];
    let finalizers = metadata["finalizers"].as_array().into_iter().flatten().map(text);
    let (own, others): (Vec<_>, Vec<_>) = finalizers.partition(|it| it.starts_with("example.com/"));
    let (verb, body) = if !own.is_empty() {
        (Verb::Replace, json!({"metadata": {"finalizers": others}}))
    } else if metadata["deletionGracePeriodSeconds"].as_i64() > Some(1) {
        (Verb::Delete, json!({"gracePeriodSeconds": 1}))
    } else if deletes && !is_terminating(object) {
        (Verb::Delete, Value::Null)
    } else {
        return None;
    };
    let name = if kind.global { name(object).strip_prefix(ID)?.trim_start_matches('-') } else { name(object) };
    Some(Action::new(verb, &kind.name, name, body))
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}
