//! Robots: programs that authenticate with service account tokens. Each renews its token long before it expires, keeps
//! the old ones, and presents all of them to every server, including partitioned ones.

use crate::cluster::Setting;
use crate::cluster::user::pause_during_faults;
use crate::random::stream;
use client::{Client, ClientConfig, JSON, Method, Token};
use record::{Call, Callee, IssuedToken, TOKEN_SECONDS};
use rt::random::Random;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::time::Duration;

/// Namespaces of the pods whose tokens the robots use.
const NAMESPACES: [&str; 2] = ["default", "team-a"];

/// Time between two uses of a token by a client host.
const USE_INTERVAL_MS: std::ops::Range<u64> = 200..900;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Number of tokens that a robot keeps. It gets a new one every few seconds, so the oldest have long expired.
const MAX_TOKENS: usize = 12;

const SECOND_NS: u64 = 1_000_000_000;

/// A program on a client host, with its tokens from old to new.
struct Robot<'a> {
    setting: &'a Setting,
    host: u32,
    /// Client of a user who may request tokens for others.
    api: Client,
    random: Random,
    /// Number of the robot's own service account, which is never created again once it is deleted.
    account: u32,
    has_account: bool,
    tokens: VecDeque<(IssuedToken, String)>,
}

/// Uses tokens until the faults end.
pub(crate) async fn robot(setting: Setting, host: u32, api: Client) {
    let random = stream(setting.seed, "robot", host);
    let tokens = VecDeque::new();
    let mut robot = Robot { setting: &setting, host, api, random, account: 0, has_account: false, tokens };
    loop {
        let pause_ms = robot.random.range(USE_INTERVAL_MS);
        if !pause_during_faults(&setting, pause_ms).await {
            return;
        }
        let newest = robot.tokens.back().map_or(0, |(token, _)| token.received_ns);
        // Renews after half the lifetime of the shortest-lived tokens.
        if setting.recorder.now_ns() >= newest + u64::from(TOKEN_SECONDS) * SECOND_NS / 2 {
            robot.renew().await;
        }
        robot.present_token().await;
    }
}

impl Robot<'_> {
    async fn send(&self, method: Method, path: &str, body: &Value) -> Option<(u16, Value)> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.api.request(method, path, JSON, body.into_bytes().into()).await.ok()?;
        Some((answer.code, serde_json::from_slice(&answer.body).unwrap_or_default()))
    }

    /// Requests a token for the robot's own account, or for a pod.
    async fn renew(&mut self) {
        let namespace = NAMESPACES[self.random.below(NAMESPACES.len() as u64) as usize];
        let issued = if self.random.chance(500) { self.of_account().await } else { self.of_pod(namespace).await };
        self.tokens.extend(issued);
        if self.tokens.len() > MAX_TOKENS {
            self.tokens.pop_front();
        }
    }

    async fn of_account(&mut self) -> Option<(IssuedToken, String)> {
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        let name = format!("robot-{}-{}", self.host, self.account);
        if self.has_account && self.random.chance(200) {
            // The next account gets a new name, whether or not this deletion succeeds.
            self.send(Method::DELETE, &format!("{accounts}/{name}"), &Value::Null).await;
            (self.account, self.has_account) = (self.account + 1, false);
            return None;
        }
        if !self.has_account {
            let (code, _) = self.send(Method::POST, accounts, &json!({"metadata": {"name": name}})).await?;
            self.has_account = matches!(code, 201 | 409);
        }
        let account = format!("serviceaccounts/default/{name}");
        self.issue("default", &name, account, String::new(), &Value::Null).await
    }

    async fn of_pod(&mut self, namespace: &str) -> Option<(IssuedToken, String)> {
        let pods = format!("/api/v1/namespaces/{namespace}/pods?resourceVersion=0");
        let (_, list) = self.send(Method::GET, &pods, &Value::Null).await?;
        let pods = list["items"].as_array()?;
        let pod = &pods.get(self.random.below(pods.len().max(1) as u64) as usize)?;
        let (name, uid) = (pod["metadata"]["name"].as_str()?, pod["metadata"]["uid"].as_str()?);
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid});
        let account = pod["spec"]["serviceAccountName"].as_str()?;
        self.issue(namespace, account, format!("pods/{namespace}/{name}"), uid.to_owned(), &bound).await
    }

    async fn issue(
        &mut self,
        namespace: &str,
        account: &str,
        object: String,
        uid: String,
        bound: &Value,
    ) -> Option<(IssuedToken, String)> {
        // Some tokens are invalidated by the deletion of their object, the others by expiry.
        let seconds = TOKEN_SECONDS * if self.random.chance(500) { 1 } else { 10 };
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let asked_ns = self.setting.recorder.now_ns();
        let spec = json!({"expirationSeconds": seconds, "boundObjectRef": bound});
        let (code, answer) = self.send(Method::POST, &path, &json!({"spec": spec})).await?;
        let text = answer["status"]["token"].as_str().filter(|_| code == 201)?.to_owned();
        let received_ns = self.setting.recorder.now_ns();
        Some((IssuedToken { object, uid, asked_ns, received_ns, seconds }, text))
    }

    /// Presents one of the tokens to one of the servers.
    async fn present_token(&mut self) {
        let Some((token, text)) = self.tokens.get(self.random.below(self.tokens.len().max(1) as u64) as usize) else {
            return;
        };
        let servers = &self.setting.api.endpoints;
        let member = self.random.below(servers.len().max(1) as u64) as usize;
        let Some(server) = servers.get(member) else { return };
        let config = ClientConfig::new(vec![server.clone()], "robot");
        let robot = Client::new(ClientConfig { token: Some(Token(text.clone())), ..config }).with_limits(TIMEOUT, 1);
        let invoked_ns = self.setting.recorder.now_ns();
        let path = "/api/v1/namespaces/default/configmaps?limit=1&resourceVersion=0";
        let answer = match robot.request(Method::GET, path, JSON, Vec::new().into()).await {
            // 403 also means that authentication succeeded.
            Ok(answer) if matches!(answer.code, 200 | 403) => Ok(String::new()),
            Ok(answer) if answer.code == 401 => Err("unauthorized".to_owned()),
            // Any other outcome reveals nothing about the token.
            Ok(_) | Err(_) => return,
        };
        let to = Callee::Known { token: token.clone(), member: u32::try_from(member).unwrap_or_default() };
        let completed_ns = self.setting.recorder.now_ns();
        self.setting.recorder.called(Call { invoked_ns, completed_ns, client: self.host, to, answer });
    }
}
