//! Configuration files: the settings of the command line in TOML, each with the name of its flag.
//!
//! ```text
//! name = "s1"                                  # --name s1
//! max-requests-inflight = 400                  # --max-requests-inflight 400
//! server = ["s1=a:2380,a:6443", "s2=..."]      # --server s1=a:2380,a:6443 --server s2=...
//! ```
//!
//! The command line takes precedence over the file. Errors name the file and the line.

use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt::{self, Display};
use toml::Spanned;
use toml::de::{DeTable, ValueDeserializer};

/// The contents of a server's configuration file.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ServerFile {
    pub name: Option<Spanned<String>>,
    pub data_dir: Option<Spanned<String>>,
    pub server: Option<Vec<Spanned<String>>>,
    pub address: Option<Spanned<String>>,
    pub join: Option<Vec<Spanned<String>>>,
    pub listen: Option<Spanned<String>>,
    pub listen_peer: Option<Spanned<String>>,
    pub tls_name: Option<Vec<Spanned<String>>>,
    pub pod_cidr: Option<Spanned<String>>,
    pub service_cidr: Option<Spanned<String>>,
    pub token_file: Option<Spanned<String>>,
    pub store_format: Option<Spanned<Scalar>>,
    pub quota_bytes: Option<Spanned<Scalar>>,
    pub max_requests_inflight: Option<Spanned<Scalar>>,
    pub enable_admission_plugins: Option<Spanned<String>>,
    pub encryption_key_file: Option<Spanned<String>>,
    pub disable: Option<Vec<Spanned<String>>>,
    pub service_account_issuer: Option<Vec<Spanned<String>>>,
    pub service_account_jwks_uri: Option<Spanned<String>>,
    pub api_audiences: Option<Spanned<String>>,
    pub scheduler_config: Option<Spanned<String>>,
    pub ingress_hostname: Option<Spanned<String>>,
    pub audit_policy_file: Option<Spanned<String>>,
    pub audit_log_path: Option<Spanned<String>>,
    pub audit_log_maxsize: Option<Spanned<Scalar>>,
    pub audit_log_maxbackup: Option<Spanned<Scalar>>,
    pub audit_log_maxage: Option<Spanned<Scalar>>,
    pub audit_log_compress: Option<Spanned<Scalar>>,
    pub audit_log_format: Option<Spanned<String>>,
    pub audit_log_mode: Option<Spanned<String>>,
    pub cloud: Option<Spanned<String>>,
    pub aws_cluster: Option<Spanned<String>>,
    pub aws_metadata_endpoint: Option<Spanned<String>>,
    pub aws_endpoint: Option<Spanned<String>>,
    pub aws_node_role: Option<Vec<Spanned<String>>>,
    pub aws_public_subnets: Option<Vec<Spanned<String>>>,
    pub aws_private_subnets: Option<Vec<Spanned<String>>>,
    pub aws_vpc: Option<Spanned<String>>,
    pub aws_balancer_security_group: Option<Spanned<String>>,
    pub aws_bucket: Option<Spanned<String>>,
    pub aws_api_address: Option<Spanned<String>>,
    pub aws_discovery_bucket: Option<Spanned<String>>,
    pub aws_tag: Option<Vec<Spanned<String>>>,
    pub aws_kms_key: Option<Spanned<String>>,
    pub etcd_endpoints: Option<Vec<Spanned<String>>>,
    pub etcd_cafile: Option<Spanned<String>>,
    pub etcd_certfile: Option<Spanned<String>>,
    pub etcd_keyfile: Option<Spanned<String>>,
    pub etcd_prefix: Option<Spanned<String>>,
    pub etcd_compaction_interval: Option<Spanned<Scalar>>,
    pub failover: Option<Spanned<Scalar>>,
    pub node_monitor_grace_period: Option<Spanned<Scalar>>,
    pub node_startup_grace_period: Option<Spanned<Scalar>>,
    pub node_monitor_period: Option<Spanned<Scalar>>,
    pub node_eviction_rate: Option<Spanned<Scalar>>,
    pub secondary_node_eviction_rate: Option<Spanned<Scalar>>,
    pub large_cluster_size_threshold: Option<Spanned<Scalar>>,
    pub unhealthy_zone_threshold: Option<Spanned<Scalar>>,
    pub default_not_ready_toleration_seconds: Option<Spanned<Scalar>>,
    pub default_unreachable_toleration_seconds: Option<Spanned<Scalar>>,
    pub leader_elect_lease_duration: Option<Spanned<Scalar>>,
    pub leader_elect_renew_deadline: Option<Spanned<Scalar>>,
    pub leader_elect_retry_period: Option<Spanned<Scalar>>,
    pub snapshot_dir: Option<Spanned<String>>,
    pub snapshot_interval: Option<Spanned<Scalar>>,
    pub snapshot_retention: Option<Spanned<Scalar>>,
    pub oidc_issuer_url: Option<Spanned<String>>,
    pub oidc_client_id: Option<Spanned<String>>,
    pub oidc_username_claim: Option<Spanned<String>>,
    pub oidc_username_prefix: Option<Spanned<String>>,
    pub oidc_groups_claim: Option<Spanned<String>>,
    pub oidc_groups_prefix: Option<Spanned<String>>,
    pub oidc_required_claim: Option<Vec<Spanned<String>>>,
    pub oidc_signing_algs: Option<Spanned<String>>,
    pub oidc_ca_file: Option<Spanned<String>>,
}

/// The OIDC settings in a server's configuration file.
#[derive(Debug, Default)]
pub struct OidcFile {
    pub issuer_url: Option<Spanned<String>>,
    pub client_id: Option<Spanned<String>>,
    pub username_claim: Option<Spanned<String>>,
    pub username_prefix: Option<Spanned<String>>,
    pub groups_claim: Option<Spanned<String>>,
    pub groups_prefix: Option<Spanned<String>>,
    pub required_claim: Option<Vec<Spanned<String>>>,
    pub signing_algs: Option<Spanned<String>>,
    pub ca_file: Option<Spanned<String>>,
}

impl ServerFile {
    /// Removes and returns the OIDC settings.
    pub fn take_oidc(&mut self) -> OidcFile {
        OidcFile {
            issuer_url: self.oidc_issuer_url.take(),
            client_id: self.oidc_client_id.take(),
            username_claim: self.oidc_username_claim.take(),
            username_prefix: self.oidc_username_prefix.take(),
            groups_claim: self.oidc_groups_claim.take(),
            groups_prefix: self.oidc_groups_prefix.take(),
            required_claim: self.oidc_required_claim.take(),
            signing_algs: self.oidc_signing_algs.take(),
            ca_file: self.oidc_ca_file.take(),
        }
    }
}

/// The contents of an agent's configuration file.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct AgentFile {
    pub node: Option<Spanned<String>>,
    pub data_dir: Option<Spanned<String>>,
    pub server: Option<Vec<Spanned<String>>>,
    pub ip: Option<Spanned<String>>,
    pub token_file: Option<Spanned<String>>,
    pub pod_cidr: Option<Spanned<String>>,
    pub service_cidr: Option<Spanned<String>>,
    pub cloud: Option<Spanned<String>>,
    pub aws_cluster: Option<Spanned<String>>,
    pub aws_metadata_endpoint: Option<Spanned<String>>,
    pub aws_endpoint: Option<Spanned<String>>,
    pub aws_authority: Option<Spanned<String>>,
    pub runtime: Option<Spanned<String>>,
    pub registry_mirror: Option<Vec<Spanned<String>>>,
    pub registry_ca: Option<Vec<Spanned<String>>>,
    pub image_archive: Option<Vec<Spanned<String>>>,
    pub containerd_config: Option<Vec<Spanned<String>>>,
    pub image_credential_provider_config: Option<Spanned<String>>,
    pub image_credential_provider_bin_dir: Option<Spanned<String>>,
    pub root_dir: Option<Spanned<String>>,
    pub pod_network: Option<Spanned<String>>,
    pub service_proxy: Option<Spanned<String>>,
    pub unreachable_nodes: Option<Spanned<String>>,
    pub ingress_trusted_proxy: Option<Vec<Spanned<String>>>,
    pub ingress_proxy_protocol: Option<Vec<Spanned<String>>>,
    pub ingress_access_log: Option<Spanned<String>>,
    pub stub_zone: Option<Vec<Spanned<String>>>,
    pub node_setting: Option<Vec<Spanned<String>>>,
    pub node_taint: Option<Vec<Spanned<String>>>,
    pub node_external_ip: Option<Vec<Spanned<String>>>,
    pub provider_id: Option<Spanned<String>>,
    pub cloud_provider: Option<Spanned<String>>,
    pub node_label: Option<Vec<Spanned<String>>>,
}

/// A number or a boolean, with or without quotes. It is kept as text, so that one parser serves the file and the flag.
#[derive(Clone, Debug)]
pub struct Scalar(String);

impl From<Scalar> for String {
    fn from(scalar: Scalar) -> Self {
        scalar.0
    }
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ScalarVisitor).map(Self)
    }
}

struct ScalarVisitor;

impl Visitor<'_> for ScalarVisitor {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, a boolean or a string")
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<String, E> {
        Ok(value.to_owned())
    }
}

/// The path and the text of a configuration file.
#[derive(Debug, Default)]
pub struct Source {
    pub path: String,
    pub text: String,
}

impl Source {
    /// Parses the settings.
    ///
    /// # Errors
    /// Returns the parse error, with the file and the line.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, String> {
        // `toml::from_str` would compile the parser of a large struct four times: also for arrays, dates and spans.
        let mut key_at = 0;
        let settings = DeTable::parse(&self.text).and_then(|table| {
            let entries = table.into_inner().into_iter().map(|(key, value)| {
                key_at = key.span().start;
                (key.into_inner(), ValueDeserializer::from(value))
            });
            T::deserialize(MapAccessDeserializer::new(MapDeserializer::new(entries)))
        });
        settings.map_err(|error| {
            // The parser's messages can have several lines, with the expected names at the end.
            let what = error.message().replace('\n', " ");
            self.at(error.span().map_or(key_at, |span| span.start), &what)
        })
    }

    /// Formats a message about the setting at a byte offset in the file.
    fn at(&self, byte: usize, what: &dyn Display) -> String {
        let line = self.text.get(..byte).unwrap_or_default().matches('\n').count() + 1;
        format!("{}, line {line}: {what}", self.path)
    }
}

/// A setting from the command line, or from a file.
#[derive(Clone, Debug)]
pub struct Setting<'a> {
    pub value: String,
    /// The file and byte offset of the setting; `None` for the command line.
    from: Option<(&'a Source, usize)>,
}

impl Setting<'static> {
    /// Wraps a value from the command line.
    pub fn flag(value: String) -> Self {
        Self { value, from: None }
    }
}

impl<'a> Setting<'a> {
    /// Returns the flag, or else the setting in the file.
    pub fn of<T: Into<String>>(flag: Option<String>, file: Option<Spanned<T>>, source: &'a Source) -> Option<Self> {
        let of_file = |spanned: Spanned<T>| {
            let at = spanned.span().start;
            Self { value: spanned.into_inner().into(), from: Some((source, at)) }
        };
        flag.map(|value| Self { value, from: None }).or(file.map(of_file))
    }

    /// Returns the flags, or else the settings in the file.
    pub fn all(flags: Vec<String>, file: Option<Vec<Spanned<String>>>, source: &'a Source) -> Vec<Self> {
        if flags.is_empty() {
            let listed = file.into_iter().flatten();
            return listed.filter_map(|spanned| Self::of(None, Some(spanned), source)).collect();
        }
        flags.into_iter().map(|value| Self { value, from: None }).collect()
    }

    /// Parses the value with `read`.
    ///
    /// # Errors
    /// Returns the error of `read`, with the line if the setting is from a file.
    pub fn read<T, E: Display>(&self, read: impl FnOnce(&str) -> Result<T, E>) -> Result<T, String> {
        read(&self.value).map_err(|error| match self.from {
            Some((source, at)) => source.at(at, &error),
            None => error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Source {
        Source { path: "s1.toml".to_owned(), text: text.to_owned() }
    }

    fn parse_error(text: &str) -> String {
        source(text).parse::<ServerFile>().expect_err("it is wrong")
    }

    #[test]
    fn parse_errors_include_the_line_number() {
        assert!(
            parse_error("name = \"a\"\n\nnam = \"b\"\n")
                .starts_with("s1.toml, line 3: unknown field `nam`, expected one of")
        );
        assert!(parse_error("name = 7\n").starts_with("s1.toml, line 1: invalid type: integer `7`, expected a string"));
        assert!(
            parse_error("name = \"a\"\nserver = [").starts_with("s1.toml, line 2: "),
            "{}",
            parse_error("name = \"a\"\nserver = [")
        );
    }

    #[test]
    fn an_invalid_value_from_the_file_is_reported_with_its_line() {
        let source = source("name = \"s1\"\nserver = [\n  \"good\",\n  \"bad\",\n]\n");
        let file: ServerFile = source.parse().unwrap();
        let servers = Setting::all(Vec::new(), file.server, &source);
        let read = |text: &str| if text == "bad" { Err("it is bad") } else { Ok(()) };
        assert_eq!(servers[0].read(read), Ok(()));
        assert_eq!(servers[1].read(read), Err("s1.toml, line 4: it is bad".to_owned()));
        let flags = Setting::all(vec!["bad".to_owned()], None, &source);
        assert_eq!(flags[0].read(read), Err("it is bad".to_owned()));
    }

    #[test]
    fn numbers_and_booleans_need_no_quotes() {
        for (written, read) in
            [("400", "400"), ("'400'", "400"), ("30_000", "30000"), ("8e3", "8000"), ("true", "true")]
        {
            let source = source(&format!("quota-bytes = {written}"));
            let file: ServerFile = source.parse().unwrap();
            assert_eq!(Setting::of(None, file.quota_bytes, &source).unwrap().value, read);
        }
        assert!(parse_error("quota-bytes = [1]").ends_with("expected a number, a boolean or a string"));
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let source = source("name = \"file\"\n");
        let file: ServerFile = source.parse().unwrap();
        assert_eq!(Setting::of(Some("flag".to_owned()), file.name.clone(), &source).unwrap().value, "flag");
        assert_eq!(Setting::of(None, file.name, &source).unwrap().value, "file");
    }
}
