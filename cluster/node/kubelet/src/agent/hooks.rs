//! Stops containers, and runs their lifecycle hooks.
//!
//! As in Kubernetes, events report that a hook failed but not why: its output may hold secrets. The agent logs it.

use super::Message;
use super::effects::{COMPONENT, FAILURE_PAUSE, Tools, note};
use crate::pod::{Stop, containers};
use crate::probe::{Check, perform};
use crate::runtime::RuntimeError;
use api::ObjectExt;
use api::core::v1::Pod;
use client::Note;
use client::plan::reference;
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep, timeout};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Minimum time that a container gets to stop after its preStop hook, as in Kubernetes.
const MIN_GRACE: Duration = Duration::from_secs(2);

/// The hooks of one container.
#[derive(Default)]
pub(super) struct Hooks {
    /// The task of the postStart hook, which must not outlast the container.
    pub(super) post_start: Option<AbortOnDrop<()>>,
    /// Set after the preStop hook, so that it runs once even if the stop is repeated or its grace period is shortened.
    pub(super) pre_stop: Arc<OnceCell<()>>,
}

/// Stops a container: runs its preStop hook, which counts against the grace period, then asks the runtime to stop it.
pub(super) async fn stop(tools: &Tools, pod: &Pod, stop: &Stop, ip: IpAddr, hooked: &OnceCell<()>) -> Message {
    tools.recorder.record(&note(pod, &stop.container, false, "Killing", stop.message.clone()));
    let began = Instant::now();
    if stop.hook {
        let _ = timeout(stop.grace, hooked.get_or_init(|| pre_stop(tools, pod, stop, ip))).await;
    }
    let left = stop.grace.saturating_sub(began.elapsed()).max(MIN_GRACE);
    mark::effect(COMPONENT, pod.name(), 0, true);
    let stopped = tools.runtime.stop_container(&stop.id, left).await;
    mark::effect(COMPONENT, pod.name(), 0, false);
    let failure = match stopped {
        Ok(()) | Err(RuntimeError::NotFound(_)) => None,
        Err(error) => {
            let message = format!("error killing pod: failed to \"KillContainer\" for \"{}\": {error}", stop.container);
            let note = Note { regarding: reference(pod), warning: true, reason: "FailedKillPod", message };
            tools.recorder.record(&note);
            sleep(FAILURE_PAUSE).await;
            Some(stop.id.clone())
        }
    };
    Message::Stopped { uid: pod.uid().to_owned(), failed: failure }
}

/// Runs a container's preStop hook, if it has one, for at most the grace period.
pub(super) async fn pre_stop(tools: &Tools, pod: &Pod, stop: &Stop, ip: IpAddr) {
    let Some(named) = containers(pod).into_iter().find(|it| it.name() == stop.container) else { return };
    let hook = named.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    let Some(hook) = hook else { return };
    let check = Check::of_hook(hook, named.container, ip);
    if let Ok(Err(error)) = timeout(stop.grace, perform(&check, &*tools.runtime, &stop.id)).await {
        tracing::debug!(%error, pod = pod.name(), container = stop.container, "preStop hook failed");
        let message = "PreStopHook failed".to_owned();
        tools.recorder.record(&note(pod, &stop.container, true, "FailedPreStopHook", message));
    }
}

/// Runs a postStart hook.
pub(super) async fn post_start(tools: &Tools, pod: &Pod, container: &str, id: &str, ip: IpAddr) -> Message {
    let named = containers(pod).into_iter().find(|it| it.name() == container);
    let hook = named.and_then(|it| it.container.lifecycle.as_ref()?.post_start.as_ref().map(|hook| (it, hook)));
    let result = match hook {
        Some((named, hook)) => perform(&Check::of_hook(hook, named.container, ip), &*tools.runtime, id).await,
        None => Ok(()),
    };
    if let Err(error) = &result {
        tracing::debug!(%error, pod = pod.name(), container, "postStart hook failed");
        let message = "PostStartHook failed".to_owned();
        tools.recorder.record(&note(pod, container, true, "FailedPostStartHook", message));
    }
    Message::Hooked { uid: pod.uid().to_owned(), id: id.to_owned(), failed: result.is_err() }
}
