//! A simulated cluster for tests: members `s1`, `s2`, ... on one host each, and a client's host on which the test runs.

use bytes::Bytes;
use rt::disk::Dir;
use rt::lock;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep};
use simulator::{Config, HostId, World};
use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::server::{Local, Member, MemberAddress, MemberConfig, MemberView, StartError, StopReason};
use store::{Client, ClientConfig, Format, PutRequest, RangeRequest};

/// Returns a duration of `n` milliseconds.
pub fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns a duration of `n` seconds.
pub fn s(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Returns the name and addresses of host number `n`.
pub fn address(n: u64) -> MemberAddress {
    MemberAddress::new(&format!("s{n}"), &format!("s{n}:2380"), &format!("s{n}:2379"))
}

/// A cluster as seen from the client's host. Clones refer to the same cluster.
#[derive(Clone)]
pub struct Cluster {
    pub world: World,
    /// The members' hosts by number, which is the founder's Raft id.
    pub hosts: BTreeMap<u64, HostId>,
    /// The host on which the test runs.
    pub client_host: HostId,
    running: Arc<Mutex<BTreeMap<u64, Arc<Member>>>>,
    /// The members that stopped, in order, with the reason of each.
    stops: Arc<Mutex<Vec<(u64, StopReason)>>>,
    /// The configuration with which each host starts next.
    configs: Arc<Mutex<BTreeMap<u64, MemberConfig>>>,
    /// Work on a host's disk before its next start.
    preparations: Arc<Mutex<BTreeMap<u64, BoxFuture<'static, ()>>>>,
}

/// Runs `scenario` on the client's host with a cluster of three members, whose configuration `change` can modify.
pub fn with_cluster<Fut>(
    seed: u64,
    change: impl Fn(&mut MemberConfig) + Send + 'static,
    scenario: impl FnOnce(Cluster) -> Fut + Send + 'static,
) where
    Fut: Future<Output = ()> + Send + 'static,
{
    let config = Config { seed, executor_seed: seed, ..Config::default() };
    let panics = simulator::run(config, move |world| async move {
        let cluster = Cluster::start(world.clone(), change);
        let host = cluster.client_host;
        let done = world.spawn_on(host, "test", scenario(cluster)).await;
        (done.is_ok(), world.panics())
    });
    match panics {
        Ok((done, panics)) => assert!(done && panics.is_empty(), "{panics:?}"),
        Err(panicked) => panic!("{panicked}"),
    }
}

impl Cluster {
    fn start(world: World, change: impl Fn(&mut MemberConfig)) -> Self {
        let ip = |last| IpAddr::V4(Ipv4Addr::new(10, 0, 0, last));
        let client_host = world.add_host("client", ip(100));
        world.start(client_host, || Box::pin(pending()));
        let hosts = (1..=3).map(|id| (id, world.add_host(&format!("s{id}"), ip(id as u8)))).collect();
        let (running, stops, configs, preparations) = Default::default();
        let cluster = Self { world, hosts, client_host, running, stops, configs, preparations };
        for (&id, host) in &cluster.hosts {
            let mut config = MemberConfig::new(id, (1..=3).map(|n| (n, address(n))).collect(), "data");
            config.listen_peer = Some("0.0.0.0:2380".to_owned());
            config.listen_client = Some("0.0.0.0:2379".to_owned());
            change(&mut config);
            lock(&cluster.configs).insert(id, config);
            let shared = cluster.clone();
            cluster.world.start(*host, move || Box::pin(shared.clone().run(id)));
        }
        cluster
    }

    async fn run(self, id: u64) {
        let preparation = lock(&self.preparations).remove(&id);
        if let Some(preparation) = preparation {
            preparation.await;
        }
        let config = lock(&self.configs)[&id].clone();
        let reason = match Member::start(config).await.map(Arc::new) {
            Ok(member) => {
                lock(&self.running).insert(id, member.clone());
                member.stopped().await
            }
            Err(StartError::Refused(refusal)) => refusal.into(),
            Err(error) => StopReason::Start(error.to_string()),
        };
        lock(&self.running).remove(&id);
        lock(&self.stops).push((id, reason));
    }

    /// Returns a client of all members.
    pub fn client(&self) -> Client {
        self.client_of(&[1, 2, 3])
    }

    /// Returns a client of some members.
    pub fn client_of(&self, members: &[u64]) -> Client {
        let endpoints = members.iter().map(|id| format!("s{id}:2379")).collect();
        Client::new(endpoints, ClientConfig::default())
    }

    /// Returns the current status of every running member.
    pub fn views(&self) -> Vec<MemberView> {
        lock(&self.running).values().map(|member| member.view()).collect()
    }

    pub fn locals(&self) -> Vec<Local> {
        lock(&self.running).values().map(|member| member.local()).collect()
    }

    pub fn member(&self, id: u64) -> Arc<Member> {
        lock(&self.running)[&id].clone()
    }

    pub fn stops(&self) -> Vec<(u64, StopReason)> {
        lock(&self.stops).clone()
    }

    /// Waits until `found` returns a value, for at most `limit`.
    pub async fn until<T>(&self, what: &str, limit: Duration, mut found: impl FnMut(&Self) -> Option<T>) -> T {
        let began = Instant::now();
        loop {
            if let Some(found) = found(self) {
                return found;
            }
            assert!(began.elapsed() < limit, "no {what} after {limit:?}: {:?}", self.views());
            sleep(ms(20)).await;
        }
    }

    /// Returns the leader of the highest term, once a majority of the running members follows it.
    pub async fn leader(&self) -> u64 {
        self.until("leader", s(20), |cluster| {
            let views = cluster.views();
            let top = views.iter().map(|view| view.term).max()?;
            let leader = views.iter().find(|view| view.term == top && view.leader == view.member)?.member;
            let following = views.iter().filter(|view| view.term == top && view.leader == leader).count();
            (leader != 0 && following >= 2).then_some(leader)
        })
        .await
    }

    /// Waits until all three members run and have applied the same index, and checks that their states are equal.
    pub async fn agree(&self) -> MemberView {
        let views = self
            .until("agreement", s(30), |cluster| {
                let views = cluster.views();
                let same = |view: &MemberView| (view.applied, view.leader, view.term);
                (views.len() == 3 && views.iter().all(|view| view.leader != 0 && same(view) == same(&views[0])))
                    .then_some(views)
            })
            .await;
        for view in &views {
            assert_eq!((view.revision, view.state_hash), (views[0].revision, views[0].state_hash), "{views:?}");
        }
        views[0].clone()
    }

    /// Asks a member to stop gracefully, without waiting for it.
    pub fn ask_to_stop(&self, id: u64) {
        let member = self.member(id);
        drop(rt::task::spawn("ask to stop", async move { member.shutdown().await }));
    }

    /// Replaces a member's program by one that reads formats up to `format`.
    pub fn replace(&self, id: u64, format: Format) {
        self.configure(id, |config| config.format = format);
        self.restart_after(id, async {});
    }

    /// Changes the configuration with which a host starts next.
    pub fn configure(&self, id: u64, change: impl FnOnce(&mut MemberConfig)) {
        lock(&self.configs).entry(id).and_modify(change);
    }

    pub fn kill(&self, id: u64) {
        self.world.kill(self.hosts[&id]);
        lock(&self.running).remove(&id);
    }

    /// Kills a member if it runs, runs `preparation` on its host, and starts it.
    pub fn restart_after(&self, id: u64, preparation: impl Future<Output = ()> + Send + 'static) {
        self.kill(id);
        lock(&self.preparations).insert(id, Box::pin(preparation));
        self.world.restart(self.hosts[&id]);
    }

    /// Cuts a member off from all other hosts, in both directions.
    pub fn cut_off(&self, id: u64) {
        self.each_link_of(id, |world, a, b| world.cut(a, b));
    }

    /// Undoes [`Self::cut_off`].
    pub fn rejoin(&self, id: u64) {
        self.each_link_of(id, |world, a, b| world.heal(a, b));
    }

    /// Cuts a member off from the other members, but not from the client.
    pub fn cut_off_from_members(&self, id: u64) {
        for (other, host) in &self.hosts {
            if *other != id {
                self.world.cut(self.hosts[&id], *host);
                self.world.cut(*host, self.hosts[&id]);
            }
        }
    }

    fn each_link_of(&self, id: u64, change: impl Fn(&World, HostId, HostId)) {
        let own = self.hosts[&id];
        for other in self.hosts.values().chain([&self.client_host]).filter(|other| **other != own) {
            change(&self.world, own, *other);
            change(&self.world, *other, own);
        }
    }
}

/// Puts a key, and repeats the request until it succeeds.
pub async fn put(client: &Client, key: &str, value: &str) -> i64 {
    put_with(client, key, value, 0).await
}

/// Puts a key with a lease, and repeats the request until it succeeds, even if the outcome is unknown.
pub async fn put_with(client: &Client, key: &str, value: &str, lease: i64) -> i64 {
    for _ in 0..20 {
        let request = PutRequest { key: text(key), value: text(value), lease, prev_kv: false };
        if let Ok(response) = client.put(request).await {
            return response.header.revision;
        }
    }
    panic!("{key} could not be put");
}

/// Returns the value of a key, read linearizably.
pub async fn get(client: &Client, key: &str) -> Option<String> {
    let request = RangeRequest { key: text(key), ..RangeRequest::default() };
    for _ in 0..20 {
        if let Ok(response) = client.range(request.clone()).await {
            return response.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
        }
    }
    panic!("{key} could not be read");
}

pub fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Removes all files of the member on this host.
pub async fn emptied() -> Dir {
    let dir = Dir::open("data").await.expect("the directory opens");
    for name in dir.list().await.expect("it can be listed") {
        dir.remove(&name).await.expect("the file is there");
    }
    dir
}
