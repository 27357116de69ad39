//! A fake node agent that runs nothing. It listens on loopback, and its responses repeat the requests.

use ::http::{HeaderMap, HeaderName, HeaderValue};
use rt::net::{TcpListener, TcpStream};
use rt::task::AbortOnDrop;
use std::net::SocketAddr;
use streams::{Duplex, Forwarded, Session, StreamPurpose, Streams};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::oneshot;

/// A running agent. Dropping it stops it.
pub struct Agent {
    pub address: SocketAddr,
    _accept: AbortOnDrop<()>,
}

impl Agent {
    /// Starts an agent at an address of the kind that hollow pods have, so that it can also act as a pod.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.64.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let accept = async move {
            while let Ok((stream, _)) = listener.accept().await {
                rt::task::spawn("agent", serve(stream));
            }
        };
        Self { address, _accept: rt::task::spawn("agents", accept).abort_on_drop() }
    }
}

/// Request line and headers.
struct Head {
    method: String,
    path: String,
    query: String,
    headers: HeaderMap,
}

async fn read_head(stream: &mut TcpStream) -> Option<Head> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    let head = String::from_utf8(head).expect("text");
    let mut words = head.split(' ');
    let (method, target) = (words.next()?.to_owned(), words.next()?.to_owned());
    let headers = head.lines().filter_map(|line| line.split_once(": ")).map(|(name, value)| {
        (HeaderName::try_from(name).expect("a name"), HeaderValue::try_from(value).expect("a value"))
    });
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    Some(Head { method, path: path.to_owned(), query: query.to_owned(), headers: headers.collect() })
}

async fn serve(mut stream: TcpStream) {
    let Some(head) = read_head(&mut stream).await else { return };
    let parts: Vec<&str> = head.path.split('/').collect();
    match parts[..] {
        ["", "containerLogs", "a", pod, container] => log(stream, &head, pod, container).await,
        ["", kind @ ("exec" | "attach"), "a", _, _] => session(stream, &head, kind).await,
        ["", "portForward", "a", _] => ports(stream, &head).await,
        _ => page(stream, &head).await,
    }
}

/// Sends a log of one line. If the client follows it, the log stays open.
async fn log(mut stream: TcpStream, head: &Head, pod: &str, container: &str) {
    if container == "broken" {
        let why = "container \"broken\" in pod \"b\" is waiting to start: ContainerCreating";
        let answer = format!("HTTP/1.1 400 Bad Request\r\nContent-Length: {}\r\n\r\n{why}", why.len());
        stream.write_all(answer.as_bytes()).await.expect("it is read");
        return;
    }
    let line = format!("log of {pod} {container} {}\n", head.query);
    let first = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{line}\r\n", line.len());
    stream.write_all(first.as_bytes()).await.expect("it is read");
    if head.query.contains("follow") {
        // Wait until the client that follows the log is gone.
        let _ = stream.read_u8().await;
    } else {
        stream.write_all(b"0\r\n\r\n").await.expect("it is read");
    }
}

async fn upgrade(stream: &mut TcpStream, head: &Head, want: StreamPurpose) -> streams::Negotiated {
    let agreed = streams::negotiate(&head.headers, want).expect("a protocol");
    let mut answer = "HTTP/1.1 101 Switching Protocols\r\n".to_owned();
    for (name, value) in &agreed.headers {
        answer.push_str(&format!("{name}: {}\r\n", value.to_str().expect("text")));
    }
    stream.write_all((answer + "\r\n").as_bytes()).await.expect("it is read");
    agreed
}

/// Serves a command that prints its kind, echoes its input, and exits with 3.
async fn session(mut stream: TcpStream, head: &Head, kind: &str) {
    let agreed = upgrade(&mut stream, head, StreamPurpose::Session).await;
    let streams = Streams::from_query(&head.query).expect("streams");
    let ((stdin, mut input), (stdout, mut output)) = (duplex(1_000), duplex(1_000));
    let (ended, exit) = oneshot::channel();
    let session = Session {
        stdin: streams.stdin.then_some(Box::new(stdin)),
        stdout: Some(Box::new(stdout)),
        stderr: None,
        resize: None,
        exit: Box::pin(async { exit.await.unwrap_or_else(|_| Err("killed".to_owned())) }),
    };
    let hello = format!("{kind} {}\n", head.query);
    let run = async move {
        output.write_all(hello.as_bytes()).await.expect("it is read");
        if streams.stdin {
            let _ = tokio::io::copy(&mut input, &mut output).await;
        }
        drop(output);
        let _ = ended.send(Ok(3));
    };
    let serve = streams::serve_session(stream, &agreed, streams, session, rt::time::sleep);
    let _ = tokio::join!(run, serve);
}

/// Serves ports that send their number and then echo.
async fn ports(mut stream: TcpStream, head: &Head) {
    let agreed = upgrade(&mut stream, head, StreamPurpose::Ports).await;
    let connect = |port: u16| async move {
        let (near, far) = duplex(1_000);
        let echo = async move {
            let (mut reader, mut writer) = tokio::io::split(far);
            writer.write_all(format!("port {port}: ").as_bytes()).await.expect("it is read");
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
            let _ = writer.shutdown().await;
        };
        rt::task::spawn("echo", echo);
        Ok(Box::new(near) as Box<dyn Duplex>)
    };
    let _ = streams::serve_ports(stream, &agreed, &Forwarded::default(), connect, rt::time::sleep).await;
}

/// Serves a page that repeats the request, redirects to another page, or has a link to one.
async fn page(mut stream: TcpStream, head: &Head) {
    let length = head.headers.get("content-length").and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.expect("a body");
    let told = format!("{} {} {} {}", head.method, head.path, head.query, String::from_utf8_lossy(&body));
    let leads = if head.path == "/old" { "302 Found\r\nLocation: /new" } else { "200 OK" };
    let (kind, told) =
        if head.path == "/links" { ("text/html", "<a href='/new'>".to_owned()) } else { ("text/plain", told) };
    let answer =
        format!("HTTP/1.1 {leads}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nX-Own: 1\r\n\r\n{told}", told.len());
    stream.write_all(answer.as_bytes()).await.expect("it is read");
}
