//! What only servers have and controllers need to issue identities: keys, and the answer to who may ask.
//!
//! Without an issuer in their configuration, as in trials, controllers sign and approve nothing.

use api::certificates::v1::CertificateSigningRequestSpec;
use api::core::v1::ServiceAccount;
use rt::tls::Pair;
use std::fmt;
use std::sync::Arc;

/// Decides whether the sender of a request for a certificate may create this subresource of such requests.
pub type MayCreate = dyn Fn(&CertificateSigningRequestSpec, &str) -> bool + Send + Sync;

/// Signs the token of a service account that is kept in a Secret, by the name of the Secret.
pub type SignToken = dyn Fn(&ServiceAccount, &str) -> Result<String, String> + Send + Sync;

/// Means to issue identities. The default has none, and then nothing is approved or signed.
#[derive(Clone, Default)]
pub struct Issuer {
    /// The cluster's authority, which signs certificates.
    pub authority: rt::Live<Option<Pair>>,
    /// Upstream asks by a SubjectAccessReview.
    pub may_create: Option<Arc<MayCreate>>,
    /// Signs tokens of service accounts that are kept in Secrets.
    pub sign_token: Option<Arc<SignToken>>,
}

/// Omits all keys, so that they never appear in logs.
impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issuer").finish_non_exhaustive()
    }
}
