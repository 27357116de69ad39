//! `cluster.json`: the servers that a data directory knows of.

use crate::files;
use crate::process_error::ProcessError;
use crate::processes::Named;
use rt::disk::Dir;
use serde::{Deserialize, Serialize};
use std::io;

const FILE: &str = "cluster.json";

/// The cluster as its server saw it last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownCluster {
    pub(crate) own: Named,
    pub(crate) others: Vec<Named>,
}

impl KnownCluster {
    /// Reads the file, if there is one.
    pub(crate) async fn read(dir: &Dir) -> Result<Option<Self>, ProcessError> {
        let text = files::read(dir, FILE).await.map_err(|error| failed(dir, error))?;
        text.map(|text| serde_json::from_str(&text).map_err(|error| failed(dir, error.into()))).transpose()
    }

    pub(crate) async fn write(&self, dir: &Dir) -> Result<(), ProcessError> {
        let text = serde_json::to_string_pretty(self).map_err(|error| failed(dir, error.into()))?;
        files::replace(dir, FILE, &text).await.map_err(|error| failed(dir, error))
    }

    /// Returns the addresses of all API servers, beginning with this one.
    pub(crate) fn api_servers(&self) -> Vec<String> {
        [&self.own].into_iter().chain(&self.others).map(|server| server.api.clone()).collect()
    }
}

fn failed(dir: &Dir, error: io::Error) -> ProcessError {
    ProcessError::Io { file: format!("{}/{FILE}", dir.path()), error }
}
