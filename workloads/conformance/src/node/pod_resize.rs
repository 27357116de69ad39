//! In-place resize of running containers.

use crate::behaviour::table;
use crate::containers::POD_END;
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{condition, is_ready, one_shot, restarts, restricted, shell};
use crate::objects::Patch;
use serde_json::{Map, Value, json};

table! {
    "Pod InPlace Resize Container burstable pods - extended 6 containers - various operations performed (including \
     adding limits and requests) [MinimumKubeletVersion:1.34]"
        => limits_and_requests_can_be_added,
    "Pod InPlace Resize Container burstable pods - extended resize with equivalents [MinimumKubeletVersion:1.34]"
        => the_smallest_cpu_amounts_can_change,
    "Pod InPlace Resize Container resize pod via the replace endpoint [MinimumKubeletVersion:1.34]"
        => a_pod_is_resized_by_replacement,
}

/// Resources of a container. 0 means unset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Resources {
    request_millicores: u64,
    limit_millicores: u64,
    request_mib: u64,
    limit_mib: u64,
}

impl Resources {
    /// Returns requests without limits.
    fn requests(millicores: u64, mib: u64) -> Self {
        Self { request_millicores: millicores, request_mib: mib, ..Self::default() }
    }

    /// Converts the resources to their API form.
    fn json(self) -> Value {
        let list = |millicores: u64, mib: u64| {
            let mut list = Map::new();
            if millicores > 0 {
                list.insert("cpu".to_owned(), json!(format!("{millicores}m")));
            }
            if mib > 0 {
                list.insert("memory".to_owned(), json!(format!("{mib}Mi")));
            }
            list
        };
        let lists = [
            ("limits", list(self.limit_millicores, self.limit_mib)),
            ("requests", list(self.request_millicores, self.request_mib)),
        ];
        lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(name, list)| (name, Value::Object(list))).collect()
    }
}

/// Base amounts of CPU in millicores and of memory in MiB. They are small because the pods need little.
const LESS: u64 = 15;
const FIRST: u64 = 20;
const MORE: u64 = 25;

async fn limits_and_requests_can_be_added(context: &Context) -> Outcome {
    let requests = Resources::requests;
    let first =
        [requests(FIRST, 0), requests(0, FIRST), requests(FIRST, FIRST), requests(FIRST, 0), requests(0, FIRST)];
    let then = [
        Resources { limit_millicores: 35, ..requests(MORE, 0) },
        Resources { limit_mib: 35, ..requests(0, LESS) },
        requests(FIRST, LESS),
        requests(LESS, FIRST),
        requests(FIRST, MORE),
    ];
    resize(context, &first, &then, false).await
}

async fn the_smallest_cpu_amounts_can_change(context: &Context) -> Outcome {
    let first = Resources { request_millicores: 2, limit_millicores: 10, ..Resources::default() };
    let then = Resources { request_millicores: 1, limit_millicores: 5, ..Resources::default() };
    resize(context, &[first], &[then], true).await
}

/// Runs a pod, changes its resources, and changes them back if `back`.
async fn resize(context: &Context, first: &[Resources], then: &[Resources], back: bool) -> Outcome {
    create(context, first).await?;
    patch(context, then).await?;
    if back {
        patch(context, first).await?;
    }
    let pods = context.objects("v1", "pods");
    pods.delete("resized").await?;
    pods.wait_gone("resized", "", POD_END).await
}

async fn create(context: &Context, first: &[Resources]) -> Outcome<Value> {
    let containers = (1..).zip(first).map(|(number, resources)| {
        let mut container =
            shell(&format!("c{number}"), "grep Cpus_allowed_list /proc/self/status | cut -f2 && sleep 1d");
        container["resources"] = resources.json();
        container
    });
    let mut pod = restricted(one_shot("resized", &containers.collect::<Vec<_>>(), &[]));
    pod["spec"]["os"] = json!({"name": "linux"});
    pod["spec"]["restartPolicy"] = json!("OnFailure");
    let pod = context.run_pod(&pod).await?;
    specifies(&pod, first)?;
    for container in pod["spec"]["containers"].as_array().into_iter().flatten() {
        equal("the policy for changes", &container["resizePolicy"], Value::Null)?;
    }
    ensure(has(&pod, first), format!("the status has other resources: {}", pod["status"]))?;
    check_cgroups(context, first).await?;
    Ok(pod)
}

async fn patch(context: &Context, resources: &[Resources]) -> Outcome {
    let containers = (1..)
        .zip(resources)
        .map(|(number, resources)| json!({"name": format!("c{number}"), "resources": resources.json()}));
    let patch = json!({"spec": {"containers": containers.collect::<Vec<_>>()}});
    let patched = context.objects("v1", "pods").patch("resized/resize", Patch::Strategic, &patch).await?;
    specifies(&patched, resources)?;
    is_resized(context, restarts(&patched), resources).await
}

/// Waits until the containers have the new resources, and checks that none was restarted.
async fn is_resized(context: &Context, before: u64, resources: &[Resources]) -> Outcome {
    let is_done = |pod: &Value| {
        let conditions = ["PodResizePending", "PodResizeInProgress"];
        has(pod, resources) && is_ready(pod) && conditions.iter().all(|kind| condition(pod, kind).is_none())
    };
    let pods = context.objects("v1", "pods");
    let pod = pods.wait_for("resized", "has its new resources", POD_START, is_done).await?;
    equal("the restarts", &json!(restarts(&pod)), before)?;
    check_cgroups(context, resources).await
}

fn specifies(pod: &Value, resources: &[Resources]) -> Outcome {
    let containers = pod["spec"]["containers"].as_array().map(Vec::as_slice).unwrap_or_default();
    equal("the number of containers", &json!(containers.len()), resources.len())?;
    containers.iter().zip(resources).try_for_each(|(container, resources)| {
        equal("the resources of a container", &container["resources"], resources.json())
    })
}

/// Returns whether the status has these resources.
fn has(pod: &Value, resources: &[Resources]) -> bool {
    let statuses = pod["status"]["containerStatuses"].as_array().map(Vec::as_slice).unwrap_or_default();
    statuses.len() == resources.len()
        && statuses.iter().zip(resources).all(|(status, resources)| {
            let resources = resources.json();
            status["resources"] == resources && status["allocatedResources"] == resources["requests"]
        })
}

/// The CFS period, of which a CPU limit is a share.
const PERIOD_US: u64 = 100_000;

/// Checks the limits that the kernel enforces, under cgroup v1 or v2.
async fn check_cgroups(context: &Context, resources: &[Resources]) -> Outcome {
    const READ: &str = "cd /sys/fs/cgroup; if [ -e cgroup.controllers ]; then cat memory.max cpu.max cpu.weight; \
                        else cat memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.shares; fi";
    for (number, resources) in (1..).zip(resources) {
        let read = context.shell("resized", &format!("c{number}"), READ).await?;
        let lines: Vec<&str> = read.lines().collect();
        let [memory, quota, weight] = lines[..] else {
            return Err(format!("the container's cgroup says {read:?}").into());
        };
        let is_v2 = quota.contains(' ');
        if resources.limit_mib > 0 {
            equal("the limit of memory", &json!(memory), (resources.limit_mib << 20).to_string())?;
        } else if is_v2 {
            equal("the limit of memory", &json!(memory), "max")?;
        }
        let quotas = quotas(resources.limit_millicores, is_v2);
        ensure(quotas.iter().any(|it| it == quota), format!("the limit of processors is {quota}, not {quotas:?}"))?;
        let millicores = match resources.request_millicores {
            0 => resources.limit_millicores,
            requested => requested,
        };
        let weights = weights(millicores, is_v2);
        ensure(weights.iter().any(|it| it == weight), format!("the share of processors is {weight}, not {weights:?}"))?;
    }
    Ok(())
}

/// Returns the acceptable CPU quotas for this many millicores: systemd rounds to whole percents.
fn quotas(millicores: u64, is_v2: bool) -> Vec<String> {
    if millicores == 0 {
        return vec![if is_v2 { format!("max {PERIOD_US}") } else { "-1".to_owned() }];
    }
    [millicores, millicores.next_multiple_of(10)]
        .map(|millicores| (millicores * PERIOD_US / 1000).max(1000))
        .map(|quota| if is_v2 { format!("{quota} {PERIOD_US}") } else { quota.to_string() })
        .to_vec()
}

/// Returns the acceptable CPU weights for this many millicores: runtimes convert them in either of two ways.
fn weights(millicores: u64, is_v2: bool) -> Vec<String> {
    let shares = (millicores * 1024 / 1000).max(2);
    if !is_v2 {
        return vec![shares.to_string()];
    }
    let log = (shares as f64).log2();
    let newer = 10_f64.powf((log * log + 125.0 * log) / 612.0 - 7.0 / 34.0).ceil();
    vec![(1 + (shares - 2) * 9999 / 262_142).to_string(), if shares == 2 { 1.0 } else { newer }.to_string()]
}

async fn a_pod_is_resized_by_replacement(context: &Context) -> Outcome {
    let pod = create(context, &[Resources::requests(FIRST, FIRST)]).await?;
    equal("the generation", &pod["metadata"]["generation"], 1)?;
    let then = Resources::requests(MORE, MORE);
    let pods = context.objects("v1", "pods");
    pods.change_sub("resized", "resize", |pod| pod["spec"]["containers"][0]["resources"] = then.json()).await?;
    let pod = pods.get("resized").await?;
    specifies(&pod, &[then])?;
    equal("the generation", &pod["metadata"]["generation"], 2)?;
    is_resized(context, restarts(&pod), &[then]).await?;

    let mut wait = context.wait("both endpoints have the same pod", POD_START);
    loop {
        let (pod, by_resize) = (pods.get("resized").await?, pods.read("/resized/resize").await?);
        if pod == by_resize {
            return Ok(());
        }
        wait.again_after(&by_resize).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_those_of_the_kernel() {
        assert_eq!(quotas(25, true), ["2500 100000", "3000 100000"]);
        assert_eq!(quotas(0, false), ["-1"]);
        assert_eq!(quotas(5, false), ["1000", "1000"]);
        assert_eq!(weights(1000, true), ["39", "100"]);
        assert_eq!(weights(1, true), ["1", "1"]);
        assert_eq!(weights(20, false), ["20"]);
    }
}
