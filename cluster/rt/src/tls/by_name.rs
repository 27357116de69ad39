//! The certificates of a server that has several names.

use super::ServerCertificate;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct ByName {
    /// Certificates by host name, in lower case; the first label may be `*`.
    pub(super) certificates: BTreeMap<String, ServerCertificate>,
    pub(super) otherwise: ServerCertificate,
}

impl ByName {
    /// Returns the certificate for a name in lower case.
    fn find(&self, name: &str) -> &ServerCertificate {
        let wildcard = || self.certificates.get(&format!("*.{}", name.split_once('.')?.1));
        self.certificates.get(name).or_else(wildcard).unwrap_or(&self.otherwise)
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // rustls passes the name in lower case. No certificate has an empty name.
        Some(self.find(hello.server_name().unwrap_or_default()).0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;
    use crate::tls::{Validity, authority};

    #[test]
    fn exact_name_takes_precedence_and_wildcard_matches_one_label() {
        let at = |unix_ns| Timestamp { unix_ns };
        let pair = authority("any", Validity { from: at(0), until: at(1_000_000_000) }).unwrap();
        let certificate = || ServerCertificate::new(&pair).unwrap();
        let names = ["a.example.com", "*.example.com"];
        let names = names.into_iter().map(|name| (name.to_owned(), certificate())).collect();
        let server = ByName { certificates: names, otherwise: certificate() };
        let found = |name: &str| {
            let found = server.find(name);
            let named = server.certificates.iter().find(|(_, certificate)| Arc::ptr_eq(&certificate.0, &found.0));
            named.map_or("-", |(name, _)| name)
        };
        assert_eq!(found("a.example.com"), "a.example.com");
        assert_eq!(found("b.example.com"), "*.example.com");
        assert_eq!(["c.b.example.com", "example.com", "com", ""].map(found), ["-"; 4]);
    }
}
