//! Logins to private ECR registries with this machine's role.

use super::Aws;
use super::call::Call;
use super::transport::{Request, domain};
use crate::Error;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use rt::lock;
use rt::time::Instant;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

const ACTION: &str = "ecr:GetAuthorizationToken";

/// A token is valid for 12 hours. It is cached for half of that, as in the upstream credential provider.
const CACHE_TTL: Duration = Duration::from_secs(6 * 3600);

/// The login for each region, with the time at which it was fetched. It serves the registries of all accounts.
pub(super) type Logins = Mutex<BTreeMap<String, (RegistryLogin, Instant)>>;

/// The credentials for a registry. Secret.
#[derive(Clone)]
pub struct RegistryLogin {
    pub username: String,
    pub password: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Output {
    authorization_data: Vec<Authorization>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Authorization {
    authorization_token: String,
}

impl Aws {
    /// Returns the login for the registry at `host`, or `None` if that is not a private ECR registry.
    pub async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, Error> {
        let Some(region) = region_of(host) else { return Ok(None) };
        if let Some((login, _)) = lock(&self.0.logins).get(region).filter(|(_, since)| since.elapsed() < CACHE_TTL) {
            return Ok(Some(login.clone()));
        }
        let request = Request::new(self.endpoint("api.ecr", region), Method::POST, "/")
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken")
            .body("{}");
        let response =
            self.call(Call { action: ACTION, region: region.to_owned(), request, is_idempotent: true }).await?;
        let login = login(response.body()).ok_or_else(|| Error::no_response(ACTION, "the response has no token"))?;
        lock(&self.0.logins).insert(region.to_owned(), (login.clone(), Instant::now()));
        Ok(Some(login))
    }
}

/// Returns the region of an ECR host. The author of a pod chooses the host, and that host gets the token, so all of it
/// must match. Even under amazonaws.com, anyone can own a name whose "region" is `s3` or `s3-eu-west-1`.
fn region_of(host: &str) -> Option<&str> {
    let (account, rest) = host.split_once('.')?;
    let rest =
        ["dkr.ecr.", "dkr.ecr-fips.", "dkr-ecr.", "dkr-ecr-fips."].iter().find_map(|it| rest.strip_prefix(it))?;
    let (region, suffix) = rest.split_once('.')?;
    let (place, number) = region.rsplit_once('-')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
    let is_place = place.contains('-') && place.bytes().all(|c| c.is_ascii_lowercase() || c == b'-');
    let is_aws = [domain(region), "on.aws", "on.amazonwebservices.com.cn"].contains(&suffix);
    (account.len() == 12 && is_number(account) && is_place && is_number(number) && is_aws).then_some(region)
}

fn login(body: &[u8]) -> Option<RegistryLogin> {
    let output: Output = serde_json::from_slice(body).ok()?;
    let token = STANDARD.decode(&output.authorization_data.first()?.authorization_token).ok()?;
    let (username, password) = str::from_utf8(&token).ok()?.split_once(':')?;
    Some(RegistryLogin { username: username.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_of_ecr_get_a_login() {
        for (host, region) in [
            ("123456789012.dkr.ecr.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("123456789012.dkr.ecr-fips.us-gov-west-1.amazonaws.com", Some("us-gov-west-1")),
            ("123456789012.dkr.ecr.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("123456789012.dkr-ecr.us-east-2.on.aws", Some("us-east-2")),
            ("123456789012.dkr.ecr.eu-west-1.amazonaws.com.example", None),
            ("123456789012.dkr.ecr.eu-west-1.amazonaws.com:5000", None),
            ("123456789012.dkr.ecr.s3-eu-west-1.amazonaws.com", None),
            ("123456789012.dkr.ecr.s3.amazonaws.com", None),
            ("12345678901.dkr.ecr.eu-west-1.amazonaws.com", None),
            ("public.ecr.aws", None),
        ] {
            assert_eq!(region_of(host), region, "{host}");
        }
    }
}
