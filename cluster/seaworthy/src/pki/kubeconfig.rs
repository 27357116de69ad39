//! Kubeconfigs: the address and the credentials that kubectl and other clients need.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use remedy::Remedy;
use roles::files;
use rt::disk::Dir;
use rt::task::BoxFuture;
use rt::tls::Pair;
use std::io;

/// Name of the cluster, the user and the context in a kubeconfig.
const NAME: &str = "seaworthy";

/// First line of a kubeconfig, by which this program recognizes its own files.
const HEADER_LINE: &str = "# Written by seaworthy, which replaces this file as a whole.";

/// The credentials of a client.
#[derive(Clone, Debug)]
pub enum KubeconfigCredentials {
    Token(String),
    Certificate(Pair),
}

/// Returns a kubeconfig for the API server at `server`, `host:port`, whose certificate is from `authority` (in PEM).
///
/// Clients verify a name that no node can have, since a node may hold a certificate for an address later reused by a
/// server.
pub fn text(server: &str, authority: &str, credentials: &KubeconfigCredentials) -> String {
    let data = |pem: &str| STANDARD.encode(pem);
    let user = match credentials {
        KubeconfigCredentials::Token(token) => format!("token: {token}"),
        KubeconfigCredentials::Certificate(pair) => {
            format!("client-certificate-data: {}\n    client-key-data: {}", data(&pair.certificate), data(&pair.key))
        }
    };
    format!(
        "{HEADER_LINE}
apiVersion: v1
kind: Config
clusters:
- name: {NAME}
  cluster:
    server: https://{server}
    certificate-authority-data: {}
    tls-server-name: kubernetes
users:
- name: {NAME}
  user:
    {user}
contexts:
- name: {NAME}
  context:
    cluster: {NAME}
    user: {NAME}
current-context: {NAME}
",
        data(authority)
    )
}

/// An error writing a kubeconfig. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The existing file was not written by this program.
    #[error("{0} was not written by seaworthy and is not overwritten; {remedy}", remedy = Remedy::MoveFileAway)]
    Foreign(String),
    /// The existing file may be the only access to its cluster.
    #[error("{0} is the kubeconfig of another cluster and is not overwritten; move it away, or change --kubeconfig")]
    OtherCluster(String),
    /// Reading or writing the file failed.
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
}

/// Writes a kubeconfig to `path`, readable by its owner only. Does not overwrite a file from another program.
///
/// # Errors
/// If this fails, nothing was written.
pub fn write<'a>(path: &'a str, text: &'a str) -> BoxFuture<'a, Result<(), WriteError>> {
    Box::pin(async move {
        let io = |error| WriteError::Io { path: path.to_owned(), error };
        let (dir, name) = files::split(path);
        let dir = Dir::open(dir).await.map_err(io)?;
        let foreign = || WriteError::Foreign(path.to_owned());
        let existing = files::read(&dir, name).await;
        match existing
            .map_err(|error| if error.kind() == io::ErrorKind::InvalidData { foreign() } else { io(error) })?
        {
            Some(existing) if existing == text => Ok(()),
            Some(existing) if !existing.starts_with(HEADER_LINE) && !files::is_remnant(&existing, HEADER_LINE) => {
                let ours = updated(&existing, text).ok_or_else(foreign)?;
                if ours == existing { Ok(()) } else { files::replace(&dir, name, &ours).await.map_err(io) }
            }
            Some(_) | None => files::replace(&dir, name, text).await.map_err(io),
        }
    })
}

/// Fails if this program has written the file at `path` for a cluster with another authority than `text` has.
///
/// # Errors
/// Returns [`WriteError::OtherCluster`]. [`write()`] reports a file that cannot be read.
pub(crate) async fn require_same_cluster(path: &str, text: &str) -> Result<(), WriteError> {
    let existing = files::peek(path).await.ok().flatten().unwrap_or_default();
    let existing = String::from_utf8_lossy(&existing);
    // A line that is cut off names no cluster.
    let (whole_lines, _) = existing.rsplit_once('\n').unwrap_or_default();
    let authority = whole_lines.lines().find(|line| line.trim_start().starts_with("certificate-authority-data: "));
    if existing.starts_with(HEADER_LINE) && authority.is_some_and(|line| !text.lines().any(|ours| ours == line)) {
        return Err(WriteError::OtherCluster(path.to_owned()));
    }
    Ok(())
}

/// Updates the server's address in a kubeconfig that `kubectl config` has rewritten, which drops the first line.
/// Returns `None` if the file does not have this cluster and this user's credentials.
fn updated(existing: &str, text: &str) -> Option<String> {
    let value = |line: &str, key: &str| line.trim_start_matches([' ', '-']).strip_prefix(key).map(str::to_owned);
    let find = |key: &str| text.lines().find_map(|line| value(line, key));
    let authority = find("certificate-authority-data: ")?;
    let credential = find("token: ").or_else(|| find("client-certificate-data: "))?;
    let server = find("server: ")?;
    let is_known = existing.contains(&credential);
    let mut lines: Vec<String> = existing.lines().map(str::to_owned).collect();
    let at = lines.iter().position(|line| value(line, "certificate-authority-data: ").as_ref() == Some(&authority))?;
    let beside = [at.checked_sub(1)?, at + 1];
    let at = beside.into_iter().find(|at| lines.get(*at).is_some_and(|line| value(line, "server: ").is_some()))?;
    let indent = lines[at].find("server: ")?;
    lines[at].replace_range(indent.., &format!("server: {server}"));
    is_known.then(|| lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn a_kubeconfig_has_all_that_a_client_needs() {
        let token = text("127.0.0.1:6443", "CA", &KubeconfigCredentials::Token("t0k3n".to_owned()));
        expect![[r#"
            # Written by seaworthy, which replaces this file as a whole.
            apiVersion: v1
            kind: Config
            clusters:
            - name: seaworthy
              cluster:
                server: https://127.0.0.1:6443
                certificate-authority-data: Q0E=
                tls-server-name: kubernetes
            users:
            - name: seaworthy
              user:
                token: t0k3n
            contexts:
            - name: seaworthy
              context:
                cluster: seaworthy
                user: seaworthy
            current-context: seaworthy
        "#]]
        .assert_eq(&token);
        let pair = Pair { certificate: "C".to_owned(), key: "K".to_owned() };
        let certificate = text("127.0.0.1:6443", "CA", &KubeconfigCredentials::Certificate(pair));
        assert!(
            certificate.contains("  user:\n    client-certificate-data: Qw==\n    client-key-data: Sw==\ncontexts"),
            "{certificate}"
        );
    }

    #[test]
    fn a_kubeconfig_that_kubectl_rewrote_is_kept_up_to_date() {
        let token = |server, token: &str| text(server, "CA", &KubeconfigCredentials::Token(token.to_owned()));
        let theirs = "clusters:\n- cluster:\n    certificate-authority-data: Q0E=\n    server: https://a:1\n  name: \
                      seaworthy\nusers:\n- name: seaworthy\n  user:\n    token: t\n- name: other\n";
        assert_eq!(updated(theirs, &token("a:1", "t")).as_deref(), Some(theirs));
        assert_eq!(updated(theirs, &token("b:2", "t")), Some(theirs.replace("a:1", "b:2")));
        assert_eq!(updated(theirs, &token("a:1", "other-token")), None);
        assert_eq!(updated(&theirs.replace("Q0E=", "Q0I="), &token("a:1", "t")), None);
    }
}
