//! Reads the sources of volumes: each ConfigMap and Secret once per round, however many pods use it.

use super::plan::{Data, Found, Missing, Reference, references};
use super::tokens::Tokens;
use api::ObjectExt;
use api::core::v1::{ConfigMap, Pod, Secret};
use bytes::Bytes;
use client::{Client, Error};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The ConfigMaps and Secrets that were read in one round, by namespace.
#[derive(Default)]
pub(crate) struct Round {
    read: BTreeMap<(String, Reference), Result<Arc<Data>, Missing>>,
}

impl Round {
    /// Returns the content of everything that a pod's volumes refer to. Skips the sources in `known`.
    pub(crate) async fn find(&mut self, client: &Client, tokens: &Tokens, pod: &Pod, known: Found) -> Found {
        let (mut found, now) = (known, client::clock::wall());
        for reference in references(pod) {
            if found.contains_key(&reference) {
                continue;
            }
            let data = match &reference {
                Reference::Token { .. } => tokens.get(pod, &reference, now).await,
                Reference::ConfigMap(_) | Reference::Secret(_) => {
                    self.object(client, pod.namespace(), &reference).await
                }
            };
            found.insert(reference, data);
        }
        found
    }

    async fn object(&mut self, client: &Client, namespace: &str, reference: &Reference) -> Result<Arc<Data>, Missing> {
        let key = (namespace.to_owned(), reference.clone());
        if let Some(read) = self.read.get(&key) {
            return read.clone();
        }
        let read = read(client, namespace, reference).await.map(Arc::new);
        self.read.insert(key, read.clone());
        read
    }
}

async fn read(client: &Client, namespace: &str, reference: &Reference) -> Result<Data, Missing> {
    let missing = |error: Error| match error.is_not_found() {
        true => Missing::NotFound,
        false => Missing::Unknown(error.to_string()),
    };
    match reference {
        Reference::ConfigMap(name) => client.get::<ConfigMap>(namespace, name).await.map(of_config_map),
        Reference::Secret(name) => client.get::<Secret>(namespace, name).await.map(of_secret),
        Reference::Token { .. } => return Err(Missing::NotFound),
    }
    .map_err(missing)
}

fn of_config_map(map: ConfigMap) -> Data {
    let texts = map.data.into_iter().flatten().map(|(key, text)| (key, Bytes::from(text)));
    let binary = map.binary_data.into_iter().flatten().map(|(key, bytes)| (key, Bytes::from(bytes.0)));
    Data { keys: texts.chain(binary).collect(), immutable: map.immutable == Some(true) }
}

fn of_secret(secret: Secret) -> Data {
    let keys = secret.data.into_iter().flatten().map(|(key, bytes)| (key, Bytes::from(bytes.0)));
    Data { keys: keys.collect(), immutable: secret.immutable == Some(true) }
}
