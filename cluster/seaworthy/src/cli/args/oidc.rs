//! The flags for an OIDC identity provider, with the names and the defaults of `kube-apiserver`.

use crate::cli::args::config_file::File;
use apiserver::HttpsProxy;
use apiserver::OidcConfig;
use clap::Args;
use rt::tls::{ClientTls, ForeignKey};
use std::collections::BTreeMap;

/// An external identity provider.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "OpenID Connect")]
pub struct OidcArgs {
    /// URL of an OpenID Connect provider whose ID tokens authenticate users; it begins with https://.
    #[arg(long, value_name = "URL")]
    pub oidc_issuer_url: Option<String>,
    /// Client ID that tokens must be issued for; required with --oidc-issuer-url.
    #[arg(long, value_name = "ID")]
    pub oidc_client_id: Option<String>,
    /// Claim with the user's name. [default: sub]
    #[arg(long, value_name = "CLAIM")]
    pub oidc_username_claim: Option<String>,
    /// Prefix for user names, or `-` for none. [default: the provider's URL and #, or none if the claim is email]
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub oidc_username_prefix: Option<String>,
    /// Claim with the user's groups, as a string or a list.
    #[arg(long, value_name = "CLAIM")]
    pub oidc_groups_claim: Option<String>,
    /// Prefix for group names.
    #[arg(long, value_name = "TEXT")]
    pub oidc_groups_prefix: Option<String>,
    /// Claim that tokens must have, with its value; can be repeated.
    #[arg(long = "oidc-required-claim", value_name = "CLAIM=VALUE")]
    pub oidc_required_claims: Vec<String>,
    /// Accepted signature algorithms, separated by commas. [default: RS256]
    #[arg(long, value_name = "ALGORITHMS")]
    pub oidc_signing_algs: Option<String>,
    /// PEM file with the CA certificate of the provider. [default: the authorities that this machine trusts]
    #[arg(long, value_name = "FILE")]
    pub oidc_ca_file: Option<String>,
}

impl OidcArgs {
    /// Builds the OIDC configuration from the flags and the file, if a provider is set. `read` reads a file.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn config(
        self,
        file: &mut File<'_>,
        read: impl Fn(&str) -> Result<String, String>,
    ) -> Result<Option<OidcConfig>, String> {
        let issuer = file.one(self.oidc_issuer_url, "oidc-issuer-url");
        let client_id = file.one(self.oidc_client_id, "oidc-client-id").map(|it| it.value).filter(|id| !id.is_empty());
        let username_claim = file.one(self.oidc_username_claim, "oidc-username-claim").map(|it| it.value);
        let username_prefix = file.one(self.oidc_username_prefix, "oidc-username-prefix").map(|it| it.value);
        let groups_claim = file.one(self.oidc_groups_claim, "oidc-groups-claim").map(|it| it.value);
        let groups_prefix = file.one(self.oidc_groups_prefix, "oidc-groups-prefix").map(|it| it.value);
        let required = file.all(self.oidc_required_claims, "oidc-required-claim");
        let algorithms = file.one(self.oidc_signing_algs, "oidc-signing-algs");
        let authority = file.one(self.oidc_ca_file, "oidc-ca-file");
        let is_any = client_id.is_some()
            || [&username_claim, &username_prefix, &groups_claim, &groups_prefix].iter().any(|value| value.is_some())
            || !required.is_empty()
            || algorithms.is_some()
            || authority.is_some();
        let (issuer_url, client_id) = match (issuer, client_id) {
            (Some(issuer), Some(client_id)) => (issuer.read(https)?, client_id),
            (None, _) if !is_any => return Ok(None),
            _ => {
                return Err(
                    "--oidc-issuer-url and --oidc-client-id are needed for any other --oidc- setting".to_owned()
                );
            }
        };
        let required: Vec<(String, String)> = required.iter().map(|it| it.read(pair)).collect::<Result<_, _>>()?;
        let username_claim = username_claim.unwrap_or_else(|| "sub".to_owned());
        let username_prefix = match username_prefix.as_deref().unwrap_or_default() {
            "-" => String::new(),
            "" if username_claim != "email" => format!("{issuer_url}#"),
            prefix => prefix.to_owned(),
        };
        let authorities = match authority {
            Some(file) => file.read(&read)?,
            None => rt::tls::SYSTEM_AUTHORITIES.iter().find_map(|path| read(path).ok()).ok_or_else(|| {
                "this machine has no list of trusted authorities; name the provider's with --oidc-ca-file".to_owned()
            })?,
        };
        Ok(Some(OidcConfig {
            client_id,
            username_claim,
            username_prefix,
            groups_claim: groups_claim.unwrap_or_default(),
            groups_prefix: groups_prefix.unwrap_or_default(),
            required_claims: required.into_iter().collect::<BTreeMap<_, _>>(),
            signing_algs: algorithms
                .map_or(Ok(vec!["RS256".to_owned()]), |algorithms| algorithms.read(signing_algorithms))?,
            tls: ClientTls::for_others(&authorities).map_err(|error| format!("--oidc-ca-file: {error}"))?,
            proxy: proxy(),
            issuer_url,
        }))
    }
}

fn proxy() -> Option<HttpsProxy> {
    let variable = |names: [&str; 2]| names.into_iter().filter_map(rt::process::variable).find(|it| !it.is_empty());
    let exceptions = variable(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    let proxy = HttpsProxy::parse(&variable(["HTTPS_PROXY", "https_proxy"])?, &exceptions);
    if proxy.is_none() {
        tracing::warn!("HTTPS_PROXY is not of the form http://HOST:PORT; connecting to the OIDC provider directly");
    }
    proxy
}

fn https(text: &str) -> Result<String, String> {
    let host = text.strip_prefix("https://").unwrap_or_default();
    let is_url = !host.is_empty() && !host.starts_with('/') && !text.contains(['?', '#', ' ']);
    if is_url {
        Ok(text.to_owned())
    } else {
        Err(format!("{text} is not an https URL, such as https://id.example.com"))
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(claim, _)| !claim.is_empty());
    let (claim, value) = pair.ok_or_else(|| format!("required claim {text} is not of the form CLAIM=VALUE"))?;
    Ok((claim.to_owned(), value.to_owned()))
}

fn signing_algorithms(text: &str) -> Result<Vec<String>, String> {
    let names: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
    match names.iter().find(|name| !ForeignKey::ALGORITHMS.contains(&&***name)) {
        Some(other) => Err(format!("unknown signature algorithm {other}; use {}", ForeignKey::ALGORITHMS.join(", "))),
        None => Ok(names),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &[&str]) -> Result<Option<OidcConfig>, String> {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            oidc: OidcArgs,
        }
        let line = ["seaworthy"].iter().chain(flags);
        let Line { oidc } = clap::Parser::try_parse_from(line).map_err(|error: clap::Error| error.to_string())?;
        let at = |second: i64| rt::time::Timestamp { unix_ns: second * 1_000_000_000 };
        let validity = rt::tls::Validity { from: at(0), until: at(4_000_000_000) };
        let pair = rt::tls::authority("ca", validity).unwrap();
        oidc.config(&mut File::default(), |path| match path {
            "ca.pem" => Ok(pair.certificate.clone()),
            _ => Err(format!("{path}: there is none")),
        })
    }

    const REQUIRED_FLAGS: [&str; 3] = ["--oidc-issuer-url=https://id", "--oidc-client-id=k", "--oidc-ca-file=ca.pem"];

    #[test]
    fn the_defaults_are_those_of_kube_apiserver() {
        assert!(config(&[]).unwrap().is_none());
        let with = |more: &[&str]| config(&[&REQUIRED_FLAGS[..], more].concat()).unwrap().unwrap();
        let plain = with(&[]);
        assert_eq!((&*plain.username_claim, &*plain.username_prefix), ("sub", "https://id#"));
        assert_eq!(plain.signing_algs, ["RS256"]);
        assert_eq!(with(&["--oidc-username-claim=email"]).username_prefix, "");
        assert_eq!(with(&["--oidc-username-prefix", "-"]).username_prefix, "");
        assert_eq!(with(&["--oidc-required-claim=a=b=c"]).required_claims["a"], "b=c");
        assert_eq!(with(&["--oidc-signing-algs=ES256,RS512"]).signing_algs, ["ES256", "RS512"]);
    }

    #[test]
    fn invalid_flags_are_reported() {
        let error = |flags: &[&str]| config(flags).unwrap_err();
        assert!(error(&["--oidc-client-id=k"]).contains("are needed"));
        assert!(error(&["--oidc-issuer-url=http://id", "--oidc-client-id=k"]).contains("is not an https URL"));
        assert!(
            error(&[&REQUIRED_FLAGS[..], &["--oidc-signing-algs=none"]].concat())
                .starts_with("unknown signature algorithm none")
        );
        assert!(error(&[&REQUIRED_FLAGS[..], &["--oidc-required-claim=a"]].concat()).contains("CLAIM=VALUE"));
        assert!(error(&REQUIRED_FLAGS[..2]).contains("--oidc-ca-file"));
    }
}
