//! Tests of the removal of compacted values from the files of simulated members.

use crate::common::{Cluster, get, ms, put, with_cluster};
use rt::disk::Dir;
use rt::time::sleep;
use std::time::Duration;
use store::CompactRequest;
use store::server::MemberConfig;

const OLD: &str = "an old value";

/// Returns the names of a member's files that contain [`OLD`].
async fn files_with_old_value(cluster: &Cluster, id: u64) -> Vec<String> {
    let search = async {
        let (dir, mut found) = (Dir::open("data").await?, Vec::new());
        for name in dir.list().await? {
            // A segment that is being prepared changes its name.
            let Ok(file) = dir.open_file(&name).await else { continue };
            let bytes = file.read_at(0, file.len().await? as usize).await?;
            found.extend(String::from_utf8_lossy(&bytes).contains(OLD).then_some(name));
        }
        std::io::Result::Ok(found)
    };
    cluster.world.spawn_on(cluster.hosts[&id], "search", search).await.expect("the host runs").expect("its disk works")
}

async fn lose_power(cluster: &Cluster) {
    cluster.hosts.values().for_each(|host| cluster.world.power_off(*host));
    sleep(ms(500)).await;
    cluster.hosts.values().for_each(|host| cluster.world.power_on(*host));
    put(&cluster.client(), "back", "").await;
    cluster.agree().await;
}

#[test]
fn a_purge_leaves_no_compacted_value_and_survives_power_loss() {
    let recycling = |config: &mut MemberConfig| (config.snapshot_entries, config.catch_up_entries) = (10, 2);
    for seed in 1..=8 {
        with_cluster(seed, recycling, move |cluster| async move {
            let client = cluster.client();
            // The first run writes enough for spare and recycled segments. The others are interrupted.
            let value = OLD.repeat(if seed == 1 { 60_000 } else { 1 });
            for value in std::iter::repeat_n(&*value, 30).chain(["new"]) {
                let revision = put(&client, "k", value).await;
                client.compact(CompactRequest { revision }).await.unwrap();
            }
            cluster.agree().await;
            assert!(!files_with_old_value(&cluster, 1).await.is_empty());
            let writer = cluster.client();
            let writes = rt::task::spawn("writes", async move {
                for n in 0..50 {
                    put(&writer, &n.to_string(), "x").await;
                }
            });
            if seed > 1 {
                for local in cluster.locals() {
                    rt::task::spawn("purge", async move { local.purge().await });
                    sleep(Duration::from_micros(300 << seed)).await;
                }
                lose_power(&cluster).await;
            }
            for local in cluster.locals() {
                let mut failures = 0;
                while let Err(error) = local.purge().await {
                    failures += 1;
                    assert!(failures < 10, "seed {seed}: {error}");
                }
            }
            writes.await.unwrap();
            lose_power(&cluster).await;
            for id in 1..=3 {
                assert_eq!(files_with_old_value(&cluster, id).await, [""; 0], "seed {seed}");
            }
            assert_eq!((get(&client, "k").await.unwrap(), cluster.agree().await.keys), ("new".to_owned(), 52));
        });
    }
}
