//! Runs a kubelet credential provider: a program that reads a request and prints credentials, both in JSON.

use super::config::{CacheType, GoDuration, Provider};
use super::keyring::{Keyring, covers};
use super::{Login, PROVIDER_TIMEOUT};
use crate::pod::token_request;
use crate::runtime::Credentials;
use api::ObjectExt;
use api::core::v1::{Pod, ServiceAccount};
use client::Client;
use linux::processes::{Processes, Program};
use rt::time::{Instant, timeout};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of cached responses, several for each pod of a full node.
const MAX_CACHED: usize = 1024;

/// A credential provider plugin, with its cached responses.
pub struct Plugin {
    config: Provider,
    program: Program,
    processes: Arc<dyn Processes>,
    /// Held while the program runs, so that pods that start together share one response.
    turn: tokio::sync::Mutex<()>,
    cache: Mutex<BTreeMap<(Option<Account>, String), Cached>>,
}

/// The parts of a service account that a response may depend on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Account {
    uid: String,
    annotations: BTreeMap<String, String>,
}

struct Cached {
    keyring: Keyring,
    since: Instant,
    lifetime: Duration,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    kind: &'a str,
    api_version: &'a str,
    image: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account_token: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account_annotations: Option<&'a BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    kind: String,
    api_version: String,
    cache_key_type: Scope,
    cache_duration: Option<GoDuration>,
    auth: Option<BTreeMap<String, Auth>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Auth {
    username: String,
    password: String,
}

/// The images that a response is cached for.
#[derive(Clone, Copy, Deserialize)]
enum Scope {
    Image,
    Registry,
    Global,
}

impl Scope {
    fn key(self, repository: &str) -> String {
        match self {
            Scope::Image => repository.to_owned(),
            Scope::Registry => repository.split('/').take(1).collect(),
            Scope::Global => String::new(),
        }
    }
}

impl Plugin {
    pub(super) fn new(config: Provider, path: String, processes: Arc<dyn Processes>) -> Self {
        let variables = config.env.iter().flatten();
        let program = Program {
            name: path,
            arguments: config.args.clone().unwrap_or_default(),
            environment: variables.map(|it| (it.name.clone(), it.value.clone().unwrap_or_default())).collect(),
            ..Program::default()
        };
        Self { config, program, processes, turn: tokio::sync::Mutex::default(), cache: Mutex::default() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.config.name
    }

    /// Returns the plugin's credentials for a pod's pull from a repository.
    ///
    /// # Errors
    /// The text may quote the program's standard error, so it is not for the pod's owner.
    pub(crate) async fn keyring(&self, client: &Client, pod: &Pod, repository: &str) -> Result<Keyring, String> {
        if !self.config.match_images.iter().any(|pattern| covers(pattern, repository)) {
            return Ok(Keyring::default());
        }
        let Some(attributes) = &self.config.token_attributes else {
            return self.fetch_credentials(repository, None, None).await;
        };
        let (name, request) = token_request(pod, &attributes.service_account_token_audience, None);
        let found = client.get::<ServiceAccount>(pod.namespace(), &name).await.map_err(|error| error.to_string())?;
        let required = attributes.required_service_account_annotation_keys.as_deref().unwrap_or_default();
        let optional = attributes.optional_service_account_annotation_keys.as_deref().unwrap_or_default();
        let mut annotations = found.annotations().clone();
        annotations.retain(|key, _| required.contains(key) || optional.contains(key));
        if !required.iter().all(|key| annotations.contains_key(key)) {
            return Ok(Keyring::default());
        }
        let issued = client.create_token(pod.namespace(), &name, &request).await.map_err(|error| error.to_string())?;
        let token = issued.status.and_then(|status| status.token).ok_or("the API server issued no token")?;
        self.fetch_credentials(repository, Some(Account { uid: found.uid().to_owned(), annotations }), Some(&token))
            .await
    }

    async fn fetch_credentials(
        &self,
        repository: &str,
        account: Option<Account>,
        token: Option<&str>,
    ) -> Result<Keyring, String> {
        if let Some(keyring) = self.cached(repository, account.as_ref()) {
            return Ok(keyring);
        }
        let _turn = timeout(PROVIDER_TIMEOUT, self.turn.lock()).await.map_err(|_| "earlier calls have not ended")?;
        if let Some(keyring) = self.cached(repository, account.as_ref()) {
            return Ok(keyring);
        }
        let request = Request {
            kind: "CredentialProviderRequest",
            api_version: &self.config.api_version,
            image: repository,
            service_account_token: token,
            service_account_annotations: account.as_ref().map(|it| &it.annotations).filter(|it| !it.is_empty()),
        };
        let response = self.run(&request).await?;
        // Each pull has a new token, so a response that depends on it is of no use to another.
        let is_shared = self.config.token_attributes.as_ref().is_none_or(|it| it.cache_type != CacheType::Token);
        let mut keyring = Keyring::default();
        for (registry, Auth { username, password }) in response.auth.unwrap_or_default() {
            if is_shared && token == Some(password.as_str()) {
                return Err("it returned the pod's token as the password, which needs cacheType: Token".to_owned());
            }
            let credentials = Credentials { username, password, ..Credentials::default() };
            let login = match &account {
                Some(account) => Login::of_service_account(credentials, &account.uid),
                None => Login::of_node(credentials),
            };
            keyring.add(&registry, login);
        }
        let mut cache = rt::lock(&self.cache);
        if is_shared && cache.len() < MAX_CACHED {
            let lifetime = response.cache_duration.unwrap_or(self.config.default_cache_duration).get();
            let cached = Cached { keyring: keyring.clone(), since: Instant::now(), lifetime };
            cache.insert((account, response.cache_key_type.key(repository)), cached);
        }
        Ok(keyring)
    }

    fn cached(&self, repository: &str, account: Option<&Account>) -> Option<Keyring> {
        let mut cache = rt::lock(&self.cache);
        cache.retain(|_, cached| cached.since.elapsed() < cached.lifetime);
        let keys =
            [Scope::Image, Scope::Registry, Scope::Global].map(|scope| (account.cloned(), scope.key(repository)));
        keys.iter().find_map(|key| cache.get(key)).map(|cached| cached.keyring.clone())
    }

    async fn run(&self, request: &Request<'_>) -> Result<Response, String> {
        let input = serde_json::to_string(request).map_err(|error| error.to_string())? + "\n";
        let (processes, program) = (self.processes.clone(), self.program.clone());
        // In its own task, the timeout also kills a program whose pod is deleted meanwhile.
        let run =
            async move { processes.run(&program, input.as_bytes(), PROVIDER_TIMEOUT).await?.success(&program.name) };
        let output = rt::task::spawn("kubelet-credentials", run).await.map_err(|error| error.to_string())?;
        let output = output.map_err(|error| error.to_string())?;
        // The parser's message could quote a password.
        let response = serde_json::from_slice::<Response>(&output).ok();
        let version = request.api_version;
        response
            .filter(|it| it.kind == "CredentialProviderResponse" && it.api_version == version)
            .ok_or_else(|| format!("its output is not a CredentialProviderResponse of {version} with a cacheKeyType"))
    }
}

impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Plugin").field(&self.name()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};
    use std::collections::BTreeSet;

    /// Returns how often a plugin with these fields in its response runs for four pulls. Its password is its PID.
    fn runs(fields: &str) -> Result<usize, String> {
        let response =
            r#"{"kind": "CredentialProviderResponse", "apiVersion": "v", "auth": {"*.io": {"password": "%s"}}"#;
        let config = json!({
            "name": "sh", "apiVersion": "v", "matchImages": [], "defaultCacheDuration": "1h",
            "args": ["-c", "printf \"$RESPONSE\" $$"],
            "env": [{"name": "RESPONSE", "value": format!("{response}, {fields}}}")}],
        });
        let plugin = Plugin::new(from_value(config).unwrap(), "sh".into(), linux::Linux::real().processes);
        rt::task::block_on(async {
            let mut passwords = BTreeSet::new();
            for repository in ["a.io/x", "a.io/x", "a.io/y", "b.io/x"] {
                let keyring = plugin.fetch_credentials(repository, None, None).await?;
                passwords.insert(keyring.logins(repository).remove(0).credentials.password);
            }
            Ok(passwords.len())
        })
    }

    #[test]
    fn responses_are_cached_by_their_cache_settings() {
        assert_eq!(runs(r#""cacheKeyType": "Global""#), Ok(1));
        assert_eq!(runs(r#""cacheKeyType": "Registry""#), Ok(2));
        assert_eq!(runs(r#""cacheKeyType": "Image""#), Ok(3));
        assert_eq!(runs(r#""cacheKeyType": "Global", "cacheDuration": "0s""#), Ok(4));
        assert!(!runs(r#""cacheKeyType": "hunter2""#).unwrap_err().contains("hunter2"));
    }
}
