//! Users, groups and privileges of containers.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};
use crate::manifests::{one_shot, shell};
use serde_json::{Value, json};

table! {
    "Security Context When creating a container with runAsUser should run the container with uid 65534 [LinuxOnly] \
     [NodeConformance]"
        => a_container_runs_as_its_user,
    "Security Context When creating a pod with readOnlyRootFilesystem should run the container with writable rootfs \
     when readOnlyRootFilesystem=false [NodeConformance]"
        => a_container_writes_to_its_image,
    "Security Context When creating a pod with privileged should run the container as unprivileged when false \
     [LinuxOnly] [NodeConformance]"
        => a_container_without_privileges_changes_no_network,
    "Security Context when creating containers with AllowPrivilegeEscalation should not allow privilege escalation \
     when false [LinuxOnly] [NodeConformance]"
        => a_program_cannot_escalate_privileges,
    "Security Context should support pod.Spec.SecurityContext.RunAsUser And pod.Spec.SecurityContext.RunAsGroup \
     [LinuxOnly]"
        => a_pod_sets_the_user_and_group,
    "Security Context should support container.SecurityContext.RunAsUser And container.SecurityContext.RunAsGroup \
     [LinuxOnly]"
        => a_container_overrides_the_user_and_group,
}

fn pod(script: &str, security: Value) -> Value {
    let mut container = shell("test-container", script);
    container["securityContext"] = security;
    one_shot("security", &[container], &[])
}

async fn a_container_runs_as_its_user(context: &Context) -> Outcome {
    context.output_of(&pod("test $(id -u) -eq 65534", json!({"runAsUser": 65534})), "").await.map(drop)
}

async fn a_container_writes_to_its_image(context: &Context) -> Outcome {
    context.output_of(&pod("touch checkfile", json!({"readOnlyRootFilesystem": false})), "").await.map(drop)
}

async fn a_container_without_privileges_changes_no_network(context: &Context) -> Outcome {
    let pod = pod("ip link add dummy0 type dummy || true", json!({"privileged": false}));
    context.expect_output(&pod, "", &["Operation not permitted"]).await
}

async fn a_program_cannot_escalate_privileges(context: &Context) -> Outcome {
    // A setuid-root program. `su` reports an error if it did not gain root's privileges.
    let mut root = shell("root", "cp /bin/busybox /shared/su && chmod 4755 /shared/su");
    root["volumeMounts"] = json!([{"name": "shared", "mountPath": "/shared"}]);
    let mut user =
        shell("user", "id -u; grep NoNewPrivs /proc/self/status; /shared/su -c true 2>&1 </dev/null || true");
    user["volumeMounts"] = root["volumeMounts"].clone();
    user["securityContext"] = json!({"runAsUser": 1000, "allowPrivilegeEscalation": false});
    let mut pod = one_shot("security", &[user], &[json!({"name": "shared", "emptyDir": {}})]);
    pod["spec"]["initContainers"] = json!([root]);
    context.expect_output(&pod, "user", &["1000\n", "NoNewPrivs:\t1\n", "must be suid to work properly"]).await
}

/// Checks the output of `id`.
fn is(log: &str, user: u32, group: u32) -> Outcome {
    let words: Vec<&str> = log.split([' ', '(', '\n']).collect();
    let has = |word: String| words.contains(&word.as_str());
    ensure(has(format!("uid={user}")) && has(format!("gid={group}")), format!("the container is {log}"))
}

async fn a_pod_sets_the_user_and_group(context: &Context) -> Outcome {
    let mut pod = pod("id", Value::Null);
    pod["spec"]["securityContext"] = json!({"runAsUser": 1001, "runAsGroup": 2002});
    is(&context.output_of(&pod, "").await?, 1001, 2002)
}

async fn a_container_overrides_the_user_and_group(context: &Context) -> Outcome {
    let mut pod = pod("id", json!({"runAsUser": 1002, "runAsGroup": 2002}));
    pod["spec"]["securityContext"] = json!({"runAsUser": 1001, "runAsGroup": 2001});
    is(&context.output_of(&pod, "").await?, 1002, 2002)
}
