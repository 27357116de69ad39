//! Parses kubeconfigs as kubectl does.

use crate::{ClientConfig, Token};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rt::tls::{ClientTls, Pair};
use serde_json::Value;

/// Maximum size of a kubeconfig. One with hundreds of clusters takes a tenth of this.
const MAX_BYTES: usize = 4 << 20;

/// Returns the client configuration for the current context. `read` reads a file that the kubeconfig names.
///
/// # Errors
/// Returns the reason if the kubeconfig is incomplete, or has credentials that only another program can produce.
pub fn parse(bytes: &[u8], read: &dyn Fn(&str) -> Result<String, String>) -> Result<ClientConfig, String> {
    let (config, _) = api::yaml::parse(bytes, MAX_BYTES).map_err(|error| error.to_string())?;
    let current = config["current-context"].as_str().unwrap_or_default();
    if current.is_empty() {
        return Err("it has no current-context; choose one with `kubectl config use-context`".to_owned());
    }
    let context = &named(&config, "contexts", current)?["context"];
    let cluster = &named(&config, "clusters", context["cluster"].as_str().unwrap_or_default())?["cluster"];
    let user = &named(&config, "users", context["user"].as_str().unwrap_or_default())?["user"];
    for other in ["exec", "auth-provider"] {
        if !user[other].is_null() {
            return Err(format!("its user's credentials come from {other}; use one with a token or a certificate"));
        }
    }
    let server = cluster["server"].as_str().unwrap_or_default();
    let Some(address) = server.strip_prefix("https://").map(|address| address.trim_end_matches('/')) else {
        return Err(format!("the server is {server:?}; only https:// is supported"));
    };
    if address.contains('/') {
        return Err(format!("the server {server} has a path; only addresses without one are supported"));
    }
    let port = if address.rsplit(']').next().unwrap_or_default().contains(':') { "" } else { ":443" };

    let pair = match (file(user, "client-certificate", read)?, file(user, "client-key", read)?) {
        (Some(certificate), Some(key)) => Some(Pair { certificate, key }),
        _ => None,
    };
    let tls = match file(cluster, "certificate-authority", read)? {
        Some(authority) => ClientTls::new(&authority, pair.as_ref()).map_err(|error| error.to_string())?,
        None => return Err("the cluster has no certificate-authority-data".to_owned()),
    };
    let token = user["token"].as_str().map(|token| Token(token.to_owned()));
    Ok(ClientConfig { tls, token, ..ClientConfig::new(vec![format!("{address}{port}")], "kubectl") })
}

/// Returns the entry `name` of one of the lists.
fn named<'a>(config: &'a Value, list: &str, name: &str) -> Result<&'a Value, String> {
    let entries = config[list].as_array().map(Vec::as_slice).unwrap_or_default();
    entries.iter().find(|entry| entry["name"] == name).ok_or_else(|| format!("{list} has no {name:?}"))
}

/// Returns the contents of the file that `field` names, or the Base64 data in the field with the suffix `-data`.
fn file(owner: &Value, field: &str, read: &dyn Fn(&str) -> Result<String, String>) -> Result<Option<String>, String> {
    if let Some(data) = owner[format!("{field}-data")].as_str() {
        let decoded = STANDARD.decode(data).map_err(|error| format!("{field}-data: {error}"))?;
        return String::from_utf8(decoded).map(Some).map_err(|error| format!("{field}-data: {error}"));
    }
    let Some(path) = owner[field].as_str() else { return Ok(None) };
    read(path).map(Some).map_err(|error| format!("{field} {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(user: &str, server: &str) -> Result<String, String> {
        let authority = rt::tls::authority("test", validity()).expect("an authority").certificate;
        let data = STANDARD.encode(authority);
        let text = format!(
            "current-context: a\ncontexts: [{{name: a, context: {{cluster: c, user: u}}}}]\nclusters:\n- name: c\n  \
             cluster: {{server: '{server}', certificate-authority-data: {data}}}\nusers:\n- name: u\n  user: {user}\n"
        );
        parse(text.as_bytes(), &|path| Err(path.to_owned())).map(|config| {
            format!("{} {}", config.endpoints.join(","), config.token.map_or_else(String::new, |Token(token)| token))
        })
    }

    fn validity() -> rt::tls::Validity {
        let now = rt::time::Timestamp::now();
        rt::tls::Validity { from: now, until: now }
    }

    #[test]
    fn the_current_context_selects_server_and_user() {
        assert_eq!(check("{token: t}", "https://10.0.0.1:6443"), Ok("10.0.0.1:6443 t".to_owned()));
        assert_eq!(check("{token: t}", "https://cluster.example/"), Ok("cluster.example:443 t".to_owned()));
        assert_eq!(check("{token: t}", "https://[::1]:6443"), Ok("[::1]:6443 t".to_owned()));
    }

    #[test]
    fn errors_for_unusable_configs_suggest_a_fix() {
        let refused = check("{exec: {command: aws}}", "https://a").expect_err("it needs another program");
        assert!(refused.contains("use one with a token"), "{refused}");
        let refused = check("{token: t}", "http://a").expect_err("it is not secured");
        assert!(refused.contains("only https://"), "{refused}");
        let refused = parse(b"kind: Config", &|path| Err(path.to_owned())).expect_err("it has no context");
        assert!(refused.contains("use-context"), "{refused}");
    }
}
