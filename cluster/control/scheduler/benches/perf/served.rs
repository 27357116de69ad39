//! End to end: a store on disk, an API server, the scheduler and the client that creates pods, all in this process.
//!
//! The time runs from the first request for a measured pod until the scheduler's watch has shown all of them bound.

use crate::templates::Item;
use crate::workloads::{Action, Script};
use api::core::v1::{Node, Pod, Service};
use api::{Object, ObjectExt};
use apiserver::{AllowAll, ApiServer, Config};
use client::{Client, ClientConfig, DeleteOptions, Following};
use rt::time::{Instant, sleep, sleep_until};
use scheduler::SchedulerConfig;
use scheduler::writes::says_gated;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use store::server::{Member, MemberAddress, MemberConfig};

/// Number of concurrent requests that create objects, as in scheduler_perf.
const CREATE_CONCURRENCY: usize = 30;
/// Interval between counts of the waiting pods: short compared with the seconds that a workload takes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time without a binding after which the remaining pods are considered unschedulable.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the time in which the measured pods are created and scheduled.
pub fn measure(script: &Script) -> Duration {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    // The runtime is dropped with the workload, so that none of its tasks slows the next.
    rt::task::block_on(run(script, dir.path().to_str().expect("its name is text")))
}

async fn run(script: &Script, dir: &str) -> Duration {
    // The only member has no listener, and never dials its own addresses.
    let address =
        MemberAddress { name: "s1".to_owned(), peer: "127.0.0.1:1".to_owned(), client: "127.0.0.1:2".to_owned() };
    let mut config = MemberConfig::new(1, BTreeMap::from([(1, address)]), dir);
    (config.listen_peer, config.listen_client) = (None, None);
    let member = Member::start(config).await.expect("a member starts");
    let (store, open) = (Arc::new(member.local()), Arc::new(AllowAll));
    let server = ApiServer::start(Config::new("127.0.0.1:0"), store, open.clone(), open).await.expect("a free port");
    server.bootstrapped().await;
    let connect = |name| Client::new(ClientConfig::new(vec![server.address().to_string()], name));
    let client = connect("perf");
    create_all(&client, script.namespaces.clone()).await;
    create_all(&client, script.objects.clone()).await;

    let config = SchedulerConfig::new("perf", "perf");
    let handle = config.handle.clone();
    let _scheduler = rt::task::spawn("scheduler", scheduler::run(config, connect("kube-scheduler"))).abort_on_drop();
    let following = loop {
        match handle.following() {
            Some(following) if handle.view().summary.nodes == script.nodes() => break following,
            _ => sleep(POLL_INTERVAL).await,
        }
    };
    for pods in &script.initial {
        schedule(&client, &following, pods).await;
    }
    let began = Instant::now();
    tokio::select! {
        biased;
        () = schedule(&client, &following, &script.measured) => began.elapsed(),
        () = churn(&client, script, began) => unreachable!("the churn does not end"),
    }
}

/// Creates pods, and waits until each is bound or reported as gated.
async fn schedule(client: &Client, following: &Following, pods: &[Pod]) {
    let revision = create_all(client, pods.iter().map(|pod| Item::Pod(Box::new(pod.clone()))).collect()).await;
    following.seen(Pod::resource(), revision).await;
    let namespaces: BTreeSet<&str> = pods.iter().map(Pod::namespace).collect();
    let waits = |pod: &&Arc<Pod>| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none()) && !says_gated(pod);
    let (mut fewest, mut since) = (usize::MAX, Instant::now());
    loop {
        let caches = following.caches();
        let waiting = namespaces.iter().flat_map(|namespace| caches.list::<Pod>(namespace)).filter(waits).count();
        if waiting == 0 {
            return;
        }
        if waiting < fewest {
            (fewest, since) = (waiting, Instant::now());
        }
        assert!(since.elapsed() < STALL_TIMEOUT, "{waiting} pods are not scheduled");
        sleep(POLL_INTERVAL).await;
    }
}

async fn churn(client: &Client, script: &Script, began: Instant) {
    let options = DeleteOptions::default();
    for (at, actions) in script.churn() {
        sleep_until(began + at).await;
        for action in actions {
            let deleted = match action {
                Action::Create(item) => {
                    create(client, item).await;
                    continue;
                }
                Action::Delete(Item::Pod(it)) => client.delete::<Pod>(it.namespace(), it.name(), &options).await,
                Action::Delete(Item::Node(it)) => client.delete::<Node>("", it.name(), &options).await,
                Action::Delete(Item::Service(it)) => {
                    client.delete::<Service>(it.namespace(), it.name(), &options).await
                }
                Action::Delete(_) => unreachable!("no workload deletes other kinds"),
            };
            deleted.expect("an object is deleted");
        }
    }
    std::future::pending().await
}

/// Creates objects concurrently. Returns the revision of the last.
async fn create_all(client: &Client, items: Vec<Item>) -> i64 {
    let items = Arc::new(std::sync::Mutex::new(items.into_iter()));
    let creator = |_| {
        let (client, items) = (client.clone(), items.clone());
        rt::task::spawn("creator", async move {
            let (next, mut revision) = (|| rt::lock(&items).next(), 0);
            while let Some(item) = next() {
                revision = create(&client, item).await;
            }
            revision
        })
    };
    let mut newest = 0;
    for creator in (0..CREATE_CONCURRENCY).map(creator).collect::<Vec<_>>() {
        newest = newest.max(creator.await.expect("all objects are created"));
    }
    newest
}

/// Creates an object. Returns its revision.
async fn create(client: &Client, item: Item) -> i64 {
    match item {
        Item::Node(node) => {
            // Admission taints a new node as not ready, and no controller runs to undo that.
            let created = Node { spec: node.spec.clone(), ..created(client, &*node).await };
            revision(&client.update(&created).await.expect("a node is updated"))
        }
        Item::Namespace(object) => revision(&created(client, &*object).await),
        Item::PriorityClass(object) => revision(&created(client, &*object).await),
        Item::CsiNode(object) => revision(&created(client, &*object).await),
        Item::Volume(object) => revision(&created(client, &*object).await),
        Item::Claim(object) => revision(&created(client, &*object).await),
        Item::Service(object) => revision(&created(client, &*object).await),
        Item::Pod(object) => revision(&created(client, &*object).await),
    }
}

async fn created<T: Object>(client: &Client, object: &T) -> T {
    client.create(object).await.unwrap_or_else(|error| panic!("{} is refused: {error}", object.name()))
}

fn revision<T: Object>(object: &T) -> i64 {
    object.resource_version().parse().expect("versions are revisions")
}
