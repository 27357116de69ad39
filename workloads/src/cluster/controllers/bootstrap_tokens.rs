//! Bootstrap tokens that expire or are revoked, and the ConfigMap that the valid ones sign.

use crate::cluster::outcomes::{Look, compare, read};
use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::Routine;
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use api::SignedDuration;
use client::Client;
use rt::random::Random;
use serde_json::json;

const SYSTEM: &str = "kube-system";
const PUBLIC: &str = "kube-public";
const INFO: &str = "cluster-info";

/// The IDs of tokens.
const TOKENS: [&str; 4] = ["brief1", "brief2", "steady", "second"];

pub(crate) fn start(tasks: &mut Tasks) {
    let info = json!({"metadata": {"name": INFO}, "data": {"kubeconfig": "first"}});
    let first = vec![ApiWrite::namespace(PUBLIC), ApiWrite::create_object("configmaps", PUBLIC, INFO, info)];
    tasks.routine(|_| Routine { first, action, pause_ms: 500..4_000, last: Vec::new() });
    tasks.look_at("bootstrap tokens", look);
}

fn secret_name(id: &str) -> String {
    format!("bootstrap-token-{id}")
}

fn expires(id: &str) -> bool {
    format!("{SYSTEM}/{}", secret_name(id)).starts_with(record::EXPIRING_TOKENS)
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let id = one_of(random, &TOKENS);
    let name = secret_name(id);
    let patch = |data| ApiWrite::patch_object("change", "configmaps", INFO, PUBLIC, json!({"data": data}));
    vec![match random.below(8) {
        0 => ApiWrite::delete_object("secrets", SYSTEM, &name, json!({})),
        1 => patch(json!({"kubeconfig": random.below(100).to_string()})),
        2 => patch(json!({format!("jws-kubeconfig-{id}"): random.chance(500).then_some("forged")})),
        _ => {
            let mut data =
                json!({"token-id": id, "token-secret": "0123456789abcdef", "usage-bootstrap-signing": "true"});
            if expires(id) {
                let expiry = client::clock::wall() + SignedDuration::from_secs(random.range(1..10) as i64);
                data["expiration"] = format!("{expiry:.0}").into();
            }
            let secret =
                json!({"metadata": {"name": name}, "type": "bootstrap.kubernetes.io/token", "stringData": data});
            ApiWrite::create_object("secrets", SYSTEM, &name, secret)
        }
    }]
}

/// Expects that expired tokens are gone, and that exactly the others have signed.
async fn look(api: Client) -> Look {
    let info = read(&api, "configmaps", PUBLIC, INFO).await?;
    let (mut found, mut expected) = (Vec::new(), Vec::new());
    for id in TOKENS {
        let exists = !read(&api, "secrets", SYSTEM, &secret_name(id)).await?.is_null();
        let is_signed = info["data"][format!("jws-kubeconfig-{id}")].as_str().map(|it| it != "forged");
        found.push((id, exists, is_signed));
        let is_valid = exists && !expires(id);
        expected.push((id, is_valid, is_valid.then_some(true)));
    }
    compare(found, expected)
}
