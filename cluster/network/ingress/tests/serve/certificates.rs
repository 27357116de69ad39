//! HTTPS: certificate selection by name, certificate updates, redirects and HTTP/2.

use crate::world::{LOOPBACK, Pod, TIMEOUT, Wire, World, create_ingress, create_service, put_secret};
use ingress::IngressConfig;
use mockapi::Api;
use rt::net::TcpStream;
use rt::time::{Instant, Timestamp, sleep};
use rt::tls::{CertificateRequest, ClientTls, Pair, Usage, Validity, authority, issue};
use serde_json::json;
use simulator::block_on;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

/// Returns an authority, and a certificate that it issued for `host`.
fn certificate(host: &str) -> (Pair, Pair) {
    let now = Timestamp::now().unix_ns;
    let at = |hours: i64| Timestamp { unix_ns: now + hours * 3_600_000_000_000 };
    let validity = Validity { from: at(-1), until: at(24) };
    let authority = authority("test-ca", validity).unwrap();
    let names = vec![host.to_owned()];
    let wanted = CertificateRequest { common_name: String::new(), organization: None, names, usage: Usage::Server };
    let pair = issue(&authority, &wanted, validity).unwrap();
    (authority, pair)
}

/// Starts a controller that serves the host `localhost` with a certificate.
async fn world_of(pod: &Pod, pair: &Pair) -> World {
    let api = Api::start().await;
    create_service(&api, "web", &[pod]);
    put_secret(&api, "default", "tls", pair);
    create_ingress(&api, "localhost/>web", json!([{"hosts": ["localhost"], "secretName": "tls"}]), json!({}));
    World::with(api, IngressConfig::new(LOOPBACK, LOOPBACK)).await
}

async fn connect(https: SocketAddr, authority: &Pair) -> std::io::Result<Wire> {
    let tls = ClientTls::new(&authority.certificate, None).unwrap();
    TcpStream::connect_secured(&format!("localhost:{}", https.port()), &tls).await.map(Wire::new)
}

#[test]
fn a_certificate_changes_without_breaking_connections() {
    block_on(async {
        let pod = Pod::answering(|head, _| head.to_owned()).await;
        let ((first, pair), (second, next)) = (certificate("localhost"), certificate("localhost"));
        let world = world_of(&pod, &pair).await;
        let mut old = connect(world.https, &first).await.unwrap();
        let (status, head) = old.get("localhost", "/").await.unwrap();
        assert!(status == 200 && head.contains("x-forwarded-proto: https"), "{head}");
        assert!(connect(world.https, &second).await.is_err());
        put_secret(&world.api, "default", "tls", &next);
        let began = Instant::now();
        while connect(world.https, &second).await.is_err() {
            assert!(began.elapsed() < TIMEOUT);
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(old.get("localhost", "/").await.unwrap().0, 200);
    });
}

#[test]
fn a_host_without_a_certificate_gets_the_default_one() {
    block_on(async {
        let (authority, pair) = certificate("localhost");
        let world = World::start(&[]).await;
        assert!(connect(world.https, &authority).await.is_err());
        put_secret(&world.api, "kube-system", "ingress-default-certificate", &pair);
        sleep(Duration::from_secs(1)).await;
        connect(world.https, &authority).await.unwrap();
    });
}

#[test]
fn plain_requests_to_a_host_with_tls_are_redirected() {
    block_on(async {
        let pod = Pod::answering(|_, _| String::new()).await;
        let world = world_of(&pod, &certificate("localhost").1).await;
        let mut client = Wire::connect(world.http).await;
        client.send("GET /x?y=z HTTP/1.1\r\nhost: localhost:80\r\n\r\n").await;
        let (head, _) = client.message().await.unwrap();
        assert!(head.starts_with("HTTP/1.1 308 "), "{head}");
        assert!(head.contains(&format!("location: https://localhost:{}/x?y=z\r\n", world.https.port())), "{head}");
        assert_eq!(client.get("localhost", "/.well-known/acme-challenge/token").await.unwrap().0, 200);
    });
}

/// Returns curl's output. `PORT` is replaced by the HTTPS port.
async fn curl(world: &World, arguments: &str) -> String {
    needs::programs(&["curl"]);
    let arguments = arguments.replace("PORT", &world.https.port().to_string());
    let run = move || Command::new("curl").args(["-sk", "--max-time", "10"]).args(arguments.split(' ')).output();
    String::from_utf8(rt::task::unblock("curl", run).await.unwrap().stdout).unwrap()
}

#[test]
#[ignore = "needs curl"]
fn clients_may_speak_http2_and_see_a_self_signed_certificate_for_other_hosts() {
    rt::task::block_on(async {
        // Echoes the fields that HTTP/2 encodes differently.
        let pod = Pod::answering(|head, body| {
            let known = head.lines().filter(|line| line.starts_with("host") || line.starts_with("cookie"));
            format!("{}|{body}", known.collect::<Vec<_>>().join("|"))
        })
        .await;
        let world = world_of(&pod, &certificate("localhost").1).await;
        let port = world.https.port();
        let asked = curl(
            &world,
            "https://localhost:PORT/ --http2 -d body -H cookie:a=1 -H cookie:b=2 -w |%{http_version}|%{http_code}",
        )
        .await;
        assert_eq!(asked, format!("cookie: a=1; b=2|host: localhost:{port}|body|2|200"));
        let other = curl(&world, "https://other:PORT/ --resolve other:PORT:127.0.0.1 -v --http2 -w %{http_code}").await;
        assert_eq!(other, "no Ingress has a rule for this host and path\n404");
    });
}

#[test]
#[ignore = "needs curl"]
fn a_truncated_response_is_an_error_over_http2_too() {
    rt::task::block_on(async {
        let pod = Pod::start(async |mut wire: Wire| {
            wire.message().await;
            wire.send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nbegin\r\n").await;
        })
        .await;
        let world = world_of(&pod, &certificate("localhost").1).await;
        let output = curl(&world, "https://localhost:PORT/ --http2 -w |%{http_version}|%{exitcode}").await;
        // The stream is reset, before or after the client has received its start.
        assert!(output.contains("|2|") && !output.ends_with("|0"), "{output}");
    });
}
