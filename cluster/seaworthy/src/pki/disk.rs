//! The files of a keyring.
//!
//! ```text
//! keys.json                                        the keyring without encryption keys; replacing it commits a change
//! encryption-keys, or --encryption-key-file        one encryption key per line
//! authority.pem, token, join.json, token-key.pem   copies of single keys, for operators and for older versions
//! ```
//!
//! **Invariant:** an encryption key is removed from its file only after this keyring has retired it, so another
//! cluster's file loses nothing (`a_missing_or_foreign_key_file_is_reported_and_loses_nothing`).

use crate::data_dir::VERSION;
use crate::pki::identity::{self, IdentityError};
use crate::pki::join::Secrets;
use crate::pki::keyring::{Fingerprint, KeyKind, Keyring};
use roles::files;
use rt::disk::Dir;
use rt::time::Timestamp;
use rt::tls::{self, TokenKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const KEYRING_FILE: &str = "keys.json";
const KEY_FILE: &str = "encryption-keys";
/// Start of the first line of a custom key file.
const HEADER: &str = "# Written by seaworthy for --encryption-key-file";
const AUTHORITY_FILE: &str = "authority.pem";
/// File with the administrator's token.
pub(crate) const TOKEN_FILE: &str = "token";
const SECRETS_FILE: &str = "join.json";
const TOKEN_KEY_FILE: &str = "token-key.pem";

/// The files with keys in a data directory. Those by which [`Keyring::is_in`] decides come last.
pub(crate) const FILES: [&str; 6] = [KEY_FILE, TOKEN_FILE, SECRETS_FILE, TOKEN_KEY_FILE, AUTHORITY_FILE, KEYRING_FILE];

/// The content of `keys.json`.
#[derive(Serialize, Deserialize)]
struct Stored {
    keyring: Keyring,
    /// Persisted, so that omitting the flag does not move the keys back into the data directory.
    key_file: Option<String>,
}

/// The locations of a server's key files.
#[derive(Clone, Debug)]
pub(crate) struct KeyFiles {
    dir: Dir,
    /// The file of the encryption keys, unless it is the default one.
    key_file: Option<String>,
}

impl Keyring {
    /// Returns whether a data directory has keys.
    pub(crate) async fn is_in(dir: &Dir) -> Result<bool, IdentityError> {
        let exists = async |name| dir.exists(name).await.map_err(io(dir, name));
        Ok(exists(KEYRING_FILE).await? || exists(AUTHORITY_FILE).await?)
    }

    /// Reads the keys of a data directory, except the encryption keys. Changes nothing.
    pub(crate) async fn read_identities(dir: &Dir) -> Result<Self, IdentityError> {
        match stored(dir).await? {
            Some(stored) => Ok(stored.keyring),
            None if Self::is_in(dir).await? => import(dir, Timestamp::now()).await,
            None => Err(IdentityError::Absent(dir.path().to_owned())),
        }
    }

    /// Reads all keys of a data directory. Changes nothing.
    pub(crate) async fn read(dir: &Dir) -> Result<Self, IdentityError> {
        let (files, mut keyring) = (KeyFiles::locate(dir, None).await?, Self::read_identities(dir).await?);
        keyring.complete(&files.encryption_keys().await?);
        files.require_encryption_keys(&keyring).map(|()| keyring)
    }

    /// Writes all keys durably. An interrupted call can be repeated.
    pub(crate) async fn write(&self, dir: &Dir, key_file: Option<&str>) -> Result<(), IdentityError> {
        KeyFiles::locate(dir, key_file).await?.save(self).await
    }
}

impl KeyFiles {
    /// Locates the key files of a data directory. Without `key_file`, the encryption keys stay where they are.
    pub(crate) async fn locate(dir: &Dir, key_file: Option<&str>) -> Result<Self, IdentityError> {
        let remembered = stored(dir).await?.and_then(|stored| stored.key_file);
        // The next start may have another working directory.
        let absolute = |file: String| rt::process::absolute(&file).map_err(|error| IdentityError::Io { file, error });
        Ok(Self { dir: dir.clone(), key_file: key_file.map(str::to_owned).or(remembered).map(absolute).transpose()? })
    }

    /// Returns the path of the data directory.
    pub(crate) fn data_dir(&self) -> &str {
        self.dir.path()
    }

    /// Returns the file of the encryption keys, unless it is the default one.
    pub(crate) fn key_file(&self) -> Option<&str> {
        self.key_file.as_deref()
    }

    /// Returns the keyring of a starting server, or a new one for a new directory. It may lack its encryption keys.
    ///
    /// The only server of a cluster adopts a key that the operator has put into one of the copies.
    pub(crate) async fn load(&self, is_sole: bool, now: Timestamp) -> Result<Keyring, IdentityError> {
        let dir = &self.dir;
        let mut keyring = match stored(dir).await? {
            Some(stored) => stored.keyring,
            None if Keyring::is_in(dir).await? || dir.exists("store").await.map_err(io(dir, "store"))? => {
                // Encryption keys prove that there was a keyring, and no other server could correct a new key.
                let is_complete = copies(dir).await?.len() == KeyKind::REQUIRED.len();
                if is_sole && !is_complete && !self.encryption_keys().await?.is_empty() {
                    return Err(IdentityError::Lost(dir.path().to_owned()));
                }
                import(dir, now).await?
            }
            None => return Ok(Keyring::generate(now)?),
        };
        let copies = copies(dir).await?;
        for kind in KeyKind::REQUIRED {
            match copies.iter().find(|copy| copy.0 == kind) {
                Some((_, _, key)) if keyring.knows(key) => {}
                Some((_, _, key)) if is_sole => keyring.replace(kind, key.clone()),
                Some((_, name, _)) => return Err(IdentityError::Edited { file: path(dir, name), kind }),
                None => {
                    tracing::warn!("restoring the missing file of the {kind}; only `seaworthy rotate` replaces a key")
                }
            }
        }
        keyring.complete(&self.encryption_keys().await?);
        Ok(keyring)
    }

    /// Fails if `keyring` lacks an encryption key that data may need.
    pub(crate) fn require_encryption_keys(&self, keyring: &Keyring) -> Result<(), IdentityError> {
        let is_complete = keyring.holds(keyring.slot(KeyKind::EncryptionKey));
        is_complete.then_some(()).ok_or_else(|| IdentityError::NoEncryptionKey(self.key_path()))
    }

    /// Makes `keyring` durable. After a crash, the files hold the whole of either the old or the new one.
    pub(crate) async fn save(&self, keyring: &Keyring) -> Result<(), IdentityError> {
        let dir = &self.dir;
        let needed: Vec<String> = keyring.trusted(KeyKind::EncryptionKey).map(str::to_owned).collect();
        let mut all: BTreeSet<String> = self.encryption_keys().await?.into_iter().chain(needed.clone()).collect();
        self.write_encryption_keys(&all).await?;

        replace(dir, KEYRING_FILE, &self.keyring_text(keyring)).await?;
        all.retain(|key| needed.contains(key) || !keyring.retired.contains(&Fingerprint::of(key)));
        self.write_encryption_keys(&all).await?;
        // The header reveals whether `key_file` is the default file itself under another path.
        if self.key_file.is_some() && read(dir, KEY_FILE).await?.is_some_and(|text| !text.starts_with(&self.header())) {
            dir.remove(KEY_FILE).await.map_err(io(dir, KEY_FILE))?;
        }
        replace(dir, TOKEN_FILE, &format!("{}\n", keyring.admin_token())).await?;
        replace(dir, SECRETS_FILE, &json(&keyring.join_secrets())).await?;
        replace(dir, TOKEN_KEY_FILE, keyring.current(KeyKind::ServiceAccountKey)).await?;
        replace(dir, AUTHORITY_FILE, keyring.serving_authority()).await
    }

    fn keyring_text(&self, keyring: &Keyring) -> String {
        let mut stored = Stored { keyring: keyring.clone(), key_file: self.key_file.clone() };
        stored.keyring.keys.retain(|_, key| keyring.trusted(KeyKind::EncryptionKey).all(|secret| secret != key));
        json(&stored)
    }

    /// Returns whether the next start would not find the keys that were saved last.
    pub(crate) async fn lack(&self, keyring: &Keyring) -> bool {
        let found = self.encryption_keys().await.unwrap_or_default();
        keyring.trusted(KeyKind::EncryptionKey).any(|key| found.iter().all(|other| other != key))
            || read(&self.dir, KEYRING_FILE).await.ok().flatten() != Some(self.keyring_text(keyring))
            || !self.is_in_place().await
    }

    /// Returns why lost files must not be written again, if there is a reason.
    pub(crate) async fn obstacle(&self, keyring: &Keyring) -> Option<String> {
        let found = stored(&self.dir).await.ok().flatten();
        if !self.is_in_place().await || found.is_some_and(|it| !keyring.knows(it.keyring.current(KeyKind::Authority))) {
            return Some(format!("{} has no file {VERSION}, or is another cluster's", self.dir.path()));
        }
        // Its disk may be unmounted, and the keys must not end up on the one below.
        let file = self.key_file.as_ref()?;
        files::peek(file).await.ok().flatten().is_none().then(|| format!("{file} is missing (an empty file will do)"))
    }

    /// Returns whether the directory is still a data directory.
    pub(crate) async fn is_in_place(&self) -> bool {
        self.dir.exists(VERSION).await.unwrap_or(false)
    }

    /// Returns all keys in the configured and the default key file, regardless of their origin.
    pub(crate) async fn encryption_keys(&self) -> Result<Vec<String>, IdentityError> {
        let mut keys = Vec::new();
        for file in self.key_file.iter().chain([&path(&self.dir, KEY_FILE)]) {
            // Creates no directory: the path may be wrong, or its disk not mounted.
            let bytes = files::peek(file).await.map_err(|error| IdentityError::Io { file: file.clone(), error })?;
            let text =
                String::from_utf8(bytes.unwrap_or_default()).map_err(|_| IdentityError::NotKeyFile(file.clone()))?;
            let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty());
            // Nothing shows that a file of only comments is meant for keys, and it would be replaced.
            if lines().all(|line| line.starts_with('#')) && lines().any(|line| !line.starts_with(HEADER)) {
                return Err(IdentityError::NotKeyFile(file.clone()));
            }
            for line in lines().filter(|line| !line.starts_with('#')) {
                hex::decode_to_slice(line, &mut [0; 32]).map_err(|_| IdentityError::NotKeyFile(file.clone()))?;
                keys.push(line.to_owned());
            }
        }
        Ok(keys)
    }

    async fn write_encryption_keys(&self, keys: &BTreeSet<String>) -> Result<(), IdentityError> {
        let text = keys.iter().fold(self.header(), |text, key| text + key + "\n");
        let file = self.key_path();
        let (dir, name) = parent(&file).await?;
        replace(&dir, name, &text).await
    }

    /// Returns the first line of a custom key file.
    fn header(&self) -> String {
        self.key_file.as_ref().map(|file| format!("{HEADER} {file:?}.\n")).unwrap_or_default()
    }

    fn key_path(&self) -> String {
        self.key_file.clone().unwrap_or_else(|| path(&self.dir, KEY_FILE))
    }
}

async fn stored(dir: &Dir) -> Result<Option<Stored>, IdentityError> {
    let Some(text) = read(dir, KEYRING_FILE).await? else { return Ok(None) };
    let intact = serde_json::from_str(&text).ok().filter(|stored: &Stored| stored.keyring.is_intact());
    intact.map(Some).ok_or_else(|| IdentityError::DamagedCopy(path(dir, KEYRING_FILE)))
}

/// Builds a keyring from the single-key files of older versions. The manifest later corrects any keys generated here.
async fn import(dir: &Dir, now: Timestamp) -> Result<Keyring, IdentityError> {
    let (mut keyring, copies) = (Keyring::default(), copies(dir).await?);
    for kind in KeyKind::REQUIRED {
        let key = match copies.iter().find(|copy| copy.0 == kind) {
            Some((_, _, key)) => key.clone(),
            // The first version had no such key, and the CA key is the only one that its servers already share. Reusing
            // it is safe: a certificate's signed data starts with a byte that no token starts with.
            None if kind == KeyKind::ServiceAccountKey => keyring.roots().issuer.key,
            None => kind.generate(now)?,
        };
        keyring.replace(kind, key);
    }
    Ok(keyring)
}

/// Returns the keys in the files of single keys, each with its kind and the name of its file.
async fn copies(dir: &Dir) -> Result<Vec<(KeyKind, &'static str, String)>, IdentityError> {
    let has_keyring = dir.exists(KEYRING_FILE).await.map_err(io(dir, KEYRING_FILE))?;
    let damaged = |name| {
        if has_keyring { IdentityError::DamagedCopy(path(dir, name)) } else { IdentityError::Damaged(path(dir, name)) }
    };
    let mut copies = Vec::new();
    if let Some(pem) = read(dir, AUTHORITY_FILE).await? {
        let pair = identity::split(&pem);
        tls::read(&pair.certificate).map_err(|_| damaged(AUTHORITY_FILE))?;
        tls::ServerCertificate::new(&pair).map_err(|_| damaged(AUTHORITY_FILE))?;
        copies.push((KeyKind::Authority, AUTHORITY_FILE, pem));
    }
    if let Some(pem) = read(dir, TOKEN_KEY_FILE).await? {
        TokenKey::from_pem(&pem).map_err(|_| damaged(TOKEN_KEY_FILE))?;
        copies.push((KeyKind::ServiceAccountKey, TOKEN_KEY_FILE, pem));
    }
    if let Some(token) = read(dir, TOKEN_FILE).await?.filter(|token| !token.trim().is_empty()) {
        copies.push((KeyKind::AdminToken, TOKEN_FILE, token.trim().to_owned()));
    }
    if let Some(text) = read(dir, SECRETS_FILE).await? {
        let Secrets { server, agent } = serde_json::from_str(&text).map_err(|_| damaged(SECRETS_FILE))?;
        copies.extend([(KeyKind::ServerToken, SECRETS_FILE, server), (KeyKind::AgentToken, SECRETS_FILE, agent)]);
    }
    Ok(copies)
}

async fn parent(file: &str) -> Result<(Dir, &str), IdentityError> {
    let (dir, name) = files::split(file);
    Ok((Dir::open(dir).await.map_err(|error| IdentityError::Io { file: file.to_owned(), error })?, name))
}

async fn read(dir: &Dir, name: &str) -> Result<Option<String>, IdentityError> {
    files::read(dir, name).await.map_err(io(dir, name))
}

async fn replace(dir: &Dir, name: &str, text: &str) -> Result<(), IdentityError> {
    files::replace(dir, name, text).await.map_err(io(dir, name))
}

fn io(dir: &Dir, name: &str) -> impl FnOnce(std::io::Error) -> IdentityError {
    move |error| IdentityError::Io { file: path(dir, name), error }
}

fn path(dir: &Dir, name: &str) -> String {
    format!("{}/{name}", dir.path())
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("keys have a form in JSON")
}
