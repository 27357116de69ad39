//! Creates the sandboxes of pods.

use super::effects::{StepResult, Tools, Work};
use super::files;
use crate::pod::{FailureKind, users};
use crate::runtime::SandboxConfig;
use crate::translate;
use api::ObjectExt;
use api::core::v1::Pod;
use api::node::v1::RuntimeClass;
use client::Note;
use client::plan::reference;
use rt::net::TcpListener;
use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use telemetry::{Attempts, Failures};

/// Time for which creations must keep failing. The Node shows the failure only after further renewals of its Lease.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time without a creation after which their failure is forgotten: longer than the backoff of a pod.
const EXPIRY: Duration = Duration::from_secs(40);

/// The runtime's recent creations of sandboxes. They are failing only if those of several pods do, because a single pod
/// may have a setting that the runtime refuses.
pub(super) struct Creations {
    attempts: Attempts,
    /// The UIDs of the first two pods that have failed since the last success.
    failed: Mutex<BTreeSet<String>>,
}

/// Creates a pod's sandbox.
pub(super) async fn create(tools: &Tools, work: &Work, attempt: u32) -> StepResult {
    let pod = &*work.pod;
    let emit_event = |reason, message| {
        tools.recorder.record(&Note { regarding: reference(pod), warning: true, reason, message });
    };
    if !work.listing.sandboxes.is_empty() {
        let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
        tools.recorder.record(&Note { regarding: reference(pod), warning: false, reason: "SandboxChanged", message });
    }
    let made = match config(tools, pod, attempt).await {
        Ok((config, left_out)) => {
            left_out.into_iter().for_each(|message| emit_event("DNSConfigForming", message));
            run(tools, work, &config).await
        }
        Err(message) => Err(message),
    };
    match made {
        Ok(_) => StepResult::Done,
        Err(message) => {
            emit_event("FailedCreatePodSandBox", format!("Failed to create pod sandbox: {message}"));
            StepResult::Nothing(FailureKind::Sandbox, message)
        }
    }
}

async fn run(tools: &Tools, work: &Work, config: &SandboxConfig) -> Result<String, String> {
    // A dead sandbox keeps its address and its host ports until it is stopped.
    for dead in &work.listing.sandboxes {
        tools.runtime.stop_sandbox(&dead.id).await.map_err(|error| error.to_string())?;
    }
    if let Some(groups) = &tools.groups {
        groups.make_for(&work.pod).await.map_err(|error| format!("cannot create the pod's cgroup: {error}"))?;
    }
    if tools.runtime.has_filesystem() {
        check_ports(config).await?;
    }
    let created = tools.runtime.run_sandbox(config).await.map_err(|error| error.to_string());
    tools.sandboxes.record(work.pod.uid(), created.as_ref().err());
    created
}

impl Creations {
    pub(super) fn new(failures: &Failures) -> Self {
        let attempts = failures.attempts("create the sandboxes of pods").with_patience(PATIENCE).with_expiry(EXPIRY);
        Self { attempts, failed: Mutex::default() }
    }

    fn record(&self, uid: &str, error: Option<&String>) {
        let mut failed = rt::lock(&self.failed);
        if error.is_none() {
            failed.clear();
        } else if failed.len() < 2 {
            failed.insert(uid.to_owned());
        }
        self.attempts.record_for("", error.filter(|_| failed.len() > 1));
    }
}

/// Returns the configuration of a pod's sandbox, and messages about DNS settings that had to be left out.
///
/// # Errors
/// The reason why the pod cannot have a sandbox.
pub(super) async fn config(tools: &Tools, pod: &Pod, attempt: u32) -> Result<(SandboxConfig, Vec<String>), String> {
    let config =
        SandboxConfig { first_host_id: first_host_id(tools, pod)?, ..translate::sandbox(pod, attempt, &tools.config)? };
    if !tools.runtime.has_filesystem() {
        return Ok((config, Vec::new()));
    }
    let (dns, left_out) = translate::dns(pod, &tools.config, &files::node_resolver().await);
    Ok((SandboxConfig { dns: Some(dns), handler: handler(tools, pod).await?, ..config }, left_out))
}

/// Returns the range of the pod's user namespace, if it asks for one.
fn first_host_id(tools: &Tools, pod: &Pod) -> Result<Option<u32>, String> {
    if !users::is_isolated(pod) {
        return Ok(None);
    }
    if !tools.runtime.features().user_namespaces {
        return Err(format!(
            "hostUsers: false needs user namespaces, which {} does not offer on this node; they need containerd 2.0, \
             runc 1.2 and Linux 6.3, or later",
            tools.runtime.version()
        ));
    }
    let first = tools.records.get(pod.uid()).and_then(|record| record.first_host_id);
    first.map(Some).ok_or_else(|| "all ranges of user IDs on this node are in use".to_owned())
}

/// Returns the runtime's handler for the pod's RuntimeClass; empty for the default one.
async fn handler(tools: &Tools, pod: &Pod) -> Result<String, String> {
    let class = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
    let Some(class) = class.filter(|class| !class.is_empty()) else { return Ok(String::new()) };
    let found = tools.last_known.get::<RuntimeClass>(pod, class).await;
    let found = found.and_then(|found| found.ok_or_else(|| format!("RuntimeClass {class:?} not found")));
    found.map(|found| found.handler).map_err(|error| format!("failed to get sandbox runtime: {error}"))
}

/// Checks that no program on the node uses a host port of the pod. Admission checks the ports of other pods.
async fn check_ports(config: &SandboxConfig) -> Result<(), String> {
    for port in config.ports.iter().filter(|port| port.protocol == "TCP") {
        let host = if port.host_ip.is_empty() { "0.0.0.0" } else { port.host_ip.as_str() };
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let taken = TcpListener::bind(&format!("{host}:{}", port.host_port)).await.err();
        if taken.is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            return Err(format!("host port {}/TCP is in use on the node", port.host_port));
        }
    }
    Ok(())
}
