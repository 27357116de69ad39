//! The metadata service and the endpoints of AWS on one loopback port.

use cloud::aws::{Config, Network};
use rt::net::{TcpListener, TcpStream};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const IDENTITY: &str = r#"{"instanceId": "i-1", "accountId": "123456789012", "region": "eu-west-1",
    "availabilityZone": "eu-west-1a", "instanceType": "m7g.large", "privateIp": "127.0.0.1", "kernelId": null}"#;

#[derive(Clone)]
pub struct Request {
    /// The method and the target, such as `GET /bucket/key`.
    pub line: String,
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl Request {
    pub fn is_for_metadata(&self) -> bool {
        self.line.contains(" /latest/")
    }
}

pub struct Mock {
    url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Mock {
    /// Serves the raw responses of `respond`. An empty one simulates a lost response, and `None` selects the metadata
    /// of `i-1`.
    pub async fn start(mut respond: impl FnMut(&Request) -> Option<String> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let (requests, mut keys) = (mock.requests.clone(), 0);
        rt::task::spawn("aws", async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let Some(request) = read(&mut stream).await else { continue };
                let response = respond(&request).unwrap_or_else(|| metadata(&request, &mut keys));
                requests.lock().unwrap().extend(Some(request).filter(|request| !request.is_for_metadata()));
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        mock
    }

    pub fn config(&self) -> Config {
        let network = Network {
            vpc: Some("vpc-1".into()),
            public_subnets: vec!["subnet-1".into(), "subnet-2".into()],
            private_subnets: vec!["subnet-3".into()],
            balancer_security_group: Some("sg-0".into()),
        };
        let endpoint = || self.url.parse().unwrap();
        Config {
            cluster: "shop".into(),
            metadata_endpoint: endpoint(),
            endpoint: Some(endpoint()),
            network,
            tags: [("team".into(), "a b=ü".into())].into(),
            kms_key: Some("default".into()),
        }
    }

    /// Returns the requests so far, without those for metadata.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

pub fn reply(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} \r\nETag: \"tag\"\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

async fn read(stream: &mut TcpStream) -> Option<Request> {
    let mut lines = BufReader::new(stream).lines();
    let line = lines.next_line().await.ok()??.strip_suffix(" HTTP/1.1")?.to_owned();
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
        headers.insert(name.to_owned(), value.to_owned());
    }
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = String::new();
    lines.into_inner().take(length).read_to_string(&mut body).await.ok()?;
    Some(Request { line, headers, body })
}

/// Responds as IMDSv2 does. Each request for credentials gets the next key.
fn metadata(request: &Request, keys: &mut u32) -> String {
    let header = |name: &str| request.headers.get(name).map(String::as_str);
    match &*request.line {
        "PUT /latest/api/token" if header("x-aws-ec2-metadata-token-ttl-seconds").is_some() => reply(200, "session"),
        _ if header("x-aws-ec2-metadata-token") != Some("session") => reply(401, ""),
        "GET /latest/dynamic/instance-identity/document" => reply(200, IDENTITY),
        "GET /latest/meta-data/public-ipv4" => reply(200, "192.0.2.1"),
        "GET /latest/meta-data/local-hostname" => reply(200, "i-1.internal other.example"),
        "GET /latest/meta-data/iam/security-credentials/" => reply(200, "node"),
        "GET /latest/meta-data/iam/security-credentials/node" => {
            *keys += 1;
            reply(200, &format!(r#"{{"AccessKeyId": "KEY{keys}", "SecretAccessKey": "hush", "Token": "hush+/="}}"#))
        }
        _ => reply(404, ""),
    }
}
