//! `emptyDir` volumes.

use crate::behaviour::table;
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, equal};
use crate::manifests::{one_shot, shell};
use serde_json::{Value, json};

table! {
    "EmptyDir volumes volume on tmpfs should have the correct mode [LinuxOnly] [NodeConformance]"
        => a_memory_volume_is_world_writable,
    "EmptyDir volumes volume on default medium should have the correct mode [LinuxOnly] [NodeConformance]"
        => a_disk_volume_is_world_writable,
    "EmptyDir volumes should support (root,0644,tmpfs) [LinuxOnly] [NodeConformance]" => root_0644_memory,
    "EmptyDir volumes should support (root,0666,tmpfs) [LinuxOnly] [NodeConformance]" => root_0666_memory,
    "EmptyDir volumes should support (root,0777,tmpfs) [LinuxOnly] [NodeConformance]" => root_0777_memory,
    "EmptyDir volumes should support (non-root,0644,tmpfs) [LinuxOnly] [NodeConformance]" => user_0644_memory,
    "EmptyDir volumes should support (non-root,0666,tmpfs) [LinuxOnly] [NodeConformance]" => user_0666_memory,
    "EmptyDir volumes should support (non-root,0777,tmpfs) [LinuxOnly] [NodeConformance]" => user_0777_memory,
    "EmptyDir volumes should support (root,0644,default) [LinuxOnly] [NodeConformance]" => root_0644_disk,
    "EmptyDir volumes should support (root,0666,default) [LinuxOnly] [NodeConformance]" => root_0666_disk,
    "EmptyDir volumes should support (root,0777,default) [LinuxOnly] [NodeConformance]" => root_0777_disk,
    "EmptyDir volumes should support (non-root,0644,default) [LinuxOnly] [NodeConformance]" => user_0644_disk,
    "EmptyDir volumes should support (non-root,0666,default) [LinuxOnly] [NodeConformance]" => user_0666_disk,
    "EmptyDir volumes should support (non-root,0777,default) [LinuxOnly] [NodeConformance]" => user_0777_disk,
    "EmptyDir volumes pod should support shared volumes between containers" => containers_share_a_volume,
}

/// A user who is not root.
const USER: u32 = 1001;

const MEMORY: &str = "Memory";
const DISK: &str = "";

/// Returns a pod that runs a script with an empty volume at `/test-volume`.
fn pod(script: &str, user: u32, medium: &str) -> Value {
    let mut container = shell("test", script);
    container["volumeMounts"] = json!([{"name": "volume", "mountPath": "/test-volume"}]);
    let mut pod = one_shot("test", &[container], &[json!({"name": "volume", "emptyDir": {"medium": medium}})]);
    pod["spec"]["securityContext"] = json!({"seLinuxOptions": {"level": "s0"}});
    if user != 0 {
        pod["spec"]["securityContext"]["runAsUser"] = json!(user);
    }
    pod
}

/// Checks the first line of the script's output: the type of the volume's file system.
fn is_on(medium: &str, output: &str) -> Outcome {
    let is_memory = output.starts_with("tmpfs\n");
    if medium == MEMORY { equal("the medium is memory", &json!(is_memory), true) } else { Ok(()) }
}

async fn has_mode_777(context: &Context, medium: &str) -> Outcome {
    let output = context.output_of(&pod("stat -f -c %T /test-volume; stat -c %a /test-volume", 0, medium), "").await?;
    is_on(medium, &output)?;
    // tmpfs also has the sticky bit.
    let mode = output.lines().nth(1).unwrap_or_default();
    equal("the volume's mode", &json!(mode.strip_prefix('1').unwrap_or(mode)), "777")
}

async fn a_memory_volume_is_world_writable(context: &Context) -> Outcome {
    has_mode_777(context, MEMORY).await
}

async fn a_disk_volume_is_world_writable(context: &Context) -> Outcome {
    has_mode_777(context, DISK).await
}

/// Checks that a user creates a file with this mode and reads it.
async fn keeps_a_file(context: &Context, user: u32, mode: &str, medium: &str) -> Outcome {
    let script = format!(
        "set -e; stat -f -c %T /test-volume; cd /test-volume; umask 0; echo 'a new file' >file; chmod {mode} file; \
         stat -c '0%a %u' file; cat file"
    );
    let output = context.output_of(&pod(&script, user, medium), "").await?;
    is_on(medium, &output)?;
    equal("the file's mode and owner", &json!(output.lines().nth(1)), format!("{mode} {user}"))?;
    equal("the file's content", &json!(output.lines().nth(2)), "a new file")
}

macro_rules! files {
    ($($name:ident: $user:expr, $mode:literal, $medium:expr;)*) => {$(
        async fn $name(context: &Context) -> Outcome {
            keeps_a_file(context, $user, $mode, $medium).await
        }
    )*};
}

files! {
    root_0644_memory: 0, "0644", MEMORY;
    root_0666_memory: 0, "0666", MEMORY;
    root_0777_memory: 0, "0777", MEMORY;
    user_0644_memory: USER, "0644", MEMORY;
    user_0666_memory: USER, "0666", MEMORY;
    user_0777_memory: USER, "0777", MEMORY;
    root_0644_disk: 0, "0644", DISK;
    root_0666_disk: 0, "0666", DISK;
    root_0777_disk: 0, "0777", DISK;
    user_0644_disk: USER, "0644", DISK;
    user_0666_disk: USER, "0666", DISK;
    user_0777_disk: USER, "0777", DISK;
}

async fn containers_share_a_volume(context: &Context) -> Outcome {
    let mut containers = [
        shell("reader", "sleep 1000000"),
        shell("writer", "echo Hello from the other container > /pod-data/shared.txt"),
    ];
    containers[0]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/usr/share/volumeshare"}]);
    containers[1]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/pod-data"}]);
    let pods = context.objects("v1", "pods");
    pods.create(&one_shot("sharing", &containers, &[json!({"name": "shared", "emptyDir": {}})])).await?;
    pods.wait_for("sharing", "runs", POD_START, |pod| pod["status"]["phase"] == "Running").await?;
    let content = context.shell("sharing", "reader", "cat /usr/share/volumeshare/shared.txt").await?;
    equal("the file's content", &json!(content.trim_end()), "Hello from the other container")
}
