//! Client configurations from kubeconfig files, as kubectl reads them.

use client::ClientConfig;
use std::fs;
use std::path::{Path, PathBuf};

/// Reasons why a kubeconfig cannot be used. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    #[error("cannot read {path}: {error}")]
    Unreadable { path: PathBuf, error: std::io::Error },
    #[error("{path} is not a usable kubeconfig: {why}")]
    Unusable { path: PathBuf, why: String },
}

/// Returns the client configuration for the current context of a kubeconfig.
///
/// # Errors
/// Fails if the file cannot be read, is incomplete, or has credentials that only another program can produce.
pub fn client_config(path: &Path) -> Result<ClientConfig, KubeconfigError> {
    let bytes = fs::read(path).map_err(|error| KubeconfigError::Unreadable { path: path.to_owned(), error })?;
    let directory = path.parent().unwrap_or(Path::new(""));
    let read = |file: &str| fs::read_to_string(directory.join(file)).map_err(|error| format!("{file}: {error}"));
    client::kubeconfig::parse(&bytes, &read).map_err(|why| KubeconfigError::Unusable { path: path.to_owned(), why })
}
