//! The settings that `up` and `server` have in common.

use crate::server::backup::Schedule;
use apiserver::{AdmissionPlugins, AuditConfig, Build, IssuerConfig, OidcConfig};
use roles::{Disabled, Failover};

/// Settings of a store's member and its control plane, none of which is required.
#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    /// The etcd that holds the state instead of an embedded store.
    pub etcd: Option<etcd::Config>,
    /// Bytes of keys and values above which the store only accepts requests that free space; `None` for its default.
    pub quota_bytes: Option<u64>,
    /// Approximate number of requests that the API server handles at once; `None` for the default.
    pub max_requests_in_flight: Option<usize>,
    /// Admission plugins that are off by default.
    pub admission_plugins: AdmissionPlugins,
    /// File with the keys that encrypt Secrets; `None` for the one used at the last start, initially in the data
    /// directory.
    pub encryption_key_file: Option<String>,
    /// Components that do not run, the same for all servers.
    pub disabled: Disabled,
    /// DNS name of the load balancer of Ingresses, the same for all servers.
    pub ingress_hostname: Option<String>,
    /// Timeouts that replace those of the cluster.
    pub failover: Option<Failover>,
    /// The issuer of service account tokens, the same for all servers.
    pub issuer: IssuerConfig,
    /// The settings of `--cloud aws`, which `up` does not have.
    pub aws: Option<crate::server::aws::ServerSettings>,
    /// Profiles of the scheduler.
    pub scheduler: scheduler::Profiles,
    /// A hash of the file with those profiles, by which servers compare them; `None` for the default ones.
    pub scheduler_fingerprint: Option<String>,
    pub snapshots: Schedule,
    /// The audit log, if there is one.
    pub audit: Option<AuditConfig>,
    /// External identity provider, the same for all servers.
    pub oidc: Option<OidcConfig>,
    /// The commit that the program was built from, for `/version`.
    pub build: Build,
}
