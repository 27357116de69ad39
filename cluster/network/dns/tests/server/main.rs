//! Tests of the name server over UDP and TCP.

// The same small API server as in the client's own tests.
mod fixtures;

use dns::{DnsConfig, DnsError};
use fixtures::{Behavior, Other, Server, config, silent_api};
use futures::future::join_all;
use mockapi::Api;
use serde_json::{Value, json};
use simulator::block_on;
use std::time::Duration;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

fn create_service(api: &Api, name: &str, spec: &Value) {
    api.write("POST", SERVICES, &json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
}

/// Returns a slice of the Service `db`.
fn slice(addresses: &[&str]) -> Value {
    let labels = json!({"kubernetes.io/service-name": "db"});
    let endpoints: Vec<Value> = addresses.iter().map(|address| json!({"addresses": [address]})).collect();
    let metadata = json!({"name": "db-1", "namespace": "default", "labels": labels});
    json!({"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints, "ports": []})
}

async fn until(server: &Server, question: &str, expected: &str) {
    for _ in 0..1000 {
        if server.ask(question).await == expected {
            return;
        }
        rt::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{question} is still answered with {}", server.ask(question).await);
}

/// Checks that a server resolves a cluster's names, follows their changes, and keeps them when the API is down.
async fn follow_a_cluster() {
    let api = Api::start().await;
    let port = json!({"name": "http", "port": 80, "protocol": "TCP"});
    create_service(&api, "web", &json!({"clusterIP": "10.96.0.7", "ports": [port]}));
    create_service(&api, "db", &json!({"clusterIP": "None"}));
    api.write("POST", SLICES, &slice(&["10.1.0.1"]));
    let server = Server::of(&api, &[]).await;
    assert_eq!(server.status().services, 2);
    assert_eq!(server.ask("A wEb.Default.svc.cluster.local").await, "NOERROR 5 A 10.96.0.7");
    assert_eq!(server.ask("AAAA web.default.svc.cluster.local").await, "NOERROR");
    assert_eq!(
        server.ask_by_tcp("SRV _http._tcp.web.default.svc.cluster.local").await,
        "NOERROR 5 SRV 0 100 80 web.default.svc.cluster.local"
    );
    assert_eq!(server.ask("A none.default.svc.cluster.local").await, "NXDOMAIN");
    assert_eq!(server.ask("A db.default.svc.cluster.local").await, "NOERROR 5 A 10.1.0.1");
    api.write("PATCH", &format!("{SLICES}/db-1"), &slice(&["10.1.0.2"]));
    until(&server, "A db.default.svc.cluster.local", "NOERROR 5 A 10.1.0.2").await;
    api.write("DELETE", &format!("{SERVICES}/web"), &Value::Null);
    until(&server, "A web.default.svc.cluster.local", "NXDOMAIN").await;
    drop(api);
    assert_eq!(server.ask("A db.default.svc.cluster.local").await, "NOERROR 5 A 10.1.0.2");
}

#[test]
fn answers_names_of_the_cluster_and_follows_them() {
    block_on(follow_a_cluster());
}

#[test]
fn an_empty_cluster_is_known_and_an_absent_one_is_not() {
    block_on(async {
        let api = Api::start().await;
        let other = Other::start(Behavior::Plain).await;
        let server = Server::of(&api, &[]).await;
        assert_eq!(server.ask("A web.default.svc.cluster.local").await, "NXDOMAIN");
        let server = Server::alone(config(&[&other])).await;
        assert_eq!(server.ask("A web.default.svc.cluster.local").await, "SERVFAIL");
        assert_eq!(server.ask("A www.example").await, "NOERROR 60 A 192.0.2.1");
        assert!(!server.status().synced);
    });
}

#[test]
fn concurrent_queries_share_one_upstream_query() {
    block_on(async {
        let other = Other::start(Behavior::Plain).await;
        let server = Server::alone(config(&[&other])).await;
        let answers = join_all((0..50).map(|_| server.ask("A www.example"))).await;
        assert!(answers.iter().all(|answer| answer == "NOERROR 60 A 192.0.2.1"), "{answers:?}");
        assert_eq!(other.asked(), ["www.example"]);
        assert_eq!([server.ask("A no.example").await, server.ask("A NO.example").await], ["NXDOMAIN"; 2]);
        assert_eq!(other.asked(), ["no.example"]);
        let status = server.status();
        assert_eq!((status.cache_hits + status.cache_misses, status.answers.values().sum()), (52, 52));
    });
}

#[test]
fn an_external_name_is_resolved_upstream() {
    block_on(async {
        let (api, other) = (Api::start().await, Other::start(Behavior::Plain).await);
        create_service(&api, "out", &json!({"type": "ExternalName", "externalName": "www.example"}));
        let server = Server::of(&api, &[&other]).await;
        assert_eq!(server.ask("A out.default.svc.cluster.local").await, "NOERROR 5 CNAME www.example 60 A 192.0.2.1");
    });
}

#[test]
fn the_next_server_is_tried_if_one_is_silent_or_refuses() {
    block_on(async {
        for behavior in [Behavior::Silent, Behavior::Refusing] {
            let (first, second) = (Other::start(behavior).await, Other::start(Behavior::Plain).await);
            let server = Server::alone(config(&[&first, &second])).await;
            assert_eq!(server.ask("A a.example").await, "NOERROR 60 A 192.0.2.1");
            assert_eq!(first.asked(), ["a.example"]);
            assert_eq!(server.ask("A b.example").await, "NOERROR 60 A 192.0.2.1");
            // A silent server comes last from then on.
            assert_eq!(first.asked().is_empty(), behavior == Behavior::Silent);
        }
        let refusing = Other::start(Behavior::Refusing).await;
        let server = Server::alone(config(&[&refusing])).await;
        assert_eq!(server.ask("A a.example").await, "REFUSED");
    });
}

#[test]
fn a_late_answer_counts() {
    block_on(async {
        let slow = Other::start(Behavior::Slow).await;
        assert_eq!(Server::alone(config(&[&slow])).await.ask("A a.example").await, "NOERROR 60 A 192.0.2.1");
    });
}

#[test]
fn only_the_answer_to_the_question_counts() {
    block_on(async {
        let other = Other::start(Behavior::Confused).await;
        let server = Server::alone(config(&[&other])).await;
        assert_eq!(server.ask("A www.example").await, "NOERROR 60 A 192.0.2.1");
    });
}

#[test]
fn large_answers_use_tcp() {
    block_on(async {
        let other = Other::start(Behavior::Long).await;
        let server = Server::alone(config(&[&other])).await;
        assert_eq!(server.ask("A www.example").await, "NOERROR truncated 74 answers");
        assert_eq!(server.ask_by_tcp("A www.example").await, "NOERROR 100 answers");
        assert_eq!(other.asked(), ["www.example"]);
    });
}

#[test]
fn idle_connections_do_not_delay_answers() {
    block_on(async {
        let other = Other::start(Behavior::Plain).await;
        let server = Server::alone(config(&[&other])).await;
        let mut idle = Vec::new();
        for _ in 0..250 {
            idle.push(rt::net::TcpStream::connect(&server.address.to_string()).await.unwrap());
        }
        // Idle connections time out after 10 s.
        let soon = Duration::from_secs(5);
        let answer = rt::time::timeout(soon, server.ask_by_tcp("A www.example")).await;
        assert_eq!(answer.expect("it need not wait"), "NOERROR 60 A 192.0.2.1");
        let oldest = rt::time::timeout(soon, tokio::io::AsyncReadExt::read_u8(&mut idle[0])).await;
        assert!(oldest.expect("it is closed").is_err());
    });
}

#[test]
#[ignore = "needs root"]
fn a_successor_answers_only_once_it_knows_the_cluster() {
    needs::root();
    rt::task::block_on(async {
        let api = Api::start().await;
        create_service(&api, "web", &json!({"clusterIP": "10.96.0.7"}));
        let old = Server::of(&api, &[]).await;
        let successor =
            || DnsConfig { listen: vec![old.address], predecessors: vec![std::process::id()], ..config(&[]) };
        assert!(rt::time::timeout(Duration::from_millis(300), Server::alone(successor())).await.is_err());
        let new = Server::start(successor(), api.client()).await;
        drop(old);
        let question = "A web.default.svc.cluster.local";
        // The old server's tasks stop a moment later.
        rt::time::sleep(Duration::from_millis(100)).await;
        assert_eq!([new.ask(question).await, new.ask_by_tcp(question).await], ["NOERROR 5 A 10.96.0.7"; 2]);
    });
}

#[test]
fn a_stub_zone_has_servers_of_its_own() {
    block_on(async {
        let (all, corp) = (Other::start(Behavior::Plain).await, Other::start(Behavior::Plain).await);
        let mut config = config(&[&all]);
        config.stub_zones.insert("corp.example".to_owned(), vec![corp.address]);
        let server = Server::alone(config).await;
        for name in ["a.corp.example", "a.xcorp.example", "Corp.Example"] {
            assert_eq!(server.ask(&format!("A {name}")).await, "NOERROR 60 A 192.0.2.1");
        }
        assert_eq!(
            (all.asked().len(), corp.asked()),
            (1, vec!["a.corp.example".to_owned(), "Corp.Example".to_owned()])
        );
    });
}

#[test]
fn dns_startup_errors_name_their_cause() {
    block_on(async {
        let other = Other::start(Behavior::Plain).await;
        let with = |listen: &str, domain: &str| DnsConfig::new(vec![listen.parse().unwrap()], domain);
        let stub = |zone: &str| {
            let mut config = config(&[]);
            config.stub_zones.insert(zone.to_owned(), vec![other.address]);
            config
        };
        let (_listener, client) = silent_api().await;
        let error = |config| async { dns::run(config, client.clone()).await.unwrap_err() };
        let nowhere = DnsConfig { listen: Vec::new(), ..config(&[]) };
        assert!(matches!(error(nowhere).await, DnsError::NoAddress));
        assert!(matches!(error(with("127.0.0.1:0", "a..b")).await, DnsError::Domain(_)));
        assert!(matches!(error(with("0.0.0.0:0", "cluster.local")).await, DnsError::Unspecific(_)));
        assert!(matches!(error(stub("a.cluster.local")).await, DnsError::StubZone(_)));
        let taken = error(with(&other.address.to_string(), "cluster.local")).await;
        assert!(matches!(taken, DnsError::Listen { address, .. } if address == other.address), "{taken}");
    });
}

#[cfg(test)]
mod simulated {
    use super::*;
    use expect_test::expect;
    use rt::time::Instant;
    use std::future::pending;

    /// Runs the scenarios that are slow on a real machine: timeouts, stale answers, a changing resolv.conf, and
    /// forwarding loops. Returns each query with its duration and answer.
    async fn slow_scenarios() -> String {
        let mut told = String::new();
        let begun = Instant::now();
        let mut tell = |what: &str, answer: &str| {
            told += &format!("{:>3} s {what}: {answer}\n", begun.elapsed().as_secs());
        };
        let other = Other::start(Behavior::Plain).await;
        let file = "/test/resolv.conf".to_owned();
        rt::fs::create_dir_all("/test", 0o755).await.unwrap();
        rt::fs::write(&file, "", 0o644).await.unwrap();
        let config = DnsConfig { upstream: dns::Upstream::ResolvConf(vec![file.clone()]), ..config(&[]) };
        let server = Server::alone(config).await;
        tell("no server", &server.ask("A a.example").await);
        let line = format!("nameserver [{}]:{}\n", other.address.ip(), other.address.port());
        rt::fs::write(&file, line, 0o644).await.unwrap();
        rt::time::sleep(Duration::from_secs(6)).await;
        tell("a server", &server.ask("A a.example").await);
        rt::time::sleep(Duration::from_secs(20)).await;
        tell("cached", &server.ask("A a.example").await);
        other.set(Behavior::Silent);
        tell("silent, unknown", &server.ask("A b.example").await);
        rt::time::sleep(Duration::from_secs(60)).await;
        tell("silent, known", &server.ask("A a.example").await);
        rt::time::sleep(Duration::from_secs(5)).await;
        tell("again", &server.ask("A a.example").await);
        let many = join_all((0..201).map(|number| {
            let server = &server;
            async move {
                rt::time::sleep(Duration::from_millis(number)).await;
                server.ask("A many.example").await
            }
        }));
        let answers = many.await;
        assert!(answers.iter().all(|answer| answer == "SERVFAIL"), "{answers:?}");
        tell("one too many", &server.status().overload.to_string());
        other.set(Behavior::Plain);
        rt::time::sleep(Duration::from_secs(30)).await;
        tell("it is back", &server.ask("A a.example").await);
        // This server's own port, which is not in its configuration.
        let line = format!("nameserver [{}]:{}\n", "127.0.0.1", server.address.port());
        rt::fs::write(&file, line, 0o644).await.unwrap();
        rt::time::sleep(Duration::from_secs(6)).await;
        tell("itself", &server.ask("A c.example").await);
        let status = server.status();
        tell("questions", &format!("{} cached, {} not", status.cache_hits, status.cache_misses));
        told
    }

    fn run(seed: u64, scenes: impl Future<Output = String> + Send + 'static) -> String {
        let config = simulator::Config { seed, executor_seed: seed, ..simulator::Config::default() };
        let told = simulator::run(config, |world| async move {
            let host = world.add_host("a", "10.0.0.1".parse().unwrap());
            world.start(host, || Box::pin(pending()));
            let told = world.spawn_on(host, "scenes", scenes).await.unwrap();
            format!("{told}{:x}", world.net_digest())
        });
        told.unwrap()
    }

    #[test]
    fn timeouts_and_expiry_work_in_simulated_time() {
        let told = run(1, slow_scenarios());
        expect![[r#"
              0 s no server: SERVFAIL
              6 s a server: NOERROR 60 A 192.0.2.1
             26 s cached: NOERROR 40 A 192.0.2.1
             30 s silent, unknown: SERVFAIL
             92 s silent, known: NOERROR 30 A 192.0.2.1
             97 s again: NOERROR 30 A 192.0.2.1
            101 s one too many: 1
            131 s it is back: NOERROR 60 A 192.0.2.1
            142 s itself: SERVFAIL
            142 s questions: 1 cached, 210 not"#]]
        .assert_eq(told.rsplit_once('\n').unwrap().0);
        assert_eq!(told, run(1, slow_scenarios()), "the same seed gives the same run");
    }

    #[test]
    fn a_cluster_is_followed_the_same_way_each_time() {
        let scene = || async {
            follow_a_cluster().await;
            String::new()
        };
        assert_eq!(run(2, scene()), run(2, scene()));
    }
}
