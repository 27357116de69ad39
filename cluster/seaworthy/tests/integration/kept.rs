//! Tests that this program opens data directories of earlier releases without losing anything.
//! `tests/kept/make.sh` makes them.

use crate::fixture::Cluster;
use crate::host::{block_on, set_time};
use api::ObjectExt;
use api::apps::v1::Deployment;
use api::core::v1::{ConfigMap, Pod, Secret};
use client::{Client, ClientConfig, JSON, ListOptions, Method};
use rt::time::{Timestamp, sleep, timeout};
use seaworthy::{
    AgentProcess, AgentProcessConfig, Authority, Named, RuntimeConfig, ServerProcess, ServerProcessConfig, Up, UpConfig,
};
use std::process::Command;
use std::time::Duration;

/// 3 January 2027, when the certificates of all saved directories are valid.
pub const AFTER_SAVING: Timestamp = Timestamp { unix_ns: 1_798_934_400 * 1_000_000_000 };

/// Unpacks some directories of an archive, and sets the clock to suit them.
pub fn unpack(cluster: &Cluster, archive: &str, directories: &[&str]) {
    needs::programs(&["tar", "gzip"]);
    let archive = format!("{}/tests/kept/{archive}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let unpacked = Command::new("tar").args(["-xzf", &archive, "-C"]).arg(cluster.path("")).args(directories).status();
    assert!(unpacked.unwrap().success());
    set_time(AFTER_SAVING);
}

/// The directories of one release.
struct SavedRelease(Cluster);

impl SavedRelease {
    fn unpack(archive: &str, test: &str) -> Self {
        let cluster = Cluster::new(&format!("kept-{archive}-{test}"));
        unpack(&cluster, archive, &["up", "s1", "n1"]);
        Self(cluster)
    }

    fn path(&self, name: &str) -> String {
        self.0.path(name).to_str().unwrap().to_owned()
    }
}

/// Checks everything that `make.sh` left, and waits until the same pods are ready.
async fn check(client: &Client) {
    let map: ConfigMap = client.get("default", "kept").await.unwrap();
    let data = map.data.unwrap();
    assert_eq!(data["text"], "é — 1");
    let secret: Secret = client.get("default", "kept").await.unwrap();
    assert_eq!(secret.data.unwrap()["word"].0, b"s3cret");
    let expected: Vec<String> = data["pods"].lines().map(str::to_owned).collect();
    assert_eq!(expected.len(), 2);
    let ready = async {
        while client.get::<Deployment>("default", "web").await.unwrap().status.unwrap().ready_replicas != Some(2) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(60), ready).await.unwrap();
    let pods = client.list::<Pod>("default", &ListOptions::default()).await.unwrap();
    let mut uids: Vec<String> = pods.items.iter().map(|pod| pod.uid().to_owned()).collect();
    uids.sort();
    assert_eq!(uids, expected);
}

/// Starts the saved `up` cluster, and checks it.
async fn start_up(kept: &SavedRelease, pods: &str) -> Up {
    let pods = pods.parse().unwrap();
    let up = Up::start(UpConfig { listen: "127.0.0.1:0".to_owned(), pods, ..UpConfig::new(&kept.path("up")) });
    let up = up.await.unwrap();
    timeout(Duration::from_secs(60), up.ready()).await.unwrap();
    check(up.admin()).await;
    up
}

#[test]
fn an_up_cluster_of_12580ff_resumes() {
    let kept = SavedRelease::unpack("12580ff", "up");
    block_on(async {
        let up = start_up(&kept, "127.211.0.0/16").await;
        // It predates RBAC, so its users keep their permissions until an administrator removes this binding.
        let binding = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/seaworthy:before-roles";
        let answer = up.admin().request(Method::GET, binding, JSON, Vec::new().into()).await.unwrap();
        assert_eq!(answer.code, 200);
        up.shutdown().await;
    });
}

#[test]
fn an_up_cluster_of_store_format_3_resumes_with_its_managed_fields() {
    let kept = SavedRelease::unpack("format-3", "managed");
    block_on(async {
        let up = start_up(&kept, "127.213.0.0/16").await;
        let map: ConfigMap = up.admin().with_managed_fields().get("default", "kept").await.unwrap();
        let [entry] = &map.metadata.managed_fields.unwrap()[..] else { panic!("it has one manager") };
        let fields = entry.fields_v1.as_ref().unwrap().0.to_string();
        assert_eq!(
            (entry.manager.as_deref(), &*fields),
            (Some("kubectl-create"), r#"{"f:data":{".":{},"f:pods":{},"f:text":{}}}"#)
        );
        up.shutdown().await;
    });
}

#[test]
fn an_up_cluster_of_store_format_4_resumes() {
    let kept = SavedRelease::unpack("format-4", "up");
    block_on(async { start_up(&kept, "127.215.0.0/16").await.shutdown().await });
}

#[test]
fn an_up_cluster_of_store_format_5_resumes() {
    let kept = SavedRelease::unpack("format-5", "up");
    block_on(async { start_up(&kept, "127.217.0.0/16").await.shutdown().await });
}

#[test]
fn a_server_and_an_agent_of_each_store_format_resume() {
    resume_apart("12580ff", "127.212.0.0/16");
    resume_apart("format-3", "127.214.0.0/16");
    resume_apart("format-4", "127.216.0.0/16");
    resume_apart("format-5", "127.218.0.0/16");
}

fn resume_apart(archive: &str, pods: &str) {
    let kept = SavedRelease::unpack(archive, "apart");
    block_on(async {
        let api = "127.0.0.1:6443".to_owned();
        let own = Named { name: "s1".to_owned(), peer: "127.0.0.1:17380".to_owned(), api: api.clone() };
        let server = ServerProcess::start(ServerProcessConfig {
            pods: Some(pods.parse().unwrap()),
            ..ServerProcessConfig::new("s1", &kept.path("s1"), vec![own])
        });
        let server = server.await.unwrap();
        let agent = AgentProcess::start(AgentProcessConfig {
            aws: None,
            node: "n1".to_owned(),
            ip: None,
            runtime: RuntimeConfig::default(),
            data_dir: kept.path("n1"),
            servers: vec![api.clone()],
            token: None,
            registration: seaworthy::Registration::default(),
        });
        let agent = agent.await.unwrap();
        let authority = Authority::existing(&kept.path("s1")).await.unwrap();
        let tls = authority.client("ann", Some("system:masters"), Timestamp::now()).unwrap();
        check(&Client::new(ClientConfig { tls, ..ClientConfig::new(vec![api], "ann") })).await;
        agent.shutdown().await;
        server.shutdown().await;
    });
}
