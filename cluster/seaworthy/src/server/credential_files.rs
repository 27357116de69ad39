//! The files from which an operator takes credentials: the administrator's kubeconfig and the join tokens.

use crate::pki::join::{JoinToken, Role};
use crate::pki::keyring::Keyring;
use crate::pki::kubeconfig::{self, KubeconfigCredentials};
use crate::server::ServerProcessError;
use crate::server::keys::ClusterSecrets;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use roles::files;
use rt::disk::Dir;
use rt::tls::public_key_hash;
use std::path::PathBuf;

/// File with the former server tokens, one per line, oldest first.
const FORMER_TOKENS: &str = "former-server-tokens";

/// The locations of the credential files.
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
    pub(crate) async fn write(&self, shared: &ClusterSecrets) -> Result<(), ServerProcessError> {
        let keyring = shared.keyring();
        self.refresh_kubeconfig(&keyring)
            .await
            .map_err(|error| ServerProcessError::Io { file: self.kubeconfig.clone(), error })?;
        let admin = KubeconfigCredentials::Token(keyring.admin_token().to_owned());
        let text = kubeconfig::text(&self.api_server, &keyring.roots().bundle, &admin);
        // The file in the data directory is this server's, even if it was written for provisional keys.
        let absolute = |path| rt::process::absolute(path).map(PathBuf::from).ok();
        if absolute(files::split(&self.kubeconfig).0) != absolute(self.dir.path()) {
            kubeconfig::require_same_cluster(&self.kubeconfig, &text).await?;
        }
        kubeconfig::write(&self.kubeconfig, &text).await?;
        let kept = self.keep_former_token(&keyring.token(Role::Server)?).await;
        kept.map_err(|error| ServerProcessError::Io { file: format!("{}/{FORMER_TOKENS}", self.dir.path()), error })?;
        for role in [Role::Server, Role::Agent] {
            let name = token_file(role);
            let written = files::replace(&self.dir, &name, &format!("{}\n", keyring.token(role)?)).await;
            written.map_err(|error| ServerProcessError::Io { file: format!("{}/{name}", self.dir.path()), error })?;
        }
        Ok(())
    }

    /// Saves a replaced server token before its file is overwritten, because older snapshots cannot be decrypted
    /// without it.
    async fn keep_former_token(&self, current: &JoinToken) -> std::io::Result<()> {
        let written = files::read(&self.dir, &token_file(Role::Server)).await?;
        let written = written.and_then(|text| text.parse::<JoinToken>().ok());
        let Some(former) = written.filter(|token| token != current) else { return Ok(()) };
        let kept = files::read(&self.dir, FORMER_TOKENS).await?.unwrap_or_default();
        if kept.contains(&former.secret) {
            return Ok(());
        }
        files::replace(&self.dir, FORMER_TOKENS, &format!("{kept}{former}\n")).await
    }

    /// Replaces former keys in the kubeconfig. Once kubectl has rewritten the file, only its keys show that it is ours.
    async fn refresh_kubeconfig(&self, keyring: &Keyring) -> std::io::Result<()> {
        let (dir, name) = files::split(&self.kubeconfig);
        let dir = Dir::open(dir).await?;
        // A read error is reported later, when the file is written.
        let Ok(Some(text)) = files::read(&dir, name).await else { return Ok(()) };
        let is_ours = |data: &str| {
            let pem = STANDARD.decode(data).unwrap_or_default();
            public_key_hash(&String::from_utf8_lossy(&pem)).is_ok_and(|hash| keyring.recognizes(&hash))
        };
        let refreshed = |line: &str| match line.trim().split_once(": ") {
            Some(("token", token)) if keyring.knows(token) => line.replace(token, keyring.admin_token()),
            Some(("certificate-authority-data", data)) if is_ours(data) => {
                line.replace(data, &STANDARD.encode(keyring.roots().bundle))
            }
            Some(_) | None => line.to_owned(),
        };
        files::replace(&dir, name, &text.split_inclusive('\n').map(refreshed).collect::<String>()).await
    }
}

/// Returns the name of the file with a role's join token.
pub(crate) fn token_file(role: Role) -> String {
    format!("{}-token", role.name())
}
