//! A directory of links to the CNI plugins of the distribution and of add-ons, since containerd before 2.1 searches
//! only one.

use rt::fs;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// Directory into which add-ons such as Calico install their plugins.
const ADD_ONS: &str = "/opt/cni/bin";
/// Interval between updates. Add-ons install their plugins from a pod, long after the node's start.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct CniLinks {
    pub(super) dir: String,
    /// Directory with the distribution's plugins. Those of add-ons take precedence.
    pub(super) distribution: String,
}

impl CniLinks {
    /// Keeps the links up to date forever.
    pub(super) async fn keep(self) {
        let mut linked = BTreeMap::new();
        loop {
            if let Err(error) = self.update(&mut linked).await {
                tracing::warn!(%error, dir = self.dir, "cannot link the CNI plugins");
            }
            rt::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    async fn update(&self, linked: &mut BTreeMap<String, String>) -> io::Result<()> {
        let mut wanted = BTreeMap::new();
        for folder in [self.distribution.as_str(), ADD_ONS] {
            let entries = fs::read_dir(folder).await.unwrap_or_default();
            wanted.extend(entries.iter().map(|it| (it.name.clone(), format!("{folder}/{}", it.name))));
        }
        let unfinished = format!("{}/.link", self.dir);
        for (name, target) in &wanted {
            if linked.get(name) != Some(target) {
                fs::create_dir_all(&self.dir, 0o755).await?;
                // It exists only after an interrupted update.
                drop(fs::remove_file(&unfinished).await);
                fs::symlink(target, &unfinished).await?;
                fs::rename(&unfinished, &format!("{}/{name}", self.dir)).await?;
            }
        }
        *linked = wanted;
        Ok(())
    }
}
