//! The flags that `seaworthy up` and `seaworthy server` have in common.

use crate::cli::args::audit::AuditArgs;
use crate::cli::args::config_file::File;
use crate::cli::args::etcd::EtcdArgs;
use crate::cli::args::failover::FailoverArgs;
use crate::cli::args::issuer::IssuerArgs;
use crate::cli::args::oidc::OidcArgs;
use crate::cli::args::schedule::ScheduleArgs;
use crate::server::options::ServerOptions;
use apiserver::Build;
use clap::Args;
use roles::Disabled;

#[derive(Debug, Default, Args)]
pub struct OptionArgs {
    /// Maximum size of all keys and values in bytes. Above it, the store only accepts requests that free space.
    /// [default: about a quarter of the memory, at most 8Gi]
    #[arg(long, value_name = "BYTES")]
    pub quota_bytes: Option<String>,
    /// Approximate maximum number of concurrent requests to the API server, divided among priority levels as in
    /// Kubernetes. Watches count only until they are established. [default: 600]
    #[arg(long, value_name = "N")]
    pub max_requests_inflight: Option<String>,
    /// Admission plugins to enable in addition to the default ones, separated by commas: DenyServiceExternalIPs,
    /// OwnerReferencesPermissionEnforcement. The same for all servers.
    #[arg(long, value_name = "NAMES")]
    pub enable_admission_plugins: Option<String>,
    /// File in which this server keeps the keys that encrypt Secrets, for example on another disk. The server writes
    /// it. [default: the file used at the last start, initially DATA-DIR/encryption-keys]
    #[arg(long, value_name = "FILE")]
    pub encryption_key_file: Option<String>,
    /// Built-in components to turn off, separated by commas: ingress, servicelb, local-storage, scheduler, or a
    /// controller such as cronjob-controller. '*' runs only the API server, as suites written for envtest expect. Can
    /// be repeated. The same for all servers.
    #[arg(long, value_name = "NAMES")]
    pub disable: Vec<String>,
    /// KubeSchedulerConfiguration file with the scheduler's profiles, in YAML or JSON. The same for all servers.
    /// [default: one profile, default-scheduler, with the defaults of Kubernetes]
    #[arg(long, value_name = "FILE")]
    pub scheduler_config: Option<String>,
    /// DNS name of a load balancer in front of the nodes' ports 80 and 443. The status of Ingresses shows it instead of
    /// the nodes' addresses. The same for all servers.
    #[arg(long, value_name = "NAME")]
    pub ingress_hostname: Option<String>,
    #[command(flatten)]
    pub failover: FailoverArgs,
    #[command(flatten)]
    pub snapshots: ScheduleArgs,
    #[command(flatten)]
    pub audit: AuditArgs,
    #[command(flatten)]
    pub oidc: OidcArgs,
    #[command(flatten)]
    pub issuer: IssuerArgs,
    #[command(flatten)]
    pub etcd: EtcdArgs,
}

impl OptionArgs {
    /// Builds the options from the flags and the configuration file. `read` reads a file.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn options(
        self,
        file: &mut File<'_>,
        read: impl Fn(&str) -> Result<String, String>,
    ) -> Result<ServerOptions, String> {
        let quota = file.one(self.quota_bytes, "quota-bytes");
        let in_flight = file.one(self.max_requests_inflight, "max-requests-inflight");
        let plugins = file.one(self.enable_admission_plugins, "enable-admission-plugins");
        let scheduler = file.one(self.scheduler_config, "scheduler-config");
        let scheduler = scheduler.map(|setting| setting.read(|path| profiles(path, &read)));
        let (scheduler, scheduler_fingerprint) = scheduler.transpose()?.unwrap_or_default();
        let ingress = file.one(self.ingress_hostname, "ingress-hostname");
        let mut disabled = Disabled::default();
        for setting in file.all(self.disable, "disable") {
            setting.read(|names| names.split(',').try_for_each(|name| disabled.insert(name.trim())))?;
        }
        let oidc = self.oidc.config(file, &read)?;
        let etcd = self.etcd.config(file, &read)?;
        if etcd.is_some() && quota.is_some() {
            return Err("--quota-bytes is for the embedded store; set etcd's --quota-backend-bytes instead".to_owned());
        }
        Ok(ServerOptions {
            etcd,
            quota_bytes: quota.map(|setting| setting.read(bytes)).transpose()?,
            max_requests_in_flight: in_flight.map(|setting| setting.read(requests)).transpose()?,
            admission_plugins: plugins.map(|setting| setting.read(str::parse)).transpose()?.unwrap_or_default(),
            encryption_key_file: file.one(self.encryption_key_file, "encryption-key-file").map(|file| file.value),
            aws: None,
            scheduler,
            scheduler_fingerprint,
            failover: self.failover.settings(file)?,
            snapshots: self.snapshots.schedule(file)?,
            audit: self.audit.config(file, &read)?,
            disabled,
            ingress_hostname: ingress.map(|setting| setting.read(host_name)).transpose()?,
            issuer: self.issuer.config(file, oidc.as_ref())?,
            oidc,
            build: Build::default(),
        })
    }
}

/// Reads the scheduler's configuration file. If it differs from the defaults, also returns a hash that ignores
/// formatting.
///
/// # Errors
/// Returns a one-sentence message that names the file if it is invalid.
fn profiles(
    path: &str,
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<(scheduler::Profiles, Option<String>), String> {
    let text = read(path)?;
    let profiles: scheduler::Profiles = text.parse().map_err(|why| format!("{path}: {why}"))?;
    let (mut document, _) = api::yaml::parse(text.as_bytes(), usize::MAX).map_err(|why| format!("{path}: {why}"))?;
    document.sort_all_objects();
    let fingerprint = format!("a file with the hash {:016x}", rt::hash::fnv64(document.to_string()));
    let is_custom = profiles != scheduler::Profiles::default();
    Ok((profiles, is_custom.then_some(fingerprint)))
}

/// Validates a host name by the API's rules for a status.
fn host_name(text: &str) -> Result<String, String> {
    let name = text.to_ascii_lowercase();
    let is_name = api::names::dns1123_subdomain(&name).is_empty() && name.parse::<std::net::IpAddr>().is_err();
    is_name
        .then_some(name)
        .ok_or_else(|| format!("--ingress-hostname {text:?} is not a DNS name, such as lb.example.com"))
}

/// The built-in objects take a third of this.
const MIN_QUOTA_BYTES: u64 = 1_000_000;

fn bytes(text: &str) -> Result<u64, String> {
    let quantity = || u64::try_from(api::quantity::Quantity::parse(text).ok()?.value()).ok();
    match text.parse().ok().or_else(quantity) {
        Some(bytes @ MIN_QUOTA_BYTES..) => Ok(bytes),
        Some(_) => Err(format!("a quota of {text} bytes is below the minimum of 1M; add a unit, as in 8Gi")),
        None => Err(format!("{text} is not a number of bytes, such as 8Gi or 8589934592")),
    }
}

/// Minimum limit for concurrent requests. Each priority level has at least one seat, so a lower limit would be
/// exceeded.
const MIN_REQUESTS: usize = 7;

fn requests(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| *number >= MIN_REQUESTS);
    number.ok_or_else(|| format!("{text} is not a valid number of requests; the minimum is {MIN_REQUESTS}"))
}
