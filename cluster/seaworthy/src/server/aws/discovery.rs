//! Publishes the two documents by which STS verifies the tokens of service accounts.

use client::Backoff;
use cloud::aws::Bucket;
use roles::StoreHandle;
use rt::time::{Instant, sleep};
use serde_json::{Value, json};
use std::time::Duration;

const CONFIGURATION: &str = ".well-known/openid-configuration";
const KEYS: &str = "openid/v1/jwks";

/// Interval at which the keys are compared with the published ones.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which unchanged documents are written again, which undoes a deletion or a former leader's late write.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// Keeps the bucket up to date while this server leads the store. A partitioned server may still have retired keys.
pub(super) async fn run(bucket: Bucket, api: apiserver::Config, store: StoreHandle) {
    let (mut backoff, mut random) =
        (Backoff::new(POLL_INTERVAL, REFRESH_INTERVAL), rt::random::stream("aws-discovery"));
    let mut published: Option<(Vec<Value>, Instant)> = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let leads = store.leads();
        let Some(keys) = apiserver::public_keys(&api).ok().filter(|_| leads) else { continue };
        if published.as_ref().is_some_and(|(last, at)| *last == keys && at.elapsed() < REFRESH_INTERVAL) {
            continue;
        }
        match publish(&bucket, &api.tokens.issuer, &keys).await {
            Ok(()) => {
                published = Some((keys, Instant::now()));
                backoff.reset();
            }
            Err(error) => {
                tracing::warn!(%error, "cannot publish the keys of service accounts; pods may not get their IAM roles");
                sleep(backoff.next(&mut random)).await;
            }
        }
    }
}

async fn publish(bucket: &Bucket, issuer: &str, keys: &[Value]) -> Result<(), cloud::Error> {
    // The fields that EKS publishes. The API server's own document lacks two of them, and names a private address.
    let configuration = json!({
        "issuer": issuer,
        "jwks_uri": format!("{}/{KEYS}", issuer.trim_end_matches('/')),
        "authorization_endpoint": "urn:kubernetes:programmatic_authorization",
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "claims_supported": ["sub", "iss"],
        "id_token_signing_alg_values_supported": ["ES256"],
    });
    bucket.put_json(KEYS, json!({"keys": keys}).to_string().into()).await?;
    bucket.put_json(CONFIGURATION, configuration.to_string().into()).await
}
