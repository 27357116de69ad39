//! Creates and erases the directories of the built-in provisioners; see [`api::volume::directory`].
//!
//! ```text
//! create: mkdir ─▶ sync ─▶ state `created` ─▶ the first container starts
//! erase:  state `deleting`, if the volume is unchanged ─▶ remove ─▶ sync ─▶ the answer in the Node
//! ```
//!
//! A crash between any two steps is repaired by starting over.
//!
//! **Invariant:** a directory that a pod has used is never created again, unless a user asks for it
//! (`a_missing_directory_fails_the_mount_until_it_is_back_or_given_up`).

use super::Volumes;
use super::apply::{self, PARENT_MODE, VOLUME_MODE};
use super::nfs::Export;
use crate::folders::Folders;
use api::core::v1::PersistentVolume;
use api::volume::directory::{Place, STATE, State};
use api::{ObjectExt, ObjectMeta};
use client::{Client, Write};
use mark::sometimes;
use rt::disk::Dir;
use rt::fs;
use std::io;

/// The directory of one version of a volume.
pub(super) struct Directory<'a> {
    volumes: &'a Volumes,
    volume: &'a PersistentVolume,
    pub(super) path: String,
    /// Its location, for messages.
    shown: String,
}

/// The reason why a directory was not erased.
#[derive(Debug, thiserror::Error)]
pub(super) enum EraseError {
    #[error("a pod still uses {0}")]
    Used(String),
    #[error(
        "{0} is missing, so its data may still exist; bring its disk back, or delete this volume if the data is lost \
         for good"
    )]
    Missing(String),
    #[error(transparent)]
    Files(#[from] io::Error),
    #[error(transparent)]
    Api(#[from] client::Error),
}

impl<'a> Directory<'a> {
    /// Returns the path of a volume of the provisioner `local-path`.
    pub(super) fn local_path(folders: &Folders, volume: &str) -> String {
        format!("{}/local-path/{volume}", folders.root)
    }

    pub(super) fn on_node(volumes: &'a Volumes, volume: &'a PersistentVolume) -> Self {
        let path = Self::local_path(&volumes.folders, volume.name());
        Self { volumes, volume, shown: format!("{path} on node {}", volumes.node_name), path }
    }

    /// Returns the directory in an export whose parent is mounted at `scratch`.
    pub(super) fn in_export(
        volumes: &'a Volumes,
        volume: &'a PersistentVolume,
        export: &Export,
        scratch: &str,
    ) -> Self {
        Self { volumes, volume, path: format!("{scratch}/{}", volume.name()), shown: export.name() }
    }

    /// Makes sure that a pod can use the directory, which it creates if the volume is new.
    ///
    /// # Errors
    /// The message for the user.
    pub(super) async fn provide(&self) -> Result<(), String> {
        let Self { volume, shown, .. } = self;
        let (name, failed) = (volume.name(), |error: io::Error| format!("{shown}: {error}"));
        match (State::of(volume), self.exists().await.map_err(failed)?) {
            (Some(State::Deleting), _) => Err(format!("the data of persistentvolume {name:?} is being deleted")),
            (Some(State::Created), true) => Ok(()),
            (Some(State::Created), false) => {
                sometimes!("the directory of a used volume is missing");
                Err(format!(
                    "the data of persistentvolume {name:?} is missing: {shown} does not exist; bring its disk back, \
                     or start with an empty volume by running `kubectl annotate --overwrite pv {name} {STATE}={}`",
                    State::New.text()
                ))
            }
            (None, false) if let Some(other) = self.other_handle().await.map_err(failed)? => Err(format!(
                "the directory of a volume has the volume's name; to use the data of {other:?}, give the \
                 persistentvolume that name, or else set its volumeHandle to {name:?}"
            )),
            (Some(State::New) | None, exists) => {
                if !exists {
                    self.create().await.map_err(failed)?;
                }
                self.record_creation().await
            }
        }
    }

    async fn exists(&self) -> io::Result<bool> {
        Ok(apply::kind(&self.path).await?.is_some())
    }

    /// Returns the volume's handle if that names the directory of another volume.
    async fn other_handle(&self) -> io::Result<Option<&str>> {
        let csi = self.volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
        let Some(handle) = csi.map(|csi| csi.volume_handle.as_str()) else { return Ok(None) };
        let all = crate::folders::list(self.parent()).await?;
        Ok(all.iter().any(|entry| entry.name == handle).then_some(handle))
    }

    fn parent(&self) -> &str {
        self.path.rsplit_once('/').map_or("/", |(parent, _)| parent)
    }

    async fn create(&self) -> io::Result<()> {
        // Without its mark, the root directory has lost its disk.
        self.volumes.ownership.prove(&self.path).await?;
        fs::create_dir_all(self.parent(), PARENT_MODE).await?;
        fs::create_dir_all(&self.path, VOLUME_MODE).await
    }

    /// Records in the volume that its directory exists.
    pub(super) async fn record_creation(&self) -> Result<(), String> {
        let state = State::of(self.volume);
        if !matches!(state, Some(State::New) | None) {
            return Ok(());
        }
        self.sync().await.map_err(|error| format!("{}: {error}", self.shown))?;
        // Any version will do, because controllers are still binding a new volume.
        match set_state(&self.volumes.client, self.volume, State::Created, None).await {
            // Earlier servers allow no such write. The controller records it once they are upgraded.
            Err(error) if state.is_none() && error.code() == 403 => Ok(()),
            done => done.map_err(|error| error.to_string()),
        }
    }

    /// Makes the directory's creation or removal durable. An NFS server has done so before it responds.
    async fn sync(&self) -> io::Result<()> {
        if Place::of(self.volume) == Some(Place::Export) {
            return Ok(());
        }
        Dir::open(self.parent()).await?.sync().await?;
        // The parent may be new, too.
        Dir::open(&self.volumes.folders.root).await?.sync().await
    }

    /// Erases the directory of a volume whose order names this node, unless the volume has changed since it was read.
    pub(super) async fn erase(&self) -> Result<(), EraseError> {
        let Self { volumes, volume, path, shown } = self;
        let is_mounted = volumes.linux.mounts.list().await?.iter().any(|mount| mount.source == *shown);
        if is_mounted || volumes.is_linked(path).await? {
            return Err(EraseError::Used(shown.clone()));
        }
        // A user who deletes the volume gives up on its data.
        if State::of(volume) == Some(State::Created) && !volume.is_terminating() && !self.exists().await? {
            sometimes!("the directory of a released volume is missing");
            return Err(EraseError::Missing(shown.clone()));
        }
        volumes.ownership.prove(path).await?;
        commit(&volumes.client, volume).await?;
        apply::remove_dir(path, &volumes.ownership).await?;
        if apply::kind(self.parent()).await?.is_some() {
            self.sync().await?;
        }
        Ok(())
    }
}

/// Ends the time in which a volume can be rescued. Fails if the volume has changed.
pub(super) async fn commit(client: &Client, volume: &PersistentVolume) -> Result<(), client::Error> {
    set_state(client, volume, State::Deleting, volume.metadata.resource_version.clone()).await
}

async fn set_state(
    client: &Client,
    volume: &PersistentVolume,
    state: State,
    resource_version: Option<String>,
) -> Result<(), client::Error> {
    let annotations = Some([(STATE.to_owned(), state.text().to_owned())].into());
    let patch = ObjectMeta { uid: volume.metadata.uid.clone(), resource_version, annotations, ..ObjectMeta::default() };
    client.perform(&Write::patch_metadata(PersistentVolume::resource(), &volume.metadata, &patch)).await.map(drop)
}
