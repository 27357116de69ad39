//! Tests of members that are slow or pause, with requests that are not retried.

use crate::common::{Cluster, emptied, ms, s, text, with_cluster};
use rt::time::{Instant, sleep};
use simulator::{DiskFaults, LinkConfig};
use std::time::Duration;
use store::server::Local;
use store::{ClientError, PutRequest, Request};

fn check<Fut: Future<Output = ()> + Send + 'static>(scenario: fn(Cluster) -> Fut) {
    for seed in 1..=5 {
        with_cluster(seed, |_| {}, scenario);
    }
}

/// Returns the leader, once the members have measured each other.
async fn settled(cluster: &Cluster) -> u64 {
    cluster.leader().await;
    sleep(s(10)).await;
    cluster.leader().await
}

async fn write(member: &Local) -> Result<(), ClientError> {
    member.request(Request::Put(PutRequest { key: text("a"), ..PutRequest::default() })).await.map(drop)
}

/// Starts a write and a read on a member each 10 ms while `faults` runs. All must succeed, and each write only once.
async fn load(cluster: &Cluster, id: u64, faults: impl Future<Output = ()>) {
    let member = cluster.member(id).local();
    let (revision, mut requests) = (member.tree().await.expect("the cluster works").revision(), Vec::new());
    let starting = async {
        loop {
            let member = member.clone();
            requests
                .push(rt::task::spawn("request", async move { tokio::try_join!(write(&member), member.tree()).err() }));
            sleep(ms(10)).await;
        }
    };
    tokio::select! {
        biased;
        () = faults => {}
        () = starting => {}
    }
    let count = requests.len() as i64;
    for (index, request) in requests.into_iter().enumerate() {
        assert_eq!(request.await.expect("it does not panic"), None, "request {index} of {count}");
    }
    assert_eq!(member.tree().await.expect("the cluster works").revision(), revision + count);
}

fn slow_disks(cluster: &Cluster, slow: u32) {
    cluster.hosts.values().for_each(|host| cluster.world.set_disk(*host, DiskFaults { slow, ..<_>::default() }));
}

#[test]
fn slow_disks_on_all_members_fail_no_write() {
    check(|cluster| async move {
        let leader = settled(&cluster).await;
        let (follower, term) = (leader % 3 + 1, cluster.member(leader).view().term);
        slow_disks(&cluster, 2000);
        load(&cluster, follower, sleep(s(20))).await;
        assert_eq!(cluster.member(follower).view().term, term);

        slow_disks(&cluster, 1000);
        sleep(s(5)).await;
        let killing = async {
            sleep(s(2)).await;
            cluster.kill(leader);
            sleep(s(10)).await;
        };
        load(&cluster, follower, killing).await;

        // A member that has measured nothing is not quicker.
        let leader_now = cluster.member(follower).view().leader;
        cluster.world.restart(cluster.hosts[&leader]);
        load(&cluster, follower, sleep(s(40))).await;
        assert_eq!(cluster.leader().await, leader_now);
    });
}

#[test]
fn distant_members_connect_and_elect_a_leader() {
    check(|cluster| async move {
        let leader = settled(&cluster).await;
        for (from, to) in cluster.hosts.values().flat_map(|from| cluster.hosts.values().map(move |to| (*from, *to))) {
            cluster.world.set_link(from, to, LinkConfig { delay: ms(750), ..cluster.world.link(from, to) });
        }
        sleep(s(30)).await;
        cluster.kill(leader);
        cluster.world.restart(cluster.hosts[&leader]);
        sleep(s(40)).await;
        load(&cluster, leader, sleep(s(5))).await;
    });
}

#[test]
fn writes_wait_for_the_next_leader_and_are_applied_once() {
    check(|cluster| async move {
        for pause in [Duration::from_millis(1500), s(4)] {
            let leader = settled(&cluster).await;
            let pausing = async {
                cluster.world.pause(cluster.hosts[&leader]);
                sleep(pause).await;
                cluster.world.resume(cluster.hosts[&leader]);
                sleep(s(1)).await;
            };
            load(&cluster, leader % 3 + 1, pausing).await;
        }
    });
}

#[test]
fn a_pause_of_all_members_fails_no_write_and_keeps_the_leader() {
    check(|cluster| async move {
        let leader = settled(&cluster).await;
        let pausing = async {
            for seconds in 1..=4 {
                cluster.hosts.values().for_each(|host| cluster.world.pause(*host));
                sleep(s(seconds)).await;
                cluster.hosts.values().for_each(|host| cluster.world.resume(*host));
                sleep(s(3)).await;
            }
        };
        load(&cluster, leader % 3 + 1, pausing).await;
        assert_eq!(cluster.leader().await, leader);
    });
}

#[test]
fn a_member_that_is_cut_off_fails_writes_at_once() {
    check(|cluster| async move {
        let follower = settled(&cluster).await % 3 + 1;
        cluster.cut_off(follower);
        sleep(s(3)).await;
        let began = Instant::now();
        let outcome = write(&cluster.member(follower).local()).await;
        assert!(matches!(outcome, Err(ClientError::Unavailable(_))) && began.elapsed() < ms(100), "{outcome:?}");
    });
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_only_if_a_majority_is_quicker() {
    check(|cluster| async move {
        let leader = settled(&cluster).await;
        let [other, quick] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        let slow_disk = |id, slow| cluster.world.set_disk(cluster.hosts[&id], DiskFaults { slow, ..<_>::default() });
        [leader, other].into_iter().for_each(|id| slow_disk(id, 700));
        load(&cluster, quick, sleep(s(15))).await;
        assert_eq!(cluster.leader().await, leader);
        slow_disk(other, 1);
        load(&cluster, quick, sleep(s(15))).await;
        assert_ne!(cluster.leader().await, leader);
    });
}

#[test]
fn the_last_copy_is_saved_in_time_however_long_its_log_has_been_stuck() {
    check(|cluster| async move {
        let leader = settled(&cluster).await;
        let member = cluster.member(leader).local();
        write(&member).await.unwrap();
        let revision = member.revision();
        cluster.kill(leader % 3 + 1);
        cluster.world.spawn_on(cluster.hosts[&leader], "mistake", async { drop(emptied().await) }).await.unwrap();
        write(&member).await.unwrap_err();
        sleep(s(60)).await;
        let began = Instant::now();
        assert_eq!(member.pinned().await.unwrap().revision(), revision);
        assert!(began.elapsed() < s(10), "{:?}", began.elapsed());
    });
}
