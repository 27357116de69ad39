//! Requests to a server on loopback. The expected URLs are those of Go's `net/url`, called as Kubernetes calls it.

use super::*;
use api::IntOrString;
use api::core::v1::HTTPHeader;
use rt::net::TcpListener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

fn get(port: u16, path: &str, headers: &[(&str, &str)]) -> Result<Get, String> {
    let headers = headers.iter().map(|&(name, value)| HTTPHeader { name: name.into(), value: value.into() });
    let action = HTTPGetAction {
        path: Some(path.to_owned()),
        port: IntOrString::Int(port.into()),
        http_headers: Some(headers.collect()),
        ..HTTPGetAction::default()
    };
    Get::new(&action, &Container::default(), [127, 0, 0, 1].into(), "probe")
}

/// Probes a server that sends `responses`, one on each connection. Returns the outcome, and all that the server read.
fn probe(path: &str, headers: &[(&str, &str)], responses: &[&str]) -> (String, String) {
    simulator::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut read) = (listener.local_addr().unwrap(), Vec::new());
        let server = async {
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                while stream.read_buf(&mut read).await.unwrap() > 0 && !read.ends_with(b"\r\n\r\n") {}
                stream.write_all(response.as_bytes()).await.unwrap();
            }
            std::future::pending().await
        };
        let outcome = tokio::select! {
            biased;
            never = server => never,
            outcome = async { get(address.port(), path, headers)?.send(Duration::from_secs(30)).await } => outcome,
        };
        let outcome = outcome.map_or_else(|error| error, |(status, body)| format!("{status}, {} bytes", body.len()));
        [outcome, String::from_utf8(read).unwrap()].map(|text| text.replace(&address.to_string(), "POD")).into()
    })
}

#[test]
fn paths_are_escaped() {
    for (path, target) in [
        ("/health check", "/health%20check"),
        ("", "/"),
        ("ready", "/ready"),
        ("?a", "/?a"),
        ("/a%2Fb?x=%20&y#z", "/a%2Fb?x=%20&y"),
        ("/a%2Fb c!", "/a/b%20c%21"),
        ("/ä\"{}", "/%C3%A4%22%7B%7D"),
        ("/[a]!*", "/[a]!*"),
        ("/100%?x", "/100%25%3Fx"),
        ("/a\r\nX: 1", "/a%0D%0AX:%201"),
        ("/a/../b", "/a/../b"),
        ("http://127.0.0.1/y?z", "/y?z"),
    ] {
        assert_eq!(probe(path, &[], &[OK]).1.lines().next(), Some(&*format!("GET {target} HTTP/1.1")));
    }
    assert_eq!(get(80, "/a?b c", &[]).unwrap().url(), "http://127.0.0.1:80/a?b%20c", "unlike Go");
}

#[test]
fn informational_responses_are_skipped() {
    let response = format!("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n{OK}");
    assert_eq!(probe("/", &[], &[&response]).0, "200, 2 bytes");
}

#[test]
fn a_header_value_with_a_line_break_is_not_sent() {
    let (outcome, read) = probe("/", &[("X-A", "1\r\nX-B: 2")], &[OK]);
    assert_eq!((&*outcome, &*read), (r#"invalid header field value for "X-A""#, ""));
}

#[test]
fn headers_replace_the_defaults() {
    let sent = |headers| probe("/", headers, &[OK]).1.trim().replace("\r\n", "|");
    assert_eq!(sent(&[]), "GET / HTTP/1.1|Host: POD|User-Agent: probe|Accept: */*|Connection: close");
    let own = [("x", "1"), ("host", "a.b"), ("Accept", ""), ("User-Agent", ""), ("X", "2"), ("Content-Length", "9")];
    assert_eq!(sent(&own), "GET / HTTP/1.1|Host: a.b|X: 1|X: 2|Connection: close");
}

#[test]
fn only_the_status_counts_and_not_the_body() {
    let outcome = |response: &str| probe("/", &[], &[response]).0;
    assert_eq!(outcome(&format!("HTTP/1.0 500 No\r\n\r\n{}", "x".repeat(11_000))), "500, 10240 bytes");
    assert_eq!(outcome("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"), "200, 0 bytes");
    assert_eq!(outcome(&format!("HTTP/1.1 200\nA b : c\n{}\nok", "X: y\n".repeat(200))), "200, 2 bytes");
    assert_eq!(outcome(""), r#"Get "http://POD/": EOF"#);
    assert!(outcome("SSH-2.0\r\n").contains("malformed HTTP response"));
}

#[test]
fn the_tenth_redirect_fails() {
    let mut responses = ["HTTP/1.1 302 Found\r\nLocation: /next\r\n\r\n"; 10];
    assert_eq!(probe("/", &[], &responses).0, r#"Get "http://POD/": stopped after 10 redirects"#);
    responses[9] = OK;
    assert_eq!(probe("/", &[], &responses).0, "200, 2 bytes");
}

#[test]
fn redirects_are_followed_on_the_same_host_alone() {
    let to = |location| get(8080, "/a/b?c", &[]).unwrap().redirected(&Url::parse(location).unwrap());
    for (location, target) in [
        ("x", "/a/x"),
        ("../x", "/x"),
        ("./", "/a/"),
        ("..", "/"),
        ("?d", "/a/b?d"),
        ("#f", "/a/b?c"),
        ("/x y", "/x%20y"),
        ("/login?next=http://e/x", "/login?next=http://e/x"),
    ] {
        assert_eq!(to(location).unwrap().target, target);
    }
    assert_eq!(to("https://127.0.0.1/x").unwrap().url(), "https://127.0.0.1:443/x");
    assert_eq!(to("//127.0.0.1:81").unwrap().url(), "http://127.0.0.1:81/");
    assert_eq!(to("//127.0.0.1:81").unwrap().headers[HOST], "127.0.0.1:81");
    assert_eq!([to("http://example.com/x"), to("ftp://127.0.0.1/x")], [None, None]);
}

#[test]
fn credentials_are_not_repeated_without_tls() {
    let secure = Get { secure: true, ..get(443, "/", &[("Authorization", "secret")]).unwrap() };
    assert_eq!(secure.without_tls(), get(443, "/", &[]).ok());
}
