//! Tests tokens of an external provider, which is a small server on loopback and its own HTTP proxy.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rt::net::{TcpListener, TcpStream};
use rt::task::AbortOnDrop;
use rt::time::{Timestamp, timeout};
use rt::tls::{CertificateRequest, ClientTls, Pair, ServerTls, TokenKey, Usage, Validity, authority, issue};
use seaworthy::{OidcConfig, ServerOptions, Up, UpConfig};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SELF_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// An identity provider. Dropping it stops it.
struct Provider {
    url: String,
    proxy: String,
    keys: Arc<Mutex<Vec<TokenKey>>>,
    authority: Pair,
    _serving: AbortOnDrop<()>,
}

fn new_key() -> TokenKey {
    TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap()
}

impl Provider {
    async fn start(key: TokenKey) -> Self {
        let now = Timestamp::now().unix_ns / 1_000_000_000 * 1_000_000_000;
        let at = |hours: i64| Timestamp { unix_ns: now + hours * 3_600_000_000_000 };
        let validity = Validity { from: at(-1), until: at(1) };
        let authority = authority("provider-ca", validity).unwrap();
        let wanted = CertificateRequest {
            common_name: "provider".to_owned(),
            organization: None,
            names: vec!["provider.test".to_owned()],
            usage: Usage::Server,
        };
        let tls = ServerTls::new(&issue(&authority, &wanted, validity).unwrap(), &authority.certificate).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = "https://provider.test/realm".to_owned();
        let proxy = format!("http://a:%40@{}", listener.local_addr().unwrap());
        let keys = Arc::new(Mutex::new(vec![key]));
        let (issuer, shown) = (url.clone(), Arc::clone(&keys));
        let serve = async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 4096];
                let read = stream.read(&mut request).await.unwrap();
                let connect = String::from_utf8_lossy(&request[..read]);
                assert!(
                    connect.starts_with("CONNECT provider.test:443 ") && connect.contains("Basic YTpA"),
                    "{connect}"
                );
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                let Ok(mut stream) = stream.secure(&tls).await else { continue };
                let read = stream.read(&mut request).await.unwrap_or_default();
                let request = String::from_utf8_lossy(&request[..read]).into_owned();
                assert!(request.contains("User-Agent: seaworthy/"));
                let body = match request.split(' ').nth(1).unwrap_or_default() {
                    "/realm/.well-known/openid-configuration" => {
                        json!({"issuer": issuer, "jwks_uri": format!("{issuer}/moved")})
                    }
                    "/realm/keys" => json!({"keys": rt::lock(&shown).iter().map(jwk).collect::<Vec<_>>()}),
                    _ => Value::Null,
                };
                let status = if body.is_null() { "302 Found\r\nLocation: keys" } else { "200 OK" };
                let body = body.to_string();
                let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
                let _ = stream.write_all(format!("{head}{body}").as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        };
        Self { url, proxy, keys, authority, _serving: rt::task::spawn("provider", serve).abort_on_drop() }
    }

    /// Returns the settings of a server that accepts the provider's tokens.
    fn config(&self) -> OidcConfig {
        OidcConfig {
            issuer_url: self.url.clone(),
            client_id: "kubernetes".to_owned(),
            username_claim: "sub".to_owned(),
            username_prefix: "id:".to_owned(),
            groups_claim: "groups".to_owned(),
            groups_prefix: String::new(),
            required_claims: BTreeMap::new(),
            signing_algs: vec!["ES256".to_owned()],
            proxy: Some(apiserver::HttpsProxy::parse(&self.proxy, "").unwrap()),
            tls: ClientTls::for_others(&self.authority.certificate).unwrap(),
        }
    }
}

fn jwk(key: &TokenKey) -> Value {
    let public = key.public().unwrap();
    let [x, y, kid] = [public.x, public.y, public.id].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
    json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": kid, "x": x, "y": y})
}

/// Signs a token that expires after `seconds`.
fn token(issuer: &str, key: &TokenKey, seconds: i64) -> String {
    let now = Timestamp::now().unix_ns / 1_000_000_000;
    let claims = json!({"iss": issuer, "aud": "kubernetes", "sub": "ann", "groups": ["dev"], "exp": now + seconds});
    let [header, claims] =
        [json!({"alg": "ES256", "kid": jwk(key)["kid"]}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signature = key.sign(format!("{header}.{claims}").as_bytes()).unwrap();
    format!("{header}.{claims}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Returns the user of a token as `NAME of GROUPS`, or the reason why the cluster rejects it.
async fn whoami(up: &Up, token: &str) -> String {
    let kubeconfig = std::fs::read_to_string(up.kubeconfig()).unwrap();
    let authority = kubeconfig.lines().find_map(|line| line.trim().strip_prefix("certificate-authority-data: "));
    let authority = String::from_utf8(STANDARD.decode(authority.unwrap()).unwrap()).unwrap();
    let address = up.address().to_string();
    let mut stream = TcpStream::connect_secured(&address, &ClientTls::new(&authority, None).unwrap()).await.unwrap();
    let request = format!(
        "POST {SELF_REVIEWS} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nAuthorization: Bearer \
         {token}\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let body: Value = serde_json::from_str(&answer[answer.find('{').unwrap()..=answer.rfind('}').unwrap()]).unwrap();
    let user = &body["status"]["userInfo"];
    match user["username"].as_str() {
        Some(name) => format!("{name} of {}", user["groups"]),
        None => body["reason"].as_str().unwrap_or_default().to_owned(),
    }
}

#[test]
fn oidc_tokens_stay_valid_across_key_rotation_and_provider_outages() {
    let temp = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let dir = temp.path().join("data");
    simulator::block_on(async {
        let (old, new, foreign) = (new_key(), new_key(), new_key());
        let provider = Provider::start(old.clone()).await;
        let config = UpConfig {
            listen: "127.0.0.1:0".to_owned(),
            pods: crate::pod_range(),
            options: ServerOptions { oidc: Some(provider.config()), ..ServerOptions::default() },
            ..UpConfig::new(dir.join("data").to_str().unwrap())
        };
        let up = Up::start(config).await.unwrap();
        let ann = r#"id:ann of ["dev","system:authenticated"]"#;
        let url = provider.url.clone();
        let first = async { while whoami(&up, &token(&url, &old, 600)).await != ann {} };
        timeout(Duration::from_secs(60), first).await.unwrap();

        assert_eq!(whoami(&up, &token(&url, &old, -600)).await, "Unauthorized");
        assert_eq!(whoami(&up, &token("https://elsewhere", &old, 600)).await, "Unauthorized");

        rt::lock(&provider.keys).push(new.clone());
        assert_eq!(whoami(&up, &token(&url, &new, 600)).await, ann);

        drop(provider);
        assert_eq!(whoami(&up, &token(&url, &foreign, 600)).await, "Unauthorized");
        assert_eq!(whoami(&up, &token(&url, &old, 600)).await, ann);
        up.shutdown().await;
    });
}
