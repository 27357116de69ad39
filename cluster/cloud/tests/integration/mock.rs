//! The metadata service and the endpoints of AWS on one loopback port.

use cloud::aws::{Config, Network};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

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
    pub fn start(mut respond: impl FnMut(&Request) -> Option<String> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let (requests, mut keys) = (mock.requests.clone(), 0);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(request) = read(&stream) else { continue };
                let response = respond(&request).unwrap_or_else(|| metadata(&request, &mut keys));
                requests.lock().unwrap().extend(Some(request).filter(|request| !request.is_for_metadata()));
                let _ = stream.write_all(response.as_bytes());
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

fn read(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let line = lines.next()?.strip_suffix(" HTTP/1.1")?.to_owned();
    let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()));
    let headers: BTreeMap<_, _> = lines.map_while(header).collect();
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    Some(Request { line, headers, body: std::io::read_to_string(reader.take(length)).ok()? })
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
