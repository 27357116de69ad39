//! Classifies handshake errors that are caused by the server's certificate.

use rustls::CertificateError;
use std::io;

/// Returns whether the server's certificate is not yet or no longer valid by this machine's clock.
pub fn is_outside_validity(error: &io::Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(cause(error), Some(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }))
}

/// Returns whether the server's certificate does not cover the requested name.
pub fn is_for_other_names(error: &io::Error) -> bool {
    matches!(cause(error), Some(CertificateError::NotValidForNameContext { .. }))
}

fn cause(error: &io::Error) -> Option<&CertificateError> {
    let rustls::Error::InvalidCertificate(cause) = error.get_ref()?.downcast_ref::<rustls::Error>()? else {
        return None;
    };
    Some(cause)
}
