//! Finds what stops working when the old authority or the old key of service accounts is retired.

use super::follower::{Follower, now};
use super::shared;
use crate::pki::keyring::KeyKind;
use api::certificates::v1::CertificateSigningRequest;
use api::core::v1::{ConfigMap, Node, Pod, Secret};
use api::{Object, ObjectExt, Status};
use apiserver::machines::Machine;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use client::{Client, ListOptions};
use rt::time::{Instant, sleep};
use rt::tls::{self, TokenKey};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Number of objects in a page of a listing, as with kubectl.
const PAGE_SIZE: u32 = 500;

/// An agent renews a pod's token after 80% of its lifetime, and after a day at the latest.
const MAX_TOKEN_AGE_SECONDS: i64 = 24 * 3600;

/// Time for the agent to write a renewed token, and for the pod to read it.
const RELOAD_SECONDS: i64 = 180;

/// Time after the switch for which the list waits for nodes to renew their certificates: four of an agent's check-ins.
const NODE_GRACE_SECONDS: i64 = 12;

/// A group of credentials or objects that depend on an old key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Impact {
    /// The group and its remedy, as a sentence.
    pub description: String,
    /// The objects in the group; empty if the cluster cannot know them.
    pub names: Vec<String>,
}

/// Lists the groups that depend on the old key. `switched` is the time of the switch, in Unix seconds.
pub(super) async fn list(follower: &Follower, kind: KeyKind, switched: i64) -> Result<Vec<Impact>, Status> {
    let client =
        shared::client(&follower.shared.authority, &follower.credentials.api_server).map_err(Status::internal)?;
    let mut survey = Survey { client, found: Vec::new() };
    if kind == KeyKind::Authority {
        survey.authority(follower, switched).await?;
    } else {
        let new = TokenKey::from_pem(follower.shared.keyring().current(kind)).map_err(Status::internal)?;
        survey.service_account_key(&new, switched).await?;
    }
    Ok(survey.found)
}

struct Survey {
    client: Client,
    found: Vec<Impact>,
}

impl Survey {
    async fn authority(&mut self, follower: &Follower, switched: i64) -> Result<(), Status> {
        let authority = &follower.shared.authority;
        let (new, revision) = (authority.issuer().certificate, authority.revision());
        self.always("Kubeconfigs and client certificates from before the switch; copy or create them again");
        self.always(
            "Both join tokens, which are replaced, and prepared user data; copy server-token and agent-token again \
             afterwards",
        );
        let is_behind = |node: &Node| {
            !authority.is_local_node(node.name())
                && Machine::read(&follower.store.latest(), node.name()).is_none_or(|machine| machine.trust != revision)
        };
        // In a script, `retire` follows `switch` before running agents have checked in.
        let grace_seconds = (switched + NODE_GRACE_SECONDS - now()).min(NODE_GRACE_SECONDS);
        let deadline = Instant::now() + Duration::from_secs(grace_seconds.try_into().unwrap_or(0));
        while Instant::now() < deadline && !self.names("", is_behind).await?.is_empty() {
            sleep(Duration::from_secs(1)).await;
        }
        self.objects("Nodes that have not renewed their certificates; start or upgrade their agents", "", is_behind)
            .await?;
        let is_old = |request: &CertificateSigningRequest| {
            let issued = request.status.as_ref().and_then(|status| status.certificate.as_ref());
            issued.is_some_and(|pem| tls::names_issuer(&String::from_utf8_lossy(&pem.0), &authority.certificate()))
        };
        self.objects("CertificateSigningRequests that the old authority has signed; request them again", "", is_old)
            .await?;
        let cluster_info = "metadata.namespace=kube-public,metadata.name=cluster-info";
        self.objects("ConfigMaps for bootstrapping that lack the new authority; update them", cluster_info, |map| {
            !trusts(map, &new)
        })
        .await?;
        let is_older = |pod: &Pod| token_lifetime(pod, switched).is_some();
        self.objects(
            "Pods from before the switch, if they use the API and read ca.crt only once; restart them",
            "",
            is_older,
        )
        .await
    }

    async fn service_account_key(&mut self, new: &TokenKey, switched: i64) -> Result<(), Status> {
        self.always("Tokens from before the switch, such as those of `kubectl create token`; create them again");
        let is_old = |secret: &Secret| {
            let token = secret.data.as_ref().and_then(|data| data.get("token"));
            token.is_some_and(|token| !has_signed(new, &String::from_utf8_lossy(&token.0)))
        };
        let of_tokens = "type=kubernetes.io/service-account-token";
        self.objects("Secrets with an old token; remove their data.token to get a new one", of_tokens, is_old).await?;
        let is_due = |pod: &Pod| may_have_old_token(pod, switched, now());
        self.objects("Pods whose tokens may not be renewed yet; wait, usually for an hour, or restart them", "", is_due)
            .await
    }

    fn always(&mut self, description: &str) {
        self.found.push(Impact { description: description.to_owned(), names: Vec::new() });
    }

    async fn objects<T: Object>(
        &mut self,
        description: &str,
        fields: &str,
        is_affected: impl Fn(&T) -> bool,
    ) -> Result<(), Status> {
        let names = self.names(fields, is_affected).await?;
        if !names.is_empty() {
            self.found.push(Impact { description: description.to_owned(), names });
        }
        Ok(())
    }

    async fn names<T: Object>(&self, fields: &str, is_affected: impl Fn(&T) -> bool) -> Result<Vec<String>, Status> {
        let (mut names, mut next) = (Vec::new(), Some(String::new()));
        while let Some(continue_token) = next {
            let options = ListOptions {
                field_selector: fields.to_owned(),
                limit: PAGE_SIZE,
                continue_token,
                ..ListOptions::default()
            };
            let page =
                self.client.list::<T>("", &options).await.map_err(|error| Status::unavailable(error.to_string()))?;
            for object in page.items.iter().filter(|object| is_affected(object)) {
                names.push(format!("{}/{}", object.namespace(), object.name()).trim_start_matches('/').to_owned());
            }
            next = page.continue_token;
        }
        Ok(names)
    }
}

/// Returns whether the kubeconfig in a ConfigMap embeds an authority's certificate.
fn trusts(map: &ConfigMap, authority: &str) -> bool {
    let words = map.data.iter().flatten().flat_map(|(_, text)| text.split([' ', '\n', '"', '\'']));
    words
        .filter_map(|word| STANDARD.decode(word).ok())
        .any(|pem| String::from_utf8_lossy(&pem).contains(authority.trim()))
}

fn has_signed(key: &TokenKey, token: &str) -> bool {
    let (signed, signature) = token.rsplit_once('.').unwrap_or_default();
    URL_SAFE_NO_PAD.decode(signature).is_ok_and(|signature| key.verifies(signed.as_bytes(), &signature))
}

fn may_have_old_token(pod: &Pod, switched: i64, now: i64) -> bool {
    token_lifetime(pod, switched)
        .is_some_and(|life| now - switched < (life / 5 * 4).min(MAX_TOKEN_AGE_SECONDS) + RELOAD_SECONDS)
}

/// Returns the longest lifetime of a pod's projected tokens in seconds, if the pod was created by `time` and has not
/// terminated.
fn token_lifetime(pod: &Pod, time: i64) -> Option<i64> {
    let has_ended =
        matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"));
    if has_ended || pod.metadata.creation_timestamp.as_ref()?.0.as_second() > time {
        return None;
    }
    let volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    let sources = volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref()).flatten();
    sources.filter_map(|source| source.service_account_token.as_ref()?.expiration_seconds).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_is_listed_until_its_agent_has_renewed_its_token() {
        let is_listed = |life: i64, phase: &str, switched, now| {
            let sources = json!([{"serviceAccountToken": {"path": "token", "expirationSeconds": life}}]);
            let pod = json!({
                "metadata": {"creationTimestamp": "1970-01-01T00:00:10Z"},
                "spec": {"containers": [], "volumes": [{"name": "api", "projected": {"sources": sources}}]},
                "status": {"phase": phase},
            });
            may_have_old_token(&serde_json::from_value(pod).unwrap(), switched, now)
        };
        assert!(is_listed(3600, "Running", 20, 2900) && !is_listed(3600, "Running", 20, 3600));
        assert!(is_listed(1 << 30, "Running", 20, 86_400) && !is_listed(1 << 30, "Running", 20, 90_000));
        assert!(!is_listed(3600, "Succeeded", 20, 20) && !is_listed(3600, "Running", 5, 20));
    }
}
