//! The keys that the servers of a cluster share.

use crate::pki::identity::{self, Roots};
use crate::pki::join::{ForServer, JoinToken, Role, Secrets};
use rt::time::Timestamp;
use rt::tls::{TlsError, TokenKey, Validity, public_key_hash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum number of retired keys to remember. They are only used to recognize files that have missed a rotation.
const MAX_RETIRED: usize = 256;

/// The purpose of a shared key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyKind {
    /// The secret of the token with which servers join.
    ServerToken,
    /// The secret of the token with which agents join.
    AgentToken,
    /// The administrator's bearer token.
    AdminToken,
    /// The certificate authority.
    Authority,
    /// The key that signs the tokens of service accounts.
    ServiceAccountKey,
    /// The key that encrypts Secrets at rest.
    EncryptionKey,
}

impl KeyKind {
    /// The kinds that every cluster has. An upgraded one has no encryption key until its first rotation.
    pub(crate) const REQUIRED: [Self; 5] =
        [Self::ServerToken, Self::AgentToken, Self::AdminToken, Self::Authority, Self::ServiceAccountKey];

    /// The kinds that pin the authority, and so are replaced when it is retired.
    pub const JOIN_TOKENS: [Self; 2] = [Self::ServerToken, Self::AgentToken];

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Self::REQUIRED.into_iter().chain([Self::EncryptionKey])
    }

    /// Returns whether this is a bearer token, of which only one is valid at a time.
    pub fn is_token(self) -> bool {
        matches!(self, Self::ServerToken | Self::AgentToken | Self::AdminToken)
    }

    /// Returns whether the operator starts each step of a rotation, because clients have to follow.
    pub(crate) fn is_stepped(self) -> bool {
        matches!(self, Self::Authority | Self::ServiceAccountKey)
    }

    /// Creates a key: an authority or a signing key in PEM, or 256 random bits in hexadecimal.
    pub(crate) fn generate(self, now: Timestamp) -> Result<String, TlsError> {
        match self {
            Self::Authority => identity::new_authority(now),
            Self::ServiceAccountKey => TokenKey::generate(),
            Self::ServerToken | Self::AgentToken | Self::AdminToken | Self::EncryptionKey => Ok(identity::secret()),
        }
    }
}

/// Prints the name that `seaworthy rotate` takes.
impl fmt::Display for KeyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::ServerToken => "server-token",
            Self::AgentToken => "agent-token",
            Self::AdminToken => "admin-token",
            Self::Authority => "authority",
            Self::ServiceAccountKey => "service-account-key",
            Self::EncryptionKey => "encryption-key",
        })
    }
}

/// The SHA-256 hash of a key's text, in hexadecimal. Not secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fingerprint(pub(crate) String);

impl Fingerprint {
    pub(crate) fn of(key: &str) -> Self {
        Self(hex::encode(rt::cipher::sha256(key.trim().as_bytes())))
    }
}

/// The keys of one kind. A rotation moves each key from `next` to `current` to `previous`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slot {
    pub(crate) next: Option<Fingerprint>,
    pub(crate) current: Option<Fingerprint>,
    pub(crate) previous: Option<Fingerprint>,
}

impl Slot {
    /// Returns all keys, beginning with the current one.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Fingerprint> {
        [&self.current, &self.next, &self.previous].into_iter().flatten()
    }
}

/// The keys that a server holds, with the role of each. Secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keyring {
    pub(crate) slots: BTreeMap<KeyKind, Slot>,
    pub(crate) keys: BTreeMap<Fingerprint, String>,
    /// Retired keys, newest first.
    pub(crate) retired: Vec<Fingerprint>,
    /// The hashes by which join tokens pinned the dropped authorities.
    former_authorities: BTreeSet<String>,
    /// True once these keys have been synced with a manifest, which proves that the cluster exists.
    pub(crate) published: bool,
}

impl Keyring {
    /// Creates the keys of a new cluster.
    pub(crate) fn generate(now: Timestamp) -> Result<Self, TlsError> {
        let mut keyring = Self::default();
        for kind in KeyKind::all() {
            keyring.replace(kind, kind.generate(now)?);
        }
        Ok(keyring)
    }

    /// Makes `key` the only one of its kind.
    pub(crate) fn replace(&mut self, kind: KeyKind, key: String) {
        self.assign(kind, Slot { current: Some(Fingerprint::of(&key)), ..Slot::default() }, &[key]);
    }

    /// Sets the slot of a kind. Takes the keys that it names from `offered`, and drops those that it no longer names.
    pub(crate) fn assign(&mut self, kind: KeyKind, slot: Slot, offered: &[String]) {
        let before = self.slots.insert(kind, slot).unwrap_or_default();
        self.complete(offered);
        for dropped in before.all().filter(|key| !self.slots.values().flat_map(Slot::all).any(|named| named == *key)) {
            let key = self.keys.remove(dropped).filter(|_| kind == KeyKind::Authority);
            self.former_authorities.extend(key.and_then(|key| public_key_hash(&key).ok()));
            self.retired.insert(0, dropped.clone());
        }
        self.retired.truncate(MAX_RETIRED);
    }

    /// Adds the keys in `offered` that a slot refers to.
    pub(crate) fn complete(&mut self, offered: &[String]) {
        for key in offered {
            let fingerprint = Fingerprint::of(key);
            if self.slots.values().flat_map(Slot::all).any(|named| *named == fingerprint) {
                self.keys.entry(fingerprint).or_insert_with(|| key.clone());
            }
        }
    }

    /// Copies missing keys from another server's keyring, along with each slot whose rotation this keyring has missed.
    /// Used by a server that cannot read the manifest yet.
    pub(crate) fn catch_up_with(&mut self, other: &Self) {
        let offered: Vec<String> = other.keys.values().cloned().collect();
        self.complete(&offered);
        for (kind, theirs) in &other.slots {
            let own = self.slot(*kind);
            let has_switched = theirs.previous == own.current && theirs.current.is_some();
            if has_switched || own.all().any(|key| other.retired.contains(key)) {
                self.assign(*kind, theirs.clone(), &offered);
            }
        }
    }

    pub(crate) fn slot(&self, kind: KeyKind) -> &Slot {
        self.slots.get(&kind).unwrap_or(&Slot { next: None, current: None, previous: None })
    }

    pub(crate) fn holds(&self, slot: &Slot) -> bool {
        slot.all().all(|key| self.keys.contains_key(key))
    }

    /// Returns whether a key is, or once was, in this keyring.
    pub(crate) fn knows(&self, key: &str) -> bool {
        let fingerprint = Fingerprint::of(key);
        self.keys.contains_key(&fingerprint) || self.retired.contains(&fingerprint)
    }

    pub(crate) fn key(&self, fingerprint: Option<&Fingerprint>) -> Option<&str> {
        self.keys.get(fingerprint?).map(String::as_str)
    }

    /// Returns the key in use, or an empty string if there is none.
    pub(crate) fn current(&self, kind: KeyKind) -> &str {
        self.key(self.slot(kind).current.as_ref()).unwrap_or_default()
    }

    /// Returns all keys of a kind, beginning with the current one.
    pub(crate) fn trusted(&self, kind: KeyKind) -> impl Iterator<Item = &str> {
        self.slot(kind).all().filter_map(|key| self.key(Some(key)))
    }

    /// Returns the authority of the API servers' certificates, with its key.
    pub(crate) fn serving_authority(&self) -> &str {
        self.key(self.slot(KeyKind::Authority).previous.as_ref()).unwrap_or_else(|| self.current(KeyKind::Authority))
    }

    /// Returns the validity of the authority that a rotation is introducing, or has switched to.
    pub(crate) fn new_authority(&self) -> Option<Validity> {
        let Slot { next, current, previous } = self.slot(KeyKind::Authority);
        let new = next.as_ref().or(current.as_ref().filter(|_| previous.is_some()));
        Some(rt::tls::read(self.key(new)?).ok()?.validity)
    }

    /// Returns whether the next authority was created with a wrong clock, so that no client would accept it at `now`.
    pub(crate) fn is_next_authority_invalid(&self, now: Timestamp) -> bool {
        self.slot(KeyKind::Authority).next.is_some()
            && self.new_authority().is_some_and(|validity| !(validity.from..validity.until).contains(&now))
    }

    pub(crate) fn roots(&self) -> Roots {
        let serving = self.serving_authority();
        let others = self.trusted(KeyKind::Authority).filter(|other| *other != serving);
        Roots {
            issuer: identity::split(self.current(KeyKind::Authority)),
            serving: identity::split(serving),
            bundle: [serving].into_iter().chain(others).map(|pem| identity::split(pem).certificate).collect(),
        }
    }

    pub(crate) fn admin_token(&self) -> &str {
        self.current(KeyKind::AdminToken)
    }

    pub(crate) fn join_secrets(&self) -> Secrets {
        let [server, agent] = [KeyKind::ServerToken, KeyKind::AgentToken].map(|kind| self.current(kind).to_owned());
        Secrets { server, agent }
    }

    /// Returns the token to join as `role`.
    pub(crate) fn token(&self, role: Role) -> Result<JoinToken, TlsError> {
        let hash = public_key_hash(self.serving_authority())?;
        Ok(JoinToken { role, hash, secret: self.join_secrets().of(role).to_owned() })
    }

    /// Returns whether a public key hash, as in a join token, belongs to a current or former authority of this cluster.
    pub(crate) fn recognizes(&self, hash: &str) -> bool {
        self.authority_hashes().any(|own| own == hash)
    }

    /// Returns the hashes of the trusted authorities, and then those of the dropped ones.
    pub(crate) fn authority_hashes(&self) -> impl Iterator<Item = String> {
        let trusted = self.trusted(KeyKind::Authority).filter_map(|pem| public_key_hash(pem).ok());
        trusted.chain(self.former_authorities.iter().cloned())
    }

    /// Returns whether the required keys are present and match their fingerprints.
    pub(crate) fn is_intact(&self) -> bool {
        KeyKind::REQUIRED.into_iter().all(|kind| self.slot(kind).current.is_some() && self.holds(self.slot(kind)))
            && self.keys.iter().all(|(fingerprint, key)| Fingerprint::of(key) == *fingerprint)
    }
}

/// Omits the keys, so that they never appear in logs.
impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").field("slots", &self.slots).finish_non_exhaustive()
    }
}

impl ForServer {
    /// Returns the keys for a joining server of any version.
    pub(crate) fn of(keyring: &Keyring) -> Self {
        Self {
            authority_key: keyring.roots().serving.key,
            admin: keyring.admin_token().to_owned(),
            secrets: keyring.join_secrets(),
            token_key: keyring.current(KeyKind::ServiceAccountKey).to_owned(),
            keyring: Some(keyring.clone()),
        }
    }

    /// Returns the keys that a server of any version has sent with the certificate of its `authority`.
    pub(crate) fn keyring(&self, authority: &str) -> Keyring {
        self.keyring.clone().unwrap_or_else(|| {
            let mut keyring = Keyring::default();
            keyring.replace(KeyKind::ServerToken, self.secrets.server.clone());
            keyring.replace(KeyKind::AgentToken, self.secrets.agent.clone());
            keyring.replace(KeyKind::AdminToken, self.admin.clone());
            keyring.replace(KeyKind::Authority, format!("{authority}{}", self.authority_key));
            let token_key = if self.token_key.is_empty() { &self.authority_key } else { &self.token_key };
            keyring.replace(KeyKind::ServiceAccountKey, token_key.clone());
            keyring
        })
    }
}
