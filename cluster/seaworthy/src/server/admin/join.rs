//! `POST /seaworthy/join/ROLE` and `/seaworthy/join/check`: see [`crate::pki::join`] and [`crate::server::nodes`].

use super::{Area, json, not_found, parse};
use crate::pki::MASTERS;
use crate::pki::join::{ForServer, JoinRequest, JoinResponse, PROVEN, Role, check_name, node_user};
use crate::server::keys::ClusterSecrets;
use crate::server::nodes::{NodeCertificates, Nodes};
use api::Status;
use apiserver::{BoxFuture, ExtensionRequest, ExtensionResponse, User};
use roles::PodRange;

/// The endpoint through which servers and agents join.
pub(crate) struct Join {
    pub(crate) shared: ClusterSecrets,
    pub(crate) nodes: Nodes,
    pub(crate) pods: PodRange,
}

impl Area for Join {
    fn answer<'a>(
        &'a self,
        rest: &'a str,
        request: ExtensionRequest<'a>,
    ) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async move {
            if !request.user.extra.contains_key(PROVEN) && !request.user.is_in(MASTERS) {
                let why =
                    format!("{} has shown neither a join token nor a certificate from joining", request.user.name);
                return Err(Status::new(403, "Forbidden", why));
            }
            let role = match (request.method, rest) {
                ("POST", "check") => return json(&self.nodes.check(request.user, &parse(&request)?).await?),
                ("POST", "server") => Role::Server,
                ("POST", "agent") => Role::Agent,
                ("POST", _) => return Err(Status::new(404, "NotFound", "the role must be `server` or `agent`")),
                _ => return Err(not_found()),
            };
            let join_request: JoinRequest = parse(&request)?;
            let (name, handle_join) = (&join_request.name, self.handle_join(role, request.user, &join_request).await);
            match &handle_join {
                Ok(_) => tracing::info!(name, role = rest, "welcome"),
                Err(error) if error.code < 500 => tracing::warn!(role = rest, %error, "refused a request to join"),
                Err(_) => {}
            }
            json(&handle_join?)
        })
    }

    fn admits(&self, _user: &User) -> bool {
        true
    }
}

impl Join {
    async fn handle_join(&self, role: Role, user: &User, join_request: &JoinRequest) -> Result<JoinResponse, Status> {
        check_name(&join_request.name)?;
        crate::server::aws::instances::check_request(user, join_request)?;
        let is_itself = role == Role::Agent && user.name == node_user(&join_request.name);
        if user.name != role.user() && !user.is_in(MASTERS) && !is_itself {
            let why = format!("{} may not join as {} {}", user.name, role.name(), join_request.name);
            return Err(Status::new(403, "Forbidden", why));
        }
        // Read first: if a rotation races with this request, the agent reports the older revision and renews again.
        let trust = self.shared.authority.revision();
        let keys = match role {
            Role::Server => {
                JoinResponse { server: Some(ForServer::of(&self.shared.keyring())), ..JoinResponse::default() }
            }
            Role::Agent => {
                let NodeCertificates { agent, network, server } = self.nodes.admit(user, join_request).await?;
                JoinResponse {
                    agent: Some(agent),
                    agent_network: Some(network),
                    agent_server: server,
                    ..JoinResponse::default()
                }
            }
        };
        let servers = self.nodes.api.servers.get().addresses.clone();
        let (pod_cidr, service_cidr) = (self.pods.to_string(), self.nodes.api.service_cidr.to_string());
        let authority = self.shared.authority.certificate();
        Ok(JoinResponse { authority, trust, servers, pod_cidr, service_cidr, ..keys })
    }
}

/// Rejects join requests, since servers and agents cannot join `up`.
pub(crate) struct NoJoining;

impl Area for NoJoining {
    fn answer<'a>(&'a self, _: &'a str, _: ExtensionRequest<'a>) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        let message =
            "`seaworthy up` takes no other machines; stop it, and start `seaworthy server` on its data directory";
        Box::pin(async move { Err(Status::new(404, "NotFound", message)) })
    }

    fn admits(&self, _: &User) -> bool {
        true
    }
}
