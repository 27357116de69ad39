//! Certificates in Secrets.

use api::ObjectExt;
use api::core::v1::Secret;
use client::Caches;
use client::cache::Id;
use rt::tls::{Pair, ServerCertificate, TlsError};
use std::collections::BTreeMap;

/// A certificate from a Secret.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    /// UID and version of the Secret.
    version: (String, String),
    pub(crate) key: ServerCertificate,
    /// The hosts that it names, which may begin with `*.`.
    pub(super) names: Vec<String>,
    pub(super) common_name: String,
}

/// Equal if they come from the same version of a Secret.
impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.version == other.version
    }
}

/// The certificates that Ingresses use, so that each is parsed once.
#[derive(Debug, Default)]
pub(super) struct Certificates(BTreeMap<Id, Certificate>);

impl Certificates {
    /// Returns the certificate in a Secret; `None` on a host without TLS.
    ///
    /// # Errors
    /// Returns a description of the problem with the Secret.
    pub(super) fn get(&mut self, caches: &Caches, namespace: &str, name: &str) -> Result<Option<Certificate>, String> {
        let id = (namespace.into(), name.into());
        let Some(secret) = caches.get::<Secret>(namespace, name) else {
            self.0.remove(&id);
            return Err(format!("there is no Secret {name} of type kubernetes.io/tls; create it"));
        };
        let version = (secret.uid().to_owned(), secret.resource_version().to_owned());
        if let Some(known) = self.0.get(&id).filter(|known| known.version == version) {
            return Ok(Some(known.clone()));
        }
        self.0.remove(&id);
        match parse(secret, version) {
            Ok(certificate) => {
                self.0.insert(id, certificate.clone());
                Ok(Some(certificate))
            }
            Err(TlsError::Unsupported) => Ok(None),
            Err(error) => {
                Err(format!("the Secret {name} has no usable certificate: {error}; correct tls.crt and tls.key"))
            }
        }
    }

    /// Returns the default certificate, if its Secret exists.
    pub(super) fn default_one(&mut self, caches: &Caches) -> Option<Result<Certificate, String>> {
        let (namespace, name) = api::ingress::DEFAULT_CERTIFICATE;
        caches.get::<Secret>(namespace, name)?;
        self.get(caches, namespace, name).transpose()
    }

    /// Drops the certificates whose Secrets no longer exist.
    pub(super) fn retain(&mut self, caches: &Caches) {
        self.0.retain(|(namespace, name), _| caches.get::<Secret>(namespace, name).is_some());
    }
}

fn parse(secret: &Secret, version: (String, String)) -> Result<Certificate, TlsError> {
    let text = |key: &str| {
        let bytes = secret.data.as_ref().and_then(|data| data.get(key));
        bytes.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned()).unwrap_or_default()
    };
    let pair = Pair { certificate: text("tls.crt"), key: text("tls.key") };
    let key = ServerCertificate::new(&pair)?;
    // Certificates with unusual subjects work as well; only their names are not known here.
    let (names, common_name) = match rt::tls::read(&pair.certificate) {
        Ok(read) => (read.names, read.subject.common_name),
        Err(_) => Default::default(),
    };
    Ok(Certificate { version, key, names, common_name })
}
