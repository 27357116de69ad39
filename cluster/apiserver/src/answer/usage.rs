//! `metrics.k8s.io`: resource usage of nodes and pods, for `kubectl top` and autoscalers.
//!
//! ```text
//! client ─▶ answer ◀─ two readings of each node ◀─ reader: every 15 s while clients ask ─▶ agents: /metrics/resource
//! ```
//!
//! Nothing is stored. This server reads from agents only once a client requests metrics, so the first response takes a
//! moment.
//!
//! **Limit:** each API server reads for itself, and only for its own clients.

use crate::backend::node::fetch_from_agent;
use crate::core::Core;
use crate::reply::Reply;
use crate::request::query::{ListOptions, Query};
use crate::request::route::Target;
use crate::usage::readings::{History, Readings, Used};
use crate::usage::{Known, Usage};
use api::codec::Encode;
use api::core::v1::Node;
use api::{ObjectExt, ObjectMeta, PartialObjectMetadata, Quantity, Status, Time, Timestamp, resource};
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep, timeout};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Time between two readings, the same as metrics-server's.
const PERIOD: Duration = Duration::from_secs(15);
/// Time between the first readings, for which a client waits.
const FIRST_PERIOD: Duration = Duration::from_secs(1);
/// Number of initial readings at the short interval. Agents measure every 10 s.
const FIRST_READINGS: u32 = 12;
/// Time for which nodes are polled after the last request. Autoscalers repeat theirs every 15 s, users within minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for an agent's response.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time that a client waits for the first readings.
const FIRST_READINGS_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of agents that are read concurrently.
const MAX_CONCURRENT_READS: usize = 32;

impl Usage {
    /// Waits until there are readings, and keeps them up to date for a while.
    async fn wanted(&self, core: &Arc<Core>) {
        {
            let mut known = self.lock();
            known.asked_at = Some(Instant::now());
            if known.reader.as_ref().is_none_or(AbortOnDrop::is_finished) {
                let core = Arc::downgrade(core);
                let read = async move {
                    while let Some(core) = core.upgrade() {
                        if !core.usage.read(&core).await {
                            return;
                        }
                        let period = if *core.usage.is_ready.borrow() { PERIOD } else { FIRST_PERIOD };
                        drop(core);
                        sleep(period).await;
                    }
                };
                known.reader = Some(rt::task::spawn("api-usage", read).abort_on_drop());
            }
        }
        // If the readings are late, the response reports that there are no metrics.
        let _ = timeout(FIRST_READINGS_TIMEOUT, self.is_ready.subscribe().wait_for(|ready| *ready)).await;
    }

    /// Reads all nodes once. Returns false if clients no longer request metrics.
    async fn read(&self, core: &Arc<Core>) -> bool {
        {
            let mut known = self.lock();
            if known.asked_at.is_none_or(|asked| asked.elapsed() > rt::knobs::timer("idle usage scraper", IDLE_TIMEOUT))
            {
                (known.nodes, known.readings) = (BTreeMap::new(), 0);
                self.is_ready.send_replace(false);
                return false;
            }
        }
        let nodes = nodes(core).await;
        let seats = Arc::new(Semaphore::new(MAX_CONCURRENT_READS));
        let ask = |node: Node| {
            let (core, seats) = (core.clone(), seats.clone());
            let ask = async move {
                let _seat = seats.acquire().await;
                let answer = timeout(AGENT_TIMEOUT, fetch_from_agent(&core, &node, "/metrics/resource")).await;
                answer.unwrap_or_else(|_| Err("timed out".to_owned()))
            };
            rt::task::spawn("api-usage-node", ask).abort_on_drop()
        };
        let asked: Vec<_> = nodes.into_iter().map(|node| (node.name().to_owned(), ask(node))).collect();
        let mut answers = BTreeMap::new();
        for (name, answer) in asked {
            match answer.await {
                Ok(Ok(text)) => drop(answers.insert(name, Readings::parse(&text))),
                Ok(Err(error)) => tracing::debug!(node = name, error, "cannot read the resource usage of a node"),
                Err(_) => {}
            }
        }
        let mut known = self.lock();
        let follow = |(name, latest): (String, Readings)| {
            let history = History::after(known.nodes.get(&name), latest);
            (name, history)
        };
        known.nodes = answers.into_iter().map(follow).collect();
        known.readings = known.readings.saturating_add(1);
        let is_whole = known.nodes.values().all(|history| history.node.used().is_some());
        if is_whole || known.readings >= FIRST_READINGS {
            self.is_ready.send_replace(true);
        }
        true
    }
}

async fn nodes(core: &Core) -> Vec<Node> {
    let everything = Target::collection(resource::of::<Node>(), "");
    let stored = core.selected(&everything, &ListOptions::default()).await.unwrap_or_default();
    stored.iter().filter_map(|node| node.typed().ok()).collect()
}

/// Handles a get or a list of NodeMetrics or PodMetrics.
///
/// # Errors
/// 404 if the object does not exist or was not measured yet.
pub async fn answer(core: &Arc<Core>, target: &Target, query: &Query) -> Result<Reply, Status> {
    let mut options = ListOptions::parse(query, false)?;
    if !target.name.is_empty() {
        options.fields = api::selector::Fields::equal("metadata.name", &target.name);
    }
    let is_nodes = !target.resource.namespaced;
    let of = resource::find("", if is_nodes { "Node" } else { "Pod" });
    let of = of.ok_or_else(|| Status::internal("unknown kind"))?;
    let selected = core.selected(&Target::collection(of, &target.namespace), &options).await?;
    core.usage.wanted(core).await;
    let mut items = Vec::new();
    for stored in selected {
        let PartialObjectMetadata { metadata } = stored.parse()?;
        let Placed { spec } = stored.read()?;
        let known = core.usage.lock();
        items.extend(if is_nodes { known.node(metadata) } else { known.pod(&spec.node_name, metadata) });
    }
    let kind = &*target.resource.kind;
    let api_version = target.resource.api_version();
    if target.name.is_empty() {
        let list = json!({"kind": format!("{kind}List"), "apiVersion": api_version, "metadata": {}, "items": items});
        return Ok(Reply::value(200, &list));
    }
    let mut item = items.pop().ok_or_else(|| Status::not_found(&target.resource, &target.name))?;
    item["kind"] = kind.into();
    item["apiVersion"] = api_version.into();
    Ok(Reply::value(200, &item))
}

/// The part of a pod that names its node.
#[derive(Deserialize)]
struct Placed {
    #[serde(default)]
    spec: Placement,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Placement {
    node_name: String,
}

impl Known {
    fn node(&self, metadata: ObjectMeta) -> Option<Value> {
        let used = &self.nodes.get(metadata.name.as_deref()?)?.node.used()?;
        let mut item = item(metadata, used);
        item["usage"] = usage(used);
        Some(item)
    }

    /// Uses only the readings of the pod's own node. Another one may have had a pod of the same name.
    fn pod(&self, node: &str, metadata: ObjectMeta) -> Option<Value> {
        let containers = self.nodes.get(node)?.pod(metadata.namespace.as_deref()?, metadata.name.as_deref()?)?;
        // As in metrics-server, the pod has the time of its oldest container reading.
        let (_, oldest) = containers.iter().min_by_key(|(_, used)| used.at_ms)?;
        let mut item = item(metadata, oldest);
        let container = |(name, used): &(&str, Used)| json!({"name": name, "usage": usage(used)});
        item["containers"] = containers.iter().map(container).collect();
        Some(item)
    }
}

fn item(metadata: ObjectMeta, used: &Used) -> Value {
    let ObjectMeta { name, namespace, labels, .. } = metadata;
    let at = Time(Timestamp::from_millisecond(used.at_ms).unwrap_or(Timestamp::UNIX_EPOCH));
    let metadata =
        ObjectMeta { name, namespace, labels, creation_timestamp: Some(at.clone()), ..ObjectMeta::default() };
    json!({"metadata": metadata.to_value(), "timestamp": at, "window": format!("{}s", used.window_ms as f64 / 1e3)})
}

fn usage(used: &Used) -> Value {
    json!({"cpu": format!("{}n", used.cpu_nanocores), "memory": Quantity::of_bytes(used.memory_bytes).to_text()})
}
