//! A server and an agent on AWS. Both run in this process with explicit settings, so only the mock can be reached.

#[path = "../../../cloud/tests/integration/mock.rs"]
mod mock;

use crate::processes::{Place, client, ready};
use client::{Client, ClientConfig, JSON, Method, Token};
use cloud::aws::Aws;
use mock::{Mock, reply};
use rt::time::{sleep, timeout};
use rt::tls::ClientTls;
use seaworthy::agent::aws::NodeSettings;
use seaworthy::server::aws::ServerSettings;
use seaworthy::{AgentProcess, AgentProcessConfig, ServerProcess, ServerProcessConfig};
use serde_json::{Value, json};
use std::time::Duration;

const CALLER: &str = "<GetCallerIdentityResult><Arn>arn:aws:sts::123456789012:assumed-role/node/i-1</Arn>
    </GetCallerIdentityResult>";

const INSTANCE: &str = "<reservationSet><item><instancesSet><item><instanceId>i-1</instanceId>
    <instanceState><name>running</name></instanceState><instanceType>m7g.large</instanceType>
    <placement><availabilityZone>eu-west-1a</availabilityZone></placement><launchTime>2026-01-02T03:04:05Z</launchTime>
    <privateIpAddress>127.0.0.1</privateIpAddress>
    <tagSet><item><key>seaworthy.dev/cluster</key><value>shop</value></item></tagSet>
    </item></instancesSet></item></reservationSet>";

/// Starts an account whose only instance is missing from the first lookup, and returns a server in it.
async fn account(place: &Place) -> (Mock, ServerProcessConfig) {
    let (authority, mut lookups) = (place.path("s1/authority.pem"), 0);
    let mock = Mock::start(move |request| {
        if request.line == "GET /data/ca.crt" {
            return Some(reply(200, &std::fs::read_to_string(&authority).unwrap()));
        }
        if request.headers.contains_key("x-amz-target") {
            return Some(reply(400, r#"{"__type": "AccessDeniedException"}"#));
        }
        lookups += usize::from(request.body.contains("instance-id"));
        let action = request.body.split(['=', '&']).nth(1).unwrap_or_default();
        let output = match action {
            "GetCallerIdentity" => CALLER,
            "DescribeInstances" if lookups > 1 => INSTANCE,
            _ => "",
        };
        (!request.is_for_metadata()).then(|| reply(200, &format!("<{action}Response>{output}</{action}Response>")))
    })
    .await;
    let (mut server, settings) = (place.server(), ServerSettings::new(mock.config()));
    let (node_roles, discovery_bucket) = (vec!["node".to_owned()], Some("keys".to_owned()));
    server.options.aws = Some(ServerSettings { node_roles, discovery_bucket, ..settings });
    server.options.issuer.issuers = vec!["https://keys.example".to_owned()];
    (mock, server)
}

async fn send(client: &Client, method: Method, path: &str, body: Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    serde_json::from_slice(&client.request(method, path, JSON, body.into()).await.unwrap().body).unwrap()
}

async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let poll = async {
        loop {
            match attempt().await {
                Some(value) => return value,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    timeout(Duration::from_secs(60), poll).await.unwrap()
}

#[test]
fn an_instance_joins_by_its_role_and_only_as_itself() {
    let place = Place::new("aws-join");
    simulator::block_on(async {
        let (mock, config) = account(&place).await;

        let server = ServerProcess::start(config.clone()).await.unwrap();
        let aws = Some(NodeSettings { client: mock.config(), authority: Some("s3://data/ca.crt".to_owned()) });
        let named = AgentProcessConfig { aws, ..place.agent(&config, None) };
        assert!(AgentProcess::start(named.clone()).await.unwrap_err().to_string().contains("remove --node"));
        let agent = AgentProcess::start(AgentProcessConfig { node: String::new(), ..named }).await.unwrap();
        let admin = client(&place, &config, "ann", "system:masters").await;
        ready(&admin).await;
        let node = send(&admin, Method::GET, "/api/v1/nodes/i-1", Value::Null).await;
        assert_eq!(node["spec"]["providerID"], "aws:///eu-west-1a/i-1");
        assert_eq!(node["metadata"]["labels"]["topology.kubernetes.io/zone"], "eu-west-1a");
        assert_eq!(node["metadata"]["labels"]["node.kubernetes.io/instance-type"], "m7g.large");
        let addresses = node["status"]["addresses"].as_array().unwrap();
        for (kind, address) in
            [("InternalIP", "127.0.0.1"), ("ExternalIP", "192.0.2.1"), ("InternalDNS", "i-1.internal")]
        {
            assert!(addresses.contains(&json!({"type": kind, "address": address})), "{addresses:?}");
        }
        a_refused_login_to_ecr_is_an_event(&admin).await;

        let token = Some(Token(Aws::connect(mock.config()).await.unwrap().prove().await.unwrap()));
        let (tls, servers) =
            (ClientTls::pinned(&place.token("agent").hash).unwrap(), vec![config.servers[0].api.clone()]);
        let instance = Client::new(ClientConfig { tls, token, ..ClientConfig::new(servers, "test") });
        let join = async |path| send(&instance, Method::POST, path, json!({"name": "i-2", "ip": "127.0.0.1"})).await;
        assert_eq!(join("/seaworthy/join/server").await["code"], 401);
        let refusal =
            eventually(async || Some(join("/seaworthy/join/agent").await).filter(|it| it["code"] != 429)).await;
        assert_eq!(refusal["message"], "this instance may only join as node i-1 at 127.0.0.1");
        agent.shutdown().await;
        server.shutdown().await;
    });
}

/// The node is hollow, so it never contacts the registry.
async fn a_refused_login_to_ecr_is_an_event(admin: &Client) {
    let spec = json!({"containers": [{"name": "a", "image": "123456789012.dkr.ecr.eu-west-1.amazonaws.com/app:1"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec});
    send(admin, Method::POST, "/api/v1/namespaces/default/pods", pod).await;
    let events = async || send(admin, Method::GET, "/api/v1/events", Value::Null).await.to_string();
    eventually(async || events().await.find("Allow ecr:GetAuthorizationToken")).await;
}

#[test]
fn a_pod_gets_the_role_of_its_account_and_the_keys_are_published() {
    let place = Place::new("aws-roles");
    simulator::block_on(async {
        let (mock, config) = account(&place).await;
        let published = async |key: &str| {
            let find = async || mock.requests().into_iter().find(|it| it.line == format!("PUT /keys/{key}"));
            serde_json::from_str::<Value>(&eventually(find).await.body).unwrap()
        };

        let server = ServerProcess::start(config.clone()).await.unwrap();
        let admin = client(&place, &config, "ann", "system:masters").await;
        let (document, keys) = (published(".well-known/openid-configuration").await, published("openid/v1/jwks").await);
        assert_eq!(document["jwks_uri"], "https://keys.example/openid/v1/jwks");
        assert_eq!(document["issuer"], "https://keys.example");
        assert_eq!(keys, send(&admin, Method::GET, "/openid/v1/jwks", Value::Null).await);

        let create = async |plural: &str, object: Value| {
            let path = format!("/api/v1/namespaces/default/{plural}");
            let post = async || Some(send(&admin, Method::POST, &path, object.clone()).await);
            eventually(async || post().await.filter(|it| it["code"] != 404)).await
        };
        let metadata = json!({"name": "app", "annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/app"}});
        create("serviceaccounts", json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})).await;
        let spec = json!({"serviceAccountName": "app", "containers": [{"name": "a", "image": "a"}]});
        let pod =
            create("pods", json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})).await;
        let env = [
            ("AWS_STS_REGIONAL_ENDPOINTS", "regional"),
            ("AWS_DEFAULT_REGION", "eu-west-1"),
            ("AWS_REGION", "eu-west-1"),
            ("AWS_ROLE_ARN", "arn:aws:iam::1:role/app"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/var/run/secrets/eks.amazonaws.com/serviceaccount/token"),
        ];
        let env = env.map(|(name, value)| json!({"name": name, "value": value}));
        assert_eq!(pod["spec"]["containers"][0]["env"], json!(env));
        assert_eq!(
            pod["spec"]["volumes"][1]["projected"]["sources"][0]["serviceAccountToken"],
            json!({"audience": "sts.amazonaws.com", "expirationSeconds": 86400, "path": "token"})
        );
        server.shutdown().await;
    });
}
