//! Functions of a build without TLS, which all fail with `Unsupported`.

use super::{Certificate, CertificateRequest, ClientTls, Pair, ServerCertificate, ServerTls, TlsError, Validity};
use std::collections::BTreeMap;

pub(super) fn authority(_: &str, _: Validity) -> Result<Pair, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn issue(_: &Pair, _: &CertificateRequest, _: Validity) -> Result<Pair, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn read(_: &str) -> Result<Certificate, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn public_key_hash(_: &str) -> Result<String, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn server(_: &Pair, _: &str, _: bool) -> Result<ServerTls, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn server_certificate(_: &Pair) -> Result<ServerCertificate, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn names(_: &ServerCertificate, _: &str) -> bool {
    false
}

pub(super) fn server_by_name(
    _: BTreeMap<String, ServerCertificate>,
    _: ServerCertificate,
) -> Result<ServerTls, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn pinned(_: &str) -> Result<ClientTls, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn outside(_: Option<&str>, _: Option<&Pair>) -> Result<ClientTls, TlsError> {
    Err(TlsError::Unsupported)
}

pub(super) fn client(_: &str, _: Option<&Pair>) -> Result<ClientTls, TlsError> {
    Err(TlsError::Unsupported)
}
