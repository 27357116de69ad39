//! The command `seaworthy kubeconfig`, which issues credentials for a user.

use super::up::default_dir;
use super::{ClusterArgs, Failure};
use crate::cli::args::KubeconfigArgs;
use crate::cli::console::{note, say};
use crate::pki::identity::Authority;
use crate::pki::kubeconfig::{self, KubeconfigCredentials};
use crate::server::membership::KnownCluster;
use rt::time::Timestamp;

/// Prints a kubeconfig with a new certificate, and prints the user's roles on standard error.
///
/// # Errors
/// Returns a one-sentence error message.
pub async fn print(args: KubeconfigArgs, [data_home, home]: [Option<String>; 2]) -> Result<(), String> {
    let prefix = apiserver::RESERVED_PREFIX;
    if let Some(name) = args.group.iter().chain([&args.user]).find(|name| name.starts_with(prefix)) {
        return Err(format!(
            "{name} is reserved for the cluster itself; choose a name that does not begin with {prefix}"
        ));
    }
    let dir = match (args.data_dir, default_dir(data_home, home)) {
        (Some(dir), _) => dir,
        (None, Some(of_up)) if rt::fs::metadata(&of_up).await.is_ok() => of_up,
        (None, _) => {
            ClusterArgs::default().data_dir().await.map_err(|(Failure::Usage(why) | Failure::Failed(why))| why)?
        }
    };
    let authority = Authority::existing(&dir).await.map_err(|error| error.to_string())?;
    let issued = authority.client_pair(&args.user, args.group.as_deref(), Timestamp::now());
    let pair = issued.map_err(|error| error.to_string())?;
    let server = match args.server {
        Some(server) => server,
        None => api_server_of(&dir).await?,
    };
    let text = kubeconfig::text(&server, &authority.certificate(), &KubeconfigCredentials::Certificate(pair));
    say(text.trim_end()).map_err(|error| error.to_string())?;
    let (user, group) = (&args.user, args.group.as_deref());
    let roles = crate::pki::rights::roles_of(&dir, &authority, &server, user, group).await;
    note(&describe_roles(user, group, roles));
    Ok(())
}

/// Returns `host:port` of a data directory's API server. Older releases did not record it, so this falls back to the
/// default of `up`.
async fn api_server_of(dir: &str) -> Result<String, String> {
    let known = KnownCluster::read(dir).await.map_err(|error| error.to_string())?;
    Ok(known.map_or("127.0.0.1:6443".to_owned(), |known| known.own.api))
}

/// Describes a user's roles, and how to grant one.
fn describe_roles(user: &str, group: Option<&str>, roles: Result<Vec<String>, String>) -> String {
    match roles {
        _ if group == Some("system:masters") => format!("{user} may do anything, because of the group system:masters"),
        Ok(roles) if roles.is_empty() => format!(
            "{user} has no role yet; to give it one: kubectl create rolebinding {user} --clusterrole=edit \
             --user={user} --namespace=default"
        ),
        Ok(roles) => format!("roles of {user}: {}", roles.join(", ")),
        Err(error) => format!("cannot ask the API server which roles {user} has: {error}"),
    }
}
