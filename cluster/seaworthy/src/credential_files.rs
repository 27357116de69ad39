//! The files from which an operator takes credentials: the administrator's kubeconfig and the join tokens.

use crate::files;
use crate::join::{ClusterSecrets, Role};
use crate::kubeconfig::{self, KubeconfigCredentials};
use crate::process_error::ProcessError;
use rt::disk::Dir;

/// The places of these files.
#[derive(Clone)]
pub(crate) struct CredentialFiles {
    pub(crate) dir: Dir,
    /// Path of the kubeconfig.
    pub(crate) kubeconfig: String,
    /// `host:port` of the API server in the kubeconfig.
    pub(crate) api_server: String,
}

impl CredentialFiles {
    /// Writes the files that differ from `shared`.
    pub(crate) async fn write(&self, shared: &ClusterSecrets) -> Result<(), ProcessError> {
        let admin = KubeconfigCredentials::Token(shared.admin.clone());
        let text = kubeconfig::text(&self.api_server, shared.authority.certificate(), &admin);
        kubeconfig::write(&self.kubeconfig, &text).await?;
        for role in [Role::Server, Role::Agent] {
            let name = token_file(role);
            let written = files::replace(&self.dir, &name, &format!("{}\n", shared.token(role)?)).await;
            written.map_err(|error| ProcessError::Io { file: format!("{}/{name}", self.dir.path()), error })?;
        }
        Ok(())
    }
}

/// Returns the name of the file with a role's join token.
pub(crate) fn token_file(role: Role) -> String {
    format!("{}-token", role.name())
}
