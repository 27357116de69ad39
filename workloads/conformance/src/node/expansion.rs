//! Variables in commands, in other variables and in the paths of volumes.

use crate::behaviour::table;
use crate::containers::POD_END;
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::manifests::{container_status, one_shot, shell};
use crate::objects::Patch;
use rt::time::{Instant, sleep};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Variable Expansion should allow composing env vars into new env vars [NodeConformance]"
        => a_variable_is_composed_of_others,
    "Variable Expansion should allow substituting values in a container's command [NodeConformance]"
        => a_command_has_the_values_of_variables,
    "Variable Expansion should allow substituting values in a container's args [NodeConformance]"
        => arguments_have_the_values_of_variables,
    "Variable Expansion should allow substituting values in a volume subpath" => a_path_has_the_values_of_variables,
    "Variable Expansion should fail substituting values in a volume subpath with backticks"
        => a_path_does_not_leave_its_volume,
    "Variable Expansion should fail substituting values in a volume subpath with absolute path"
        => an_absolute_subpath_is_refused,
    "Variable Expansion should verify that a failing subpath expansion can be modified during the lifecycle of a \
     container [Slow]"
        => a_container_waits_until_its_path_is_complete,
    "Variable Expansion should succeed in writing subpaths in container" => a_path_that_is_mounted_stays,
}

/// Time to wait for a container to start, or to confirm that it does not.
const SHORT_START_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a pod with a volume mounted at `/volume_mount`, and its subpath `path` mounted at `/subpath_mount`.
fn pod(script: &str, variables: Value, path: &str) -> Value {
    let mut container = shell("dapi-container", script);
    container["env"] = variables;
    if path.is_empty() {
        return one_shot("expansion", &[container], &[]);
    }
    container["volumeMounts"] = json!([
        {"name": "workdir", "mountPath": "/subpath_mount", "subPathExpr": path},
        {"name": "workdir", "mountPath": "/volume_mount"},
    ]);
    one_shot("expansion", &[container], &[json!({"name": "workdir", "emptyDir": {}})])
}

fn test_var() -> Value {
    json!([{"name": "TEST_VAR", "value": "test-value"}])
}

async fn a_variable_is_composed_of_others(context: &Context) -> Outcome {
    let variables = json!([
        {"name": "FOO", "value": "foo-value"},
        {"name": "BAR", "value": "bar-value"},
        {"name": "FOOBAR", "value": "$(FOO);;$(BAR)"},
    ]);
    let expected = ["FOO=foo-value\n", "BAR=bar-value\n", "FOOBAR=foo-value;;bar-value\n"];
    context.expect_output(&pod("env", variables, ""), "", &expected).await
}

async fn a_command_has_the_values_of_variables(context: &Context) -> Outcome {
    let pod = pod("TEST_VAR=wrong echo \"$(TEST_VAR)\"", test_var(), "");
    equal("the output", &json!(context.output_of(&pod, "").await?), "test-value\n")
}

async fn arguments_have_the_values_of_variables(context: &Context) -> Outcome {
    let mut pod = pod("", test_var(), "");
    pod["spec"]["containers"][0]["command"] = json!(["sh", "-c"]);
    pod["spec"]["containers"][0]["args"] = json!(["TEST_VAR=wrong echo \"$(TEST_VAR)\""]);
    equal("the output", &json!(context.output_of(&pod, "").await?), "test-value\n")
}

async fn a_path_has_the_values_of_variables(context: &Context) -> Outcome {
    let variables = json!([{"name": "POD_NAME", "value": "expansion"}]);
    let pod = pod("test -d /volume_mount/expansion; echo $?", variables, "$(POD_NAME)");
    equal("the output", &json!(context.output_of(&pod, "").await?), "0\n")
}

/// Checks that a container does not start if this variable value makes its subpath invalid.
async fn is_refused(context: &Context, value: &str) -> Outcome {
    let pods = context.objects("v1", "pods");
    pods.create(&pod("true", json!([{"name": "POD_NAME", "value": value}]), "$(POD_NAME)")).await?;
    let is_refused = |pod: &Value| {
        container_status(pod, "dapi-container")["state"]["waiting"]["reason"] == "CreateContainerConfigError"
    };
    pods.wait_for("expansion", "cannot start its container", SHORT_START_TIMEOUT, is_refused).await?;
    pods.delete("expansion").await?;
    pods.wait_gone("expansion", "", POD_END).await
}

async fn a_path_does_not_leave_its_volume(context: &Context) -> Outcome {
    is_refused(context, "..").await
}

async fn an_absolute_subpath_is_refused(context: &Context) -> Outcome {
    is_refused(context, "/tmp").await
}

/// Returns a pod whose subpath depends on the annotation `mysubpath`.
fn annotated(annotations: Value) -> Value {
    let annotation = json!({"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.annotations['mysubpath']"}});
    let variables = json!([{"name": "POD_NAME", "value": "foo"}, {"name": "ANNOTATION", "valueFrom": annotation}]);
    let mut pod = pod("tail -f /dev/null", variables, "$(ANNOTATION)/$(POD_NAME)");
    pod["metadata"]["annotations"] = annotations;
    pod
}

async fn a_container_waits_until_its_path_is_complete(context: &Context) -> Outcome {
    let pods = context.objects("v1", "pods");
    pods.create(&annotated(json!({"notmysubpath": "mypath"}))).await?;
    let begun = Instant::now();
    while begun.elapsed() < SHORT_START_TIMEOUT {
        equal("the phase", &pods.get("expansion").await?["status"]["phase"], "Pending")?;
        sleep(Duration::from_secs(2)).await;
    }
    let annotation = json!({"metadata": {"annotations": {"mysubpath": "mypath"}}});
    pods.patch("expansion", Patch::Merge, &annotation).await?;
    pods.wait_for("expansion", "runs", SHORT_START_TIMEOUT, |pod| pod["status"]["phase"] == "Running").await?;
    pods.delete("expansion").await?;
    pods.wait_gone("expansion", "", POD_END).await
}

async fn a_path_that_is_mounted_stays(context: &Context) -> Outcome {
    let pods = context.objects("v1", "pods");
    pods.create(&annotated(json!({"mysubpath": "mypath"}))).await?;
    let runs = |pod: &Value| pod["status"]["phase"] == "Running";
    pods.wait_for("expansion", "runs", SHORT_START_TIMEOUT, runs).await?;
    context.shell("expansion", "", "touch /volume_mount/mypath/foo/test.log").await?;
    context.shell("expansion", "", "test -f /subpath_mount/test.log").await?;
    let annotation = json!({"metadata": {"annotations": {"mysubpath": "mynewpath"}}});
    pods.patch("expansion", Patch::Merge, &annotation).await?;
    pods.wait_for("expansion", "runs", SHORT_START_TIMEOUT, runs).await?;
    pods.delete("expansion").await?;
    pods.wait_gone("expansion", "", POD_END).await
}
