//! An API server without sockets over a store in memory, and a short notation for its responses.

use ::http::{HeaderMap, Request};
use apiserver::{
    AllowAll, Body, ClusterAuthorizer, Config, Core, Credentials, MemoryStore, Store, TokenConfig, handle,
};
use bytes::Bytes;
use http_body_util::BodyExt;
use rt::tls::TokenKey;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A server, perhaps one of several over the same store.
#[derive(Clone)]
pub struct Api {
    pub core: Arc<Core>,
    pub store: Arc<dyn Store>,
    _tasks: Arc<Vec<rt::task::AbortOnDrop<()>>>,
}

/// A response.
#[derive(Debug)]
pub struct Answer {
    pub code: u16,
    pub headers: HeaderMap,
    pub body: Value,
    pub text: String,
}

/// The variable that names a real etcd to test on, as `host:port`.
const ETCD: &str = "SEAWORTHY_TEST_ETCD";

/// Runs a test in the simulator, or with real sockets if [`ETCD`] is set. `simetcd/real.sh` runs the modules that call
/// this, so their tests must not connect to anything else.
pub fn block_on<F: Future>(test: F) -> F::Output {
    if std::env::var_os(ETCD).is_some() { rt::task::block_on(test) } else { simulator::block_on(test) }
}

/// Returns a store in memory, or a new prefix of the real etcd.
async fn new_store() -> Arc<dyn Store> {
    let Ok(endpoint) = std::env::var(ETCD) else { return Arc::new(MemoryStore::new()) };
    let (dialer, prefix) = (Arc::new(etcd::Remote::default()), format!("/test-{}", store::roster::random_id()));
    let config = etcd::Config { dialer, endpoints: vec![endpoint], prefix, compaction_interval: None };
    let server = etcd::ServerConfig {
        address: store::roster::MemberAddress::new("test", "", ""),
        identity: etcd::Identity::default(),
        remember: Box::new(|_| Box::pin(async { Ok(()) })),
        authorities: vec![String::new()],
        may_found: true,
        format: store::Format::LATEST,
    };
    let (mirror, began) = (etcd::Mirror::start(config, server), rt::time::Instant::now());
    let store = mirror.store();
    rt::task::spawn("etcd", async move { mirror.stopped().await });
    while store.running().is_empty() {
        assert!(began.elapsed() < Duration::from_secs(30), "{:?}", store.unready());
        rt::time::sleep(Duration::from_millis(10)).await;
    }
    Arc::new(store)
}

impl Api {
    /// Creates a server over a new store that has the namespaces `default` and `a`.
    pub async fn new() -> Self {
        Self::with_namespaces(new_store().await).await
    }

    /// Like [`Self::new`], but never on etcd, whose revision also increases without a request.
    pub async fn in_memory() -> Self {
        Self::with_namespaces(Arc::new(MemoryStore::new())).await
    }

    async fn with_namespaces(store: Arc<dyn Store>) -> Self {
        let api = Self::over(store);
        for name in ["default", "a"] {
            let body = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
            assert_eq!(api.call("POST", "/api/v1/namespaces", &body).await.code, 201);
        }
        api
    }

    pub fn over(store: Arc<dyn Store>) -> Self {
        let key = TokenKey::generate().and_then(|pem| TokenKey::from_pem(&pem)).expect("a key");
        let config = Config {
            bookmark_interval: Duration::from_millis(50),
            bootstrap: false,
            tokens: TokenConfig { keys: rt::Live::new(vec![key]), ..TokenConfig::default() },
            ..Config::new("")
        };
        config.encryption.set(Some("first"), []);
        Self::start(Core::new(config, store, Arc::new(AllowAll), Arc::new(AllowAll)))
    }

    /// Creates another server of the same cluster, which sees it through `store`.
    pub fn beside(&self, store: Arc<dyn Store>) -> Self {
        Self::start(Core::new(self.core.config.clone(), store, Arc::new(AllowAll), Arc::new(AllowAll)))
    }

    /// Creates another server over the same store, which authenticates its clients and enforces their roles.
    pub async fn guarded(&self) -> Self {
        self.guarded_with(self.core.config.clone()).await
    }

    /// Like [`guarded`](Self::guarded), with another configuration.
    pub async fn guarded_with(&self, config: Config) -> Self {
        apiserver::reconcile_policy(&self.core).await.expect("the default roles");
        let credentials = Credentials::new().with_token("secret-of-ann", "ann", &["system:masters"]);
        let authorizer = ClusterAuthorizer::new(Arc::clone(&self.store));
        Self::start(Core::new(config, Arc::clone(&self.store), Arc::new(credentials), Arc::new(authorizer)))
    }

    /// Stops the background tasks, unless a clone has them too.
    pub fn without_tasks(self) -> Self {
        Self { _tasks: Arc::default(), ..self }
    }

    pub fn start(core: Core) -> Self {
        let core = Arc::new(core);
        let tasks = Arc::new(apiserver::background(&core));
        Self { store: Arc::clone(&core.store), core, _tasks: tasks }
    }

    pub async fn call(&self, method: &str, path: &str, body: &str) -> Answer {
        let patch = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        self.send(method, path, &[("content-type", patch)], body.as_bytes()).await
    }

    pub async fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        let response = self.open(method, path, headers, body).await;
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.expect("bodies do not fail").to_bytes();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let body = serde_json::from_slice(&bytes).unwrap_or_default();
        Answer { code: parts.status.as_u16(), headers: parts.headers, body, text }
    }

    pub async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> ::http::Response<Body> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Bytes::copy_from_slice(body)).expect("a request");
        handle(&self.core, &SocketAddr::from(([10, 0, 0, 1], 1_000)).into(), request).await
    }

    /// Creates an object, which must succeed, and returns it.
    pub async fn create(&self, path: &str, object: &Value) -> Value {
        let answer = self.call("POST", path, &object.to_string()).await;
        assert_eq!(answer.code, 201, "{}", answer.text);
        answer.body
    }

    /// Sends a server-side apply.
    pub async fn apply(&self, path: &str, configuration: &Value) -> Answer {
        let body = configuration.to_string();
        self.send("PATCH", path, &[("content-type", "application/apply-patch+yaml")], body.as_bytes()).await
    }

    /// Polls a path until the response matches, and returns that response.
    pub async fn until(&self, path: &str, is_wanted: impl Fn(&Answer) -> bool) -> Answer {
        let began = rt::time::Instant::now();
        loop {
            let answer = self.call("GET", path, "").await;
            if is_wanted(&answer) {
                return answer;
            }
            assert!(began.elapsed() < Duration::from_secs(60), "{path}: {}", answer.text);
            rt::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Creates a pod in namespace `a` that is bound, running and ready.
    pub async fn run_pod(&self, name: &str) {
        let pods = "/api/v1/namespaces/a/pods";
        assert_eq!(self.call("POST", pods, &pod(name)).await.code, 201);
        let bind = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "n1"}});
        assert_eq!(self.call("POST", &format!("{pods}/{name}/binding"), &bind.to_string()).await.code, 201);
        let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        assert_eq!(self.call("PATCH", &format!("{pods}/{name}/status"), &ready.to_string()).await.code, 200);
    }

    /// Evicts a pod of namespace `a`.
    pub async fn evict(&self, name: &str, options: Value) -> Answer {
        let body = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name, "namespace": "a"},
            "deleteOptions": options,
        });
        self.call("POST", &format!("/api/v1/namespaces/a/pods/{name}/eviction"), &body.to_string()).await
    }

    /// Opens a watch.
    pub async fn watch(&self, path: &str) -> Watch {
        self.watch_as(path, "").await
    }

    /// Opens a watch whose events have the form that `accept` names.
    pub async fn watch_as(&self, path: &str, accept: &str) -> Watch {
        self.watch_with(path, &[("accept", accept)]).await
    }

    /// Opens a watch with these headers.
    pub async fn watch_with(&self, path: &str, headers: &[(&str, &str)]) -> Watch {
        let response = self.open("GET", path, headers, b"").await;
        assert_eq!(response.status().as_u16(), 200, "{path}");
        Watch { body: response.into_body(), buffer: Vec::new() }
    }
}

/// An open watch.
pub struct Watch {
    body: Body,
    buffer: Vec<u8>,
}

impl Watch {
    /// Returns the next event, or `None` at the end of the watch.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).expect("a line is JSON"));
            }
            let frame = rt::time::timeout(Duration::from_secs(5), self.body.frame()).await.expect("a watch goes on")?;
            if let Ok(data) = frame.expect("bodies do not fail").into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    /// Returns the next `count` events in the form `ADDED x@5`, without bookmarks.
    pub async fn events(&mut self, count: usize) -> Vec<String> {
        let mut events = Vec::new();
        while events.len() < count {
            match self.next().await {
                Some(event) if event["type"] == "BOOKMARK" => {}
                Some(event) => events.push(show(&event)),
                None => break,
            }
        }
        events
    }
}

/// Formats an event in short form.
pub fn show(event: &Value) -> String {
    let kind = event["type"].as_str().unwrap_or_default();
    let meta = &event["object"]["metadata"];
    match kind {
        "ERROR" => format!("ERROR {}", event["object"]["message"].as_str().unwrap_or_default()),
        "BOOKMARK" => format!("BOOKMARK {}", meta["annotations"]),
        _ => format!("{kind} {}", meta["name"].as_str().unwrap_or_default()),
    }
}

/// Formats the status code and, for failures, the reason and the message.
pub fn brief(answer: &Answer) -> String {
    match answer.body["reason"].as_str().or((answer.code >= 400).then_some("")) {
        Some(reason) => format!("{} {reason}: {}", answer.code, answer.body["message"].as_str().unwrap_or_default()),
        None => answer.code.to_string(),
    }
}

/// Returns a valid pod.
pub fn pod(name: &str) -> String {
    format!(
        r#"{{"metadata":{{"name":"{name}","labels":{{"app":"web"}}}},"spec":{{"containers":[{{"name":"c","image":"i"}}]}}}}"#
    )
}
