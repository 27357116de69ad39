//! Requests service account tokens for pods, keeps them, and renews them in time.

use super::plan::{Data, Missing, Reference};
use crate::pod::token_request;
use api::core::v1::Pod;
use api::{ObjectExt, SignedDuration, Timestamp};
use client::Client;
use mark::sometimes;
use rt::random::Random;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Age at which a token is replaced in any case, as in Kubernetes.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(24);
/// Part of its lifetime, in percent, that a token has left when it is replaced, as in Kubernetes.
const LEFT_PERCENT: i64 = 20;
/// Maximum random time by which a token is replaced earlier, so that a node does not replace all tokens at once.
const JITTER: Duration = Duration::from_secs(10);

/// The tokens of this node's pods.
pub(crate) struct Tokens {
    client: Client,
    /// Tokens by UID of the pod.
    issued: Mutex<BTreeMap<String, BTreeMap<Reference, Issued>>>,
    random: Mutex<Random>,
}

/// A token that was issued.
#[derive(Clone)]
struct Issued {
    data: Arc<Data>,
    expires: Timestamp,
    seconds: i64,
}

impl Issued {
    fn is_expired(&self, now: Timestamp) -> bool {
        now > self.expires
    }

    /// Returns whether the token has to be replaced. That is also so if the clock was set back to before it was issued.
    fn is_due(&self, now: Timestamp, jitter: SignedDuration) -> bool {
        let left = self.expires.duration_since(now);
        let age = SignedDuration::from_secs(self.seconds) - left;
        age + jitter > MAX_AGE
            || left - jitter < SignedDuration::from_secs(self.seconds.saturating_mul(LEFT_PERCENT) / 100)
            || age < SignedDuration::ZERO
    }
}

impl Tokens {
    pub(crate) fn new(client: Client) -> Tokens {
        Tokens { client, issued: Mutex::default(), random: Mutex::new(rt::random::stream("kubelet-tokens")) }
    }

    /// Returns a pod's token. Requests a new one if there is none, or if it gets old.
    ///
    /// # Errors
    /// Fails if there is no valid token and the API server issues none.
    pub(crate) async fn get(&self, pod: &Pod, reference: &Reference, now: Timestamp) -> Result<Arc<Data>, Missing> {
        let before = self.lock().get(pod.uid()).and_then(|tokens| tokens.get(reference)).cloned();
        let jitter = rt::lock(&self.random).jitter(JITTER);
        let jitter = SignedDuration::try_from(jitter).unwrap_or_default();
        if let Some(issued) = before.as_ref().filter(|issued| !issued.is_due(now, jitter)) {
            return Ok(issued.data.clone());
        }
        match (self.request(pod, reference).await, before) {
            (Ok(issued), _) => {
                let data = issued.data.clone();
                self.lock().entry(pod.uid().to_owned()).or_default().insert(reference.clone(), issued);
                Ok(data)
            }
            (Err(why), Some(before)) if !before.is_expired(now) => {
                sometimes!("service account token not renewed in time");
                tracing::warn!(
                    why,
                    pod = pod.name(),
                    "cannot renew a pod's service account token; keeping the current one for now"
                );
                Ok(before.data)
            }
            (Err(why), Some(_)) => Err(Missing::Unknown(format!("token expired and refresh failed: {why}"))),
            (Err(why), None) => Err(Missing::Unknown(format!("failed to fetch token: {why}"))),
        }
    }

    /// Forgets the tokens of a pod that is gone.
    pub(crate) fn forget(&self, uid: &str) {
        self.lock().remove(uid);
    }

    async fn request(&self, pod: &Pod, reference: &Reference) -> Result<Issued, String> {
        let Reference::Token { audience, seconds } = reference else { return Err("not a token".to_owned()) };
        let (account, request) = token_request(pod, audience, Some(*seconds));
        let answer = self.client.create_token(pod.namespace(), &account, &request).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let issued = answer.status.and_then(|status| status.token.zip(status.expiration_timestamp));
        let (token, expires) = issued.ok_or("the response contains no token")?;
        Ok(Issued {
            data: Arc::new(Data { keys: [(String::new(), token.into())].into(), immutable: false }),
            expires: expires.0,
            seconds: answer.spec.and_then(|spec| spec.expiration_seconds).unwrap_or(*seconds),
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, BTreeMap<Reference, Issued>>> {
        rt::lock(&self.issued)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + seconds).unwrap()
    }

    /// Returns whether a token that was issued at 0, for this number of seconds, has to be replaced.
    fn is_due(seconds: i64, now: i64) -> bool {
        let issued = Issued { data: Arc::default(), expires: at(seconds), seconds };
        issued.is_due(at(now), SignedDuration::ZERO)
    }

    #[test]
    fn tokens_are_replaced_after_four_fifths_of_their_time_or_a_day() {
        assert!(!is_due(3600, 0) && !is_due(3600, 2880) && is_due(3600, 2881));
        let week = 7 * 24 * 3600;
        assert!(!is_due(week, 24 * 3600) && is_due(week, 24 * 3600 + 1));
        assert!(is_due(3600, -1), "the clock was set back");
    }
}
