//! Reads the kubelet's `CredentialProviderConfig`.

use super::Plugin;
use crate::runtime::BoxFuture;
use linux::processes::Processes;
use rt::fs;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// Size limit of a file. A provider takes a dozen lines.
const MAX_FILE_BYTES: usize = 1 << 20;
/// API group of the requests to plugins.
const PROTOCOL: &str = "credentialprovider.kubelet.k8s.io";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    providers: Vec<Provider>,
}

/// The settings of a plugin. Its environment may hold secrets, so it has no `Debug`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Provider {
    pub(super) name: String,
    pub(super) api_version: String,
    pub(super) match_images: Vec<String>,
    pub(super) default_cache_duration: GoDuration,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<Variable>>,
    pub(super) token_attributes: Option<TokenAttributes>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: Option<String>,
}

/// The settings of a plugin that exchanges the tokens of pods for credentials.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct TokenAttributes {
    pub(super) service_account_token_audience: String,
    pub(super) cache_type: CacheType,
    pub(super) require_service_account: bool,
    pub(super) required_service_account_annotation_keys: Option<Vec<String>>,
    pub(super) optional_service_account_annotation_keys: Option<Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum CacheType {
    Token,
    ServiceAccount,
}

/// A duration in Go's format, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) struct GoDuration(i64);

impl GoDuration {
    /// Returns the duration, or zero for a negative one.
    pub(super) fn get(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }
}

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let wrong = || D::Error::custom(format!("{text:?} is not a duration such as 10m or 12h"));
        api::go::parse_duration(&text).map(Self).ok_or_else(wrong)
    }
}

/// Loads the plugins of a configuration file, or of a directory of such files. Their programs are in `bin_dir`.
///
/// # Errors
/// Returns the first error with its file, in one sentence.
pub fn load_plugins<'a>(
    path: &'a str,
    bin_dir: &'a str,
    processes: Arc<dyn Processes>,
) -> BoxFuture<'a, Result<Vec<Arc<Plugin>>, String>> {
    Box::pin(async move {
        let is_config = |it: &fs::Entry| [".json", ".yaml", ".yml"].iter().any(|ending| it.name.ends_with(ending));
        let files = match fs::read_dir(path).await {
            Ok(entries) => entries.into_iter().filter(is_config).map(|it| format!("{path}/{}", it.name)).collect(),
            Err(error) if error.kind() == ErrorKind::NotADirectory => vec![path.to_owned()],
            Err(error) => return Err(format!("{path}: {error}")),
        };
        let mut plugins: Vec<Arc<Plugin>> = Vec::new();
        for file in files {
            let bytes = fs::read(&file, MAX_FILE_BYTES).await.map_err(|error| format!("{file}: {error}"))?;
            for provider in parse(&bytes).map_err(|why| format!("{file}: {why}"))? {
                if plugins.iter().any(|plugin| plugin.name() == provider.name) {
                    return Err(format!("{file}: there is already a provider {:?}", provider.name));
                }
                let program = format!("{bin_dir}/{}", provider.name);
                let found = fs::metadata(&program).await.map_err(|error| format!("{file}: {program}: {error}"))?;
                if found.mode & 0o111 == 0 {
                    return Err(format!("{file}: {program} is not executable"));
                }
                plugins.push(Arc::new(Plugin::new(provider, program, processes.clone())));
            }
        }
        if plugins.is_empty() { Err(format!("{path} names no provider")) } else { Ok(plugins) }
    })
}

fn parse(bytes: &[u8]) -> Result<Vec<Provider>, String> {
    let (value, _) = api::yaml::parse(bytes, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let file: File = serde_json::from_value(value).map_err(|error| error.to_string())?;
    if file.kind != "CredentialProviderConfig" || !is_version_of("kubelet.config.k8s.io", &file.api_version) {
        return Err("expected a CredentialProviderConfig of kubelet.config.k8s.io/v1".to_owned());
    }
    for provider in &file.providers {
        provider.check().map_err(|why| format!("provider {:?}: {why}", provider.name))?;
    }
    Ok(file.providers)
}

fn is_version_of(group: &str, api_version: &str) -> bool {
    matches!(api_version.strip_prefix(group), Some("/v1" | "/v1beta1" | "/v1alpha1"))
}

impl Provider {
    fn check(&self) -> Result<(), String> {
        let require = |holds: bool, why: &str| if holds { Ok(()) } else { Err(why.to_owned()) };
        let is_file_name = !self.name.contains(['/', ' ']) && !matches!(self.name.as_str(), "" | "." | "..");
        require(is_file_name, "name must be a file name without spaces")?;
        require(is_version_of(PROTOCOL, &self.api_version), &format!("apiVersion must be {PROTOCOL}/v1"))?;
        let are_patterns = self.match_images.iter().all(|it| super::keyring::is_pattern(it));
        require(are_patterns && !self.match_images.is_empty(), "matchImages must list HOST[:PORT][/PATH]")?;
        require(self.default_cache_duration.0 >= 0, "defaultCacheDuration must not be negative")?;
        let Some(token) = &self.token_attributes else { return Ok(()) };
        require(self.api_version.ends_with("/v1"), &format!("tokenAttributes need {PROTOCOL}/v1"))?;
        require(!token.service_account_token_audience.is_empty(), "serviceAccountTokenAudience is empty")?;
        let required = token.required_service_account_annotation_keys.as_deref().unwrap_or_default();
        require(
            token.require_service_account || required.is_empty(),
            "required annotations need requireServiceAccount",
        )?;
        let mut optional = token.optional_service_account_annotation_keys.iter().flatten();
        require(!optional.any(|key| required.contains(key)), "an annotation cannot be both required and optional")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ECR: &str = "
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: ecr
  matchImages: ['*.dkr.ecr.*.amazonaws.com']
  defaultCacheDuration: 12h
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  args:
";

    #[test]
    fn errors_are_reported() {
        assert_eq!(parse(ECR.as_bytes()).unwrap()[0].default_cache_duration.get().as_secs(), 12 * 3600);
        for (right, wrong, why) in [
            ("name: ecr", "name: ../ecr", "must be a file name"),
            ("12h", "soon", "not a duration"),
            ("12h", "-1s", "must not be negative"),
            ("args", "arguments", "unknown field `arguments`"),
            ("'*.", "'https://*.", "matchImages"),
            (".com", ".com:*", "matchImages"),
            ("kubelet.k8s.io/v1", "kubelet.k8s.io/v2", "apiVersion must be"),
            ("kind: C", "kind: K", "expected a CredentialProviderConfig"),
            ("args:", "tokenAttributes: {}", "missing field"),
        ] {
            let error = parse(ECR.replace(right, wrong).as_bytes()).err().unwrap();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }
}
