//! The flags for the issuer of service account tokens, the same as kube-apiserver's.

use crate::cli::args::config_file::File;
use api::go::url::Url;
use apiserver::{IssuerConfig, OidcConfig};
use clap::Args;

#[derive(Debug, Default, Args)]
pub struct IssuerArgs {
    /// Issuer of service account tokens. If repeated, new tokens use the first, and all are accepted. Tokens of the
    /// default issuer are always accepted. [default: `https://kubernetes.default.svc.cluster.local`]
    #[arg(long, value_name = "URL")]
    pub service_account_issuer: Vec<String>,
    /// URL of the tokens' public keys in the discovery document. [default: this server's /openid/v1/jwks]
    #[arg(long, value_name = "URL")]
    pub service_account_jwks_uri: Option<String>,
    /// Audiences of tokens for the API, separated by commas. [default: the issuers]
    #[arg(long, value_name = "NAMES")]
    pub api_audiences: Option<String>,
}

impl IssuerArgs {
    /// Builds the issuer settings from the flags and the file.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn config(self, file: &mut File<'_>, oidc: Option<&OidcConfig>) -> Result<IssuerConfig, String> {
        let mut issuers = Vec::new();
        for setting in file.all(self.service_account_issuer, "service-account-issuer") {
            issuers.push(setting.read(|text| issuer(text, &issuers, oidc))?);
        }
        let jwks_uri = file.one(self.service_account_jwks_uri, "service-account-jwks-uri");
        let audiences = file.one(self.api_audiences, "api-audiences");
        let audiences = audiences.iter().flat_map(|setting| setting.value.split(',')).map(str::trim);
        Ok(IssuerConfig {
            issuers,
            jwks_uri: jwks_uri.map(|setting| setting.read(keys)).transpose()?,
            audiences: audiences.filter(|it| !it.is_empty()).map(str::to_owned).collect(),
        })
    }
}

fn issuer(text: &str, earlier: &[String], oidc: Option<&OidcConfig>) -> Result<String, String> {
    let why = if text.is_empty() || (text.contains(':') && Url::parse(text).is_err()) {
        "is not a URL, such as https://id.example.com/cluster"
    } else if earlier.iter().any(|it| it == text) {
        "is given twice"
    } else if oidc.is_some_and(|oidc| oidc.issuer_url == text) {
        "must differ from --oidc-issuer-url"
    } else if text == "kubernetes/serviceaccount" {
        "is reserved for tokens in Secrets; choose another"
    } else {
        return Ok(text.to_owned());
    };
    Err(format!("--service-account-issuer {text:?} {why}"))
}

fn keys(text: &str) -> Result<String, String> {
    let is_https = Url::parse(text).is_ok_and(|url| url.scheme == "https" && !url.host.is_empty());
    is_https.then(|| text.to_owned()).ok_or_else(|| format!("--service-account-jwks-uri {text:?} is not an https URL"))
}
