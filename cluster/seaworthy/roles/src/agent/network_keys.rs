//! The certificate that an agent passes on to its gateway.

use rt::tls::Pair;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex};

/// The current client certificate of a node's network, for the agent's companion processes. All clones see a renewal.
#[derive(Clone)]
pub struct NetworkKeys(Arc<Mutex<(String, Keys)>>);

impl NetworkKeys {
    /// Creates a handle from the trusted CA certificates and a certificate with its key.
    pub fn new(authority: &str, keys: Keys) -> Self {
        Self(Arc::new(Mutex::new((authority.to_owned(), keys))))
    }

    /// Returns the authority's certificate, and the node's with its key.
    pub fn get(&self) -> (String, Keys) {
        rt::lock(&self.0).clone()
    }

    /// Replaces both, in all clones.
    pub fn set(&self, authority: &str, keys: Keys) {
        *rt::lock(&self.0) = (authority.to_owned(), keys);
    }
}

/// A certificate and its key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub certificate: String,
    pub key: String,
}

impl From<Pair> for Keys {
    fn from(Pair { certificate, key }: Pair) -> Self {
        Self { certificate, key }
    }
}

impl From<&Keys> for Pair {
    fn from(keys: &Keys) -> Self {
        Self { certificate: keys.certificate.clone(), key: keys.key.clone() }
    }
}
