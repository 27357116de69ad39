//! The objects that pods have started with, so that their containers restart while no server responds.
//!
//! They include Secrets, which must stay off the node's disk. So the copy for the agent's next run, a file for each
//! pod, is in a directory in memory.

use api::ObjectExt;
use api::codec::Document;
use api::core::v1::Pod;
use client::Client;
use rt::task::BoxFuture;
use rt::time::{Instant, timeout};
use rt::{fs, lock};
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

/// Time for which a restart waits for a newer version of an object.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after such a wait has failed in which others are skipped, so that a container waits once for all its objects.
const OFFLINE_FOR: Duration = Duration::from_secs(1);
/// Read limit of a pod's file. An object has at most 1 MiB.
const MAX_BYTES: usize = 256 << 20;

/// The JSON of a pod's objects, by kind and name. `None` if the object did not exist.
type Objects = BTreeMap<String, Option<String>>;

pub(super) struct LastKnown {
    client: Client,
    dir: Option<String>,
    /// By the UID of a pod.
    pods: Mutex<BTreeMap<String, Objects>>,
    failed_at: Mutex<Option<Instant>>,
}

impl LastKnown {
    /// Reads what an earlier agent has left in `memory_dir`. Skips what cannot be read, because a server has it, too.
    pub(super) async fn open(client: Client, memory_dir: Option<&str>) -> Self {
        let (dir, mut pods) = (memory_dir.map(|dir| format!("{dir}/pods")), BTreeMap::new());
        if let Some(dir) = &dir {
            for file in fs::read_dir(dir).await.unwrap_or_default() {
                let content = fs::read(&format!("{dir}/{}", file.name), MAX_BYTES).await.unwrap_or_default();
                pods.insert(file.name, serde_json::from_slice(&content).unwrap_or_default());
            }
        }
        Self { client, dir, pods: Mutex::new(pods), failed_at: Mutex::default() }
    }

    /// Returns an object of a pod's namespace or of the cluster, or `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the object cannot be read, and never was for this pod.
    pub(super) async fn get<T: Document>(&self, pod: &Pod, name: &str) -> Result<Option<T>, String> {
        let namespace = if T::resource().namespaced { pod.namespace() } else { "" };
        let read = async {
            match self.client.get::<T>(namespace, name).await {
                Err(error) if error.is_not_found() => Ok(None),
                found => found.map(Some),
            }
        };
        let key = format!("{}/{name}", T::KIND);
        let last = lock(&self.pods).get(pod.uid()).and_then(|objects| objects.get(&key).cloned());
        let found = match &last {
            None => read.await.map_err(|error| error.to_string())?,
            Some(last) => match self.refresh(read).await {
                Some(found) => found,
                None => {
                    mark::sometimes!("a container restarts with its last configuration");
                    tracing::warn!(pod = pod.name(), object = key, "cannot read an object; using its last version");
                    return last
                        .as_ref()
                        .map(|it| T::from_json(it.as_bytes()))
                        .transpose()
                        .map_err(|it| it.to_string());
                }
            },
        };
        let json = found.as_ref().map(T::to_json_string);
        if last.as_ref() != Some(&json)
            && let Err(error) = self.put(pod.uid(), key, json).await
        {
            tracing::warn!(%error, pod = pod.name(), "cannot keep a pod's configuration for the agent's next run");
        }
        Ok(found)
    }

    async fn refresh<T>(&self, read: impl Future<Output = Result<T, client::Error>>) -> Option<T> {
        if lock(&self.failed_at).is_some_and(|at| at.elapsed() < OFFLINE_FOR) {
            return None;
        }
        let found = timeout(REFRESH_TIMEOUT, read).await.ok().and_then(Result::ok);
        *lock(&self.failed_at) = found.is_none().then(Instant::now);
        found
    }

    async fn put(&self, uid: &str, key: String, json: Option<String>) -> io::Result<()> {
        let content = {
            let mut pods = lock(&self.pods);
            let objects = pods.entry(uid.to_owned()).or_default();
            objects.insert(key, json);
            self.dir.as_ref().map(|dir| (dir, serde_json::to_vec(objects)))
        };
        let Some((dir, content)) = content else { return Ok(()) };
        let unfinished = format!("{dir}/{uid}.tmp");
        fs::create_dir_all(dir, 0o700).await?;
        fs::write(&unfinished, content?, 0o600).await?;
        fs::rename(&unfinished, &format!("{dir}/{uid}")).await
    }

    /// Forgets the pods whose UIDs are not `wanted`. The returned future deletes their files.
    pub(super) fn retain(&self, wanted: impl Fn(&str) -> bool) -> Option<BoxFuture<'static, ()>> {
        let gone: Vec<String> = lock(&self.pods).extract_if(.., |uid, _| !wanted(uid)).map(|(uid, _)| uid).collect();
        let dir = self.dir.clone().filter(|_| !gone.is_empty())?;
        Some(Box::pin(async move {
            for uid in gone {
                // After an error, the agent's next run deletes it.
                drop(fs::remove_file(&format!("{dir}/{uid}")).await);
            }
        }))
    }
}
