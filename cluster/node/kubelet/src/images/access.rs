//! Prevents pods from using an image that was pulled with credentials that they lack (KEP-2535).
//!
//! Images without a record are open to all pods: public, preloaded, or pulled with the node's credentials.

use super::Reference;
use crate::runtime::{Credentials, Image};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of grants for an image: two for each of 100 Secrets. A pod whose grant was dropped has to pull again.
const MAX_GRANTS: usize = 200;
/// Maximum number of unfinished pulls, far above the number of pods. Only interrupted pulls accumulate.
const MAX_PENDING: usize = 4096;

/// Credentials, with the identities that may use an image that was pulled with them.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    pub(crate) credentials: Credentials,
    /// Empty for the node's credentials.
    grants: Vec<String>,
}

impl Login {
    pub(crate) fn of_node(credentials: Credentials) -> Self {
        Self { credentials, grants: Vec::new() }
    }

    /// Grants access to the Secret, also after a rotation, and to other Secrets with the same credentials.
    pub(crate) fn of_secret(credentials: Credentials, uid: &str) -> Self {
        let Credentials { username, password, identity_token } = &credentials;
        let hash = api::csi::digest(&format!("{username}\0{password}\0{identity_token}"));
        Self { credentials, grants: vec![format!("secret/{uid}"), format!("sha256/{hash}")] }
    }

    pub(crate) fn of_service_account(credentials: Credentials, uid: &str) -> Self {
        Self { credentials, grants: vec![format!("serviceaccount/{uid}")] }
    }

    /// Returns whether the credentials are a pod's own.
    pub(crate) fn is_private(&self) -> bool {
        !self.grants.is_empty()
    }
}

/// The pulls with credentials of pods.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PullRecords {
    /// Numbers of pulls with an unknown outcome, by canonical name. Their images may be on the node without a record.
    pending: BTreeMap<String, u32>,
    /// Grants by image ID, the oldest first.
    grants: BTreeMap<String, Vec<String>>,
}

impl PullRecords {
    /// Returns whether a pod with these credentials may use an image without asking its registry.
    pub(crate) fn allows(&self, image: &Image, logins: &[Login]) -> bool {
        let mut names = image.tags.iter().chain(&image.digests).filter_map(|name| Reference::parse(name).ok());
        match self.grants.get(&image.id) {
            _ if image.pinned => true,
            Some(grants) => logins.iter().flat_map(|login| &login.grants).any(|grant| grants.contains(grant)),
            None => !names.any(|name| self.pending.contains_key(&name.canonical())),
        }
    }

    /// Records the start of a pull with a pod's credentials.
    pub(crate) fn begin(&mut self, name: &Reference) {
        if self.pending.len() >= MAX_PENDING {
            self.pending.pop_first();
        }
        let count = self.pending.entry(name.canonical()).or_default();
        *count = count.saturating_add(1);
    }

    /// Records that such a pull has certainly failed.
    pub(crate) fn fail(&mut self, name: &Reference) {
        self.pending.entry(name.canonical()).and_modify(|count| *count -= 1);
        self.pending.retain(|_, count| *count > 0);
    }

    /// Records a pull. Without a `login`, the image becomes open to all pods.
    pub(crate) fn finish(&mut self, name: &Reference, id: &str, login: Option<&Login>) {
        self.pending.remove(&name.canonical());
        let mut grants = self.grants.remove(id).unwrap_or_default();
        if let Some(login) = login {
            grants.retain(|grant| !login.grants.contains(grant));
            grants.extend_from_slice(&login.grants);
            grants.drain(..grants.len().saturating_sub(MAX_GRANTS));
            self.grants.insert(id.to_owned(), grants);
        }
    }

    /// Returns the IDs of the images with a record.
    pub(crate) fn ids(&self) -> BTreeSet<String> {
        self.grants.keys().cloned().collect()
    }

    /// Forgets removed images. `older` has the IDs from before the listing, which may lack images that are newer.
    pub(crate) fn prune(&mut self, older: &BTreeSet<String>, listed: &[Image]) {
        self.grants.retain(|id, _| !older.contains(id) || listed.iter().any(|image| image.id == *id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_private_from_the_start_of_its_pull() {
        let login = |uid, password: &str| {
            Login::of_secret(Credentials { password: password.into(), ..Credentials::default() }, uid)
        };
        let name = Reference::parse("me/web").unwrap();
        let image = Image { id: "1".into(), tags: vec!["docker.io/me/web:latest".into()], ..Image::default() };
        let pods = [login("a", "rotated"), login("copy", "right"), login("b", "wrong")];
        let allowed = |records: &PullRecords| pods.clone().map(|login| records.allows(&image, &[login]));
        let mut records = PullRecords::default();
        records.begin(&name);
        records.fail(&name);
        assert_eq!(allowed(&records), [true; 3]);
        // The first pull is interrupted, and the failure of another says nothing about it.
        records.begin(&name);
        records.begin(&name);
        records.fail(&name);
        assert_eq!(allowed(&records), [false; 3]);
        let older = records.ids();
        records.finish(&name, "1", Some(&login("a", "right")));
        records.prune(&older, &[]);
        assert_eq!(allowed(&records), [true, true, false]);
        records.finish(&name, "1", None);
        assert_eq!(allowed(&records), [true; 3]);
    }
}
