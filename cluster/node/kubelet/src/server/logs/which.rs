//! Finds the container whose log a client wants, among several that had the name. The errors have Kubernetes' texts.

use api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodStatus};

/// Returns the id of the container whose log is wanted.
///
/// # Errors
/// The text for the client, if there is no such log.
pub(super) fn container(pod: &str, status: &PodStatus, name: &str, previous: bool) -> Result<String, String> {
    let all = [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses];
    let mut all = all.into_iter().flatten().flatten();
    let Some(ContainerStatus { state, last_state, container_id, .. }) = all.find(|it| it.name == name) else {
        return Err(format!("container {name:?} in pod {pod:?} is not available"));
    };
    let id_of = |ended: &ContainerStateTerminated| ended.container_id.clone().filter(|id| !id.is_empty());
    let last = last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let is_terminated = || format!("container {name:?} in pod {pod:?} is terminated");
    let is_waiting = |why: &str| Err(format!("container {name:?} in pod {pod:?} is waiting to start{why}"));
    let state = state.clone().unwrap_or_default();
    let id = if previous {
        let none = || format!("previous terminated container {name:?} in pod {pod:?} not found");
        last.and_then(id_of).ok_or_else(none)?
    } else if state.running.is_some() {
        container_id.clone().unwrap_or_default()
    } else if let Some(ended) = &state.terminated {
        // A container that did not even start has no log, but the one before it may have.
        id_of(ended).or_else(|| last.and_then(id_of)).ok_or_else(is_terminated)?
    } else if let Some(ended) = last {
        id_of(ended).ok_or_else(is_terminated)?
    } else if let Some(waiting) = &state.waiting {
        return match waiting.reason.as_deref().unwrap_or_default() {
            "ErrImagePull" => is_waiting(": image can't be pulled"),
            "ImagePullBackOff" => is_waiting(": trying and failing to pull image"),
            reason => is_waiting(&format!(": {reason}")),
        };
    } else {
        return is_waiting(" - no logs yet");
    };
    // Ids in a status begin with the runtime's name: `containerd://ID`.
    Ok(id.split_once("://").map_or(id.as_str(), |(_, id)| id).to_owned())
}

/// Returns whether a pod's spec has a container of this name.
pub(super) fn is_known(pod: &Pod, name: &str) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    containers.any(|it| it.name == name) || spec.ephemeral_containers.iter().flatten().any(|it| it.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::{ContainerState, ContainerStateRunning, ContainerStateWaiting};

    /// Returns a state: `r1` for container 1 that runs, `t1` for one that was terminated, `t` for one without an id,
    /// `wREASON` for one that waits.
    fn state(text: &str) -> ContainerState {
        let id = (text.len() > 1).then(|| format!("hollow://{}", &text[1..]));
        match &text[..1] {
            "r" => ContainerState { running: Some(ContainerStateRunning::default()), ..ContainerState::default() },
            "t" => {
                let terminated = Some(ContainerStateTerminated { container_id: id, ..Default::default() });
                ContainerState { terminated, ..ContainerState::default() }
            }
            _ => {
                let reason = Some(text[1..].to_owned());
                let waiting = Some(ContainerStateWaiting { reason, message: None });
                ContainerState { waiting, ..ContainerState::default() }
            }
        }
    }

    fn check(now: &str, before: &str, previous: bool, expected: &str) {
        let status = ContainerStatus {
            name: "c".to_owned(),
            container_id: now.strip_prefix('r').map(|id| format!("hollow://{id}")),
            state: Some(state(now)),
            last_state: (!before.is_empty()).then(|| state(before)),
            ..ContainerStatus::default()
        };
        let status = PodStatus { init_container_statuses: Some(vec![status]), ..PodStatus::default() };
        let found = container("p", &status, "c", previous).unwrap_or_else(|error| error);
        assert_eq!(found.strip_prefix("container \"c\" in pod \"p\" is ").unwrap_or(&found), expected);
    }

    #[test]
    fn the_latest_container_that_ran_has_the_log() {
        check("r2", "t1", false, "2");
        check("t2", "t1", false, "2");
        check("t", "t1", false, "1");
        check("wCrashLoopBackOff", "t1", false, "1");
        check("r2", "t1", true, "1");
    }

    #[test]
    fn there_may_be_no_log() {
        check("wContainerCreating", "", false, "waiting to start: ContainerCreating");
        check("wErrImagePull", "", false, "waiting to start: image can't be pulled");
        check("wImagePullBackOff", "", false, "waiting to start: trying and failing to pull image");
        check("t", "", false, "terminated");
        check("r1", "", true, "previous terminated container \"c\" in pod \"p\" not found");
        let absent = container("p", &PodStatus::default(), "c", false).unwrap_err();
        assert_eq!(absent, "container \"c\" in pod \"p\" is not available");
    }
}
