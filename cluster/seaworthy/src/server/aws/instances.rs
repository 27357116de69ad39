//! Authenticates EC2 instances that ask to join as nodes.
//!
//! **Invariant:** a proof yields only the certificates of its own instance, and only at that instance's address
//! (`an_instance_joins_by_its_role_and_only_as_itself`).

use crate::pki::join::{JoinRequest, PROVEN, Role};
use api::Status;
use apiserver::{Authenticator, BoxFuture, ConnectionInfo, User};
use cloud::aws::{Aws, Proof, Session};
use cloud::{Cloud, ErrorKind, Instance, InstanceState, tags};
use rt::lock;
use rt::time::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The only path at which a proof is accepted.
const PATH: &str = "/seaworthy/join/agent";

/// Attribute of the user with the ID and the address of its instance.
const ATTRIBUTE: &str = "seaworthy.dev/instance";

/// Rate limit window. Any client can trigger a call to STS, so each address gets one attempt per window.
const WINDOW: Duration = Duration::from_secs(1);

/// Maximum number of attempts from all addresses in a [`WINDOW`]: half of EC2's read rate limit for an account.
const MAX_ATTEMPTS: usize = 10;

/// An authenticator that accepts instance proofs in addition to the credentials of an inner one.
pub(super) struct InstanceAuthenticator {
    inner: Arc<dyn Authenticator>,
    aws: Aws,
    roles: Vec<String>,
    attempts: Mutex<BTreeMap<IpAddr, Instant>>,
}

impl Authenticator for InstanceAuthenticator {
    fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, Status> {
        self.inner.authenticate(connection)
    }

    fn user_of_token(&self, token: &str) -> Option<User> {
        self.inner.user_of_token(token)
    }

    fn needs_current_state(&self, token: &str, path: &str) -> bool {
        self.inner.needs_current_state(token, path)
    }

    fn verify_remotely<'a>(
        &'a self,
        token: &'a str,
        connection: &ConnectionInfo<'_>,
    ) -> Option<BoxFuture<'a, Result<User, Status>>> {
        if connection.path != PATH {
            return None;
        }
        let (proof, peer) = (Proof::parse(token)?, connection.peer.ip().to_canonical());
        Some(Box::pin(async move {
            self.count_attempt(peer)?;
            let user = self.identify(&proof, peer).await;
            user.inspect_err(|error| tracing::warn!(%peer, %error, "cannot admit an instance"))
        }))
    }
}

impl InstanceAuthenticator {
    pub(super) fn new(inner: Arc<dyn Authenticator>, aws: &Aws, roles: &[String]) -> Self {
        Self { inner, aws: aws.clone(), roles: roles.to_vec(), attempts: Mutex::default() }
    }

    fn count_attempt(&self, peer: IpAddr) -> Result<(), Status> {
        let mut attempts = lock(&self.attempts);
        attempts.retain(|_, at| at.elapsed() < WINDOW);
        if attempts.len() == MAX_ATTEMPTS || attempts.contains_key(&peer) {
            return Err(Status::new(429, "TooManyRequests", "too many attempts to join; the server's log has details"));
        }
        attempts.insert(peer, Instant::now());
        Ok(())
    }

    async fn identify(&self, proof: &Proof<'_>, peer: IpAddr) -> Result<User, Status> {
        let session = self.aws.verify(proof).await.map_err(|error| match &*error.code {
            "SignatureDoesNotMatch" if error.kind != ErrorKind::Clock => forbidden(format!(
                "STS answered SignatureDoesNotMatch (request ID {}); the agent needs the servers' region and \
                 --aws-cluster",
                error.request_id.unwrap_or_default()
            )),
            _ => failed("the instance's identity is not confirmed", &error),
        })?;
        check_session(&session, &self.aws.machine().account, &self.roles)?;
        let instance = self.aws.instance(&session.name).await;
        let instance = instance.map_err(|error| failed("the server cannot look up the instance", &error))?;
        check_instance(&session.name, instance.as_ref(), self.aws.cluster(), peer)?;
        let mut user = User::new(&Role::Agent.user(), &[]);
        user.extra.insert(PROVEN.to_owned(), Vec::new());
        user.extra.insert(ATTRIBUTE.to_owned(), vec![session.name, peer.to_string()]);
        Ok(user)
    }
}

fn check_session(Session { account, role, .. }: &Session, own_account: &str, roles: &[String]) -> Result<(), Status> {
    if account != own_account {
        return Err(forbidden(format!("the account {account} is not that of the servers")));
    }
    if !roles.contains(role) {
        return Err(forbidden(format!("the role {role} may not join; use one that servers have as --aws-node-role")));
    }
    Ok(())
}

/// EC2 may list a new instance and its tags late, so their absence results in a 503, which agents retry.
fn check_instance(id: &str, instance: Option<&Instance>, cluster: &str, peer: IpAddr) -> Result<(), Status> {
    let Some(instance) = instance.filter(|instance| instance.tags.contains_key(tags::CLUSTER)) else {
        return Err(Status::unavailable(format!("EC2 does not list {id} with the tag {} yet", tags::CLUSTER)));
    };
    if !tags::belong_to(&instance.tags, cluster) {
        return Err(forbidden(format!("the tag {} of {id} names another cluster", tags::CLUSTER)));
    }
    if !matches!(instance.state, InstanceState::Pending | InstanceState::Running) {
        return Err(forbidden(format!("{id} is not running")));
    }
    if instance.address != Some(peer) {
        let remedy = "connect to the servers directly, without a load balancer or NAT";
        return Err(forbidden(format!("{peer} is not the primary address of {id}; {remedy}")));
    }
    Ok(())
}

/// Checks that an instance requests only its own name and address.
pub(crate) fn check_request(user: &User, request: &JoinRequest) -> Result<(), Status> {
    match user.extra.get(ATTRIBUTE).map(Vec::as_slice) {
        Some([id, address]) if *id != request.name || address.parse().ok() != request.ip => {
            Err(forbidden(format!("this instance may only join as node {id} at {address}")))
        }
        Some(_) | None => Ok(()),
    }
}

fn failed(context: &str, error: &cloud::Error) -> Status {
    let message = format!("{context}: {error}");
    let is_transient = matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Throttled);
    if is_transient { Status::unavailable(message) } else { forbidden(message) }
}

fn forbidden(message: String) -> Status {
    Status::new(403, "Forbidden", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloud::Tags;
    use rt::time::Timestamp;

    const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn code(result: Result<(), Status>) -> u16 {
        result.map_or_else(|status| status.code, |()| 200)
    }

    #[test]
    fn a_role_is_accepted_only_in_the_servers_account() {
        let check = |account: &str, role: &str| {
            let session = Session { account: account.into(), role: role.into(), name: "i-1".into() };
            code(check_session(&session, "1", &["node".to_owned()]))
        };
        assert_eq!([check("1", "node"), check("2", "node"), check("1", "nodes")], [200, 403, 403]);
    }

    #[test]
    fn only_a_live_instance_of_the_cluster_joins_and_a_new_one_may_retry() {
        let check = |change: fn(&mut Instance)| {
            let mut instance = Instance {
                id: "i-1".into(),
                state: InstanceState::Running,
                zone: String::new(),
                instance_type: String::new(),
                address: Some(PEER),
                launched: Timestamp { unix_ns: 0 },
                devices: Vec::new(),
                tags: tags::with_cluster(&Tags::new(), "ours"),
            };
            change(&mut instance);
            code(check_instance("i-1", Some(&instance), "ours", PEER))
        };
        assert_eq!([check(|_| {}), check(|it| it.state = InstanceState::Pending)], [200, 200]);
        assert_eq!([check(|it| it.tags.clear()), code(check_instance("i-1", None, "ours", PEER))], [503, 503]);
        assert_eq!(check(|it| it.tags = tags::with_cluster(&it.tags, "theirs")), 403);
        assert_eq!(check(|it| it.state = InstanceState::ShuttingDown), 403);
        assert_eq!(check(|it| it.address = Some([10, 0, 0, 2].into())), 403);
    }

    #[test]
    fn an_instance_gets_no_other_name_or_address() {
        let mut user = User::new(&Role::Agent.user(), &[]);
        user.extra.insert(ATTRIBUTE.to_owned(), vec!["i-1".to_owned(), PEER.to_string()]);
        let check =
            |name: &str, ip| code(check_request(&user, &JoinRequest { name: name.into(), ip, ..Default::default() }));
        assert_eq!([check("i-1", Some(PEER)), check("i-2", Some(PEER))], [200, 403]);
        assert_eq!([check("i-1", Some([10, 0, 0, 2].into())), check("i-1", None)], [403, 403]);
    }
}
