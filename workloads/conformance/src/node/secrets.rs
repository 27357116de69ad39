//! Secrets: their API operations, and their use in environment variables.

use crate::behaviour::table;
use crate::checks::{has_version, is_newer};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{one_shot, shell};
use crate::node::configmap::{PREFIXES, has_all_variables};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "Secrets should fail to create secret due to empty secret key" => a_key_is_not_empty,
    "Secrets should patch a secret" => a_secret_is_patched,
    "Secrets should be consumable from pods in env vars [NodeConformance]" => a_variable_has_the_value_of_a_key,
    "Secrets should be consumable via the environment [NodeConformance]" => every_key_is_a_variable,
    "Secrets should be consumable as environment variable names variable names with various prefixes"
        => variables_have_any_prefix,
}

async fn a_key_is_not_empty(context: &Context) -> Outcome {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "secret"},
        "data": {"": "dmFsdWUtMQo="}});
    let created = context.objects("v1", "secrets").create(&secret).await;
    ensure(created.is_err_and(|error| error.code() == 422), "a Secret with an empty key is not refused")
}

async fn a_secret_is_patched(context: &Context) -> Outcome {
    let (secrets, everywhere) = (context.objects("v1", "secrets"), context.cluster("v1", "secrets"));
    let value = context.name("constant");
    let query = format!("?labelSelector=testsecret-constant={value}");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque",
        "metadata": {"name": "test-secret", "labels": {"testsecret-constant": value}},
        "data": {"key": "dmFsdWU="}});
    let created = secrets.create(&secret).await?;
    has_version(&created)?;
    let is = |secret: &Value| {
        secret["metadata"]["name"] == "test-secret" && secret["metadata"]["namespace"] == context.namespace()
    };
    ensure(everywhere.list(&query).await?.iter().any(is), "the list of all namespaces lacks the Secret")?;

    let patch = json!({"metadata": {"labels": {"testsecret": "true"}}, "data": {"key": "dmFsdWUx"}});
    secrets.patch("test-secret", Patch::Strategic, &patch).await?;
    let patched = secrets.get("test-secret").await?;
    is_newer(&patched, &created)?;
    equal("the patched data", &patched["data"]["key"], "dmFsdWUx")?;

    secrets.delete_all("?labelSelector=testsecret=true").await?;
    ensure(!everywhere.list(&query).await?.iter().any(is), "the deleted Secret is listed")
}

async fn create(context: &Context) -> Outcome {
    // Each value ends with a newline.
    let data = json!({"data-1": "dmFsdWUtMQo=", "data-2": "dmFsdWUtMgo=", "data-3": "dmFsdWUtMwo="});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "secret"}, "data": data});
    context.objects("v1", "secrets").create(&secret).await?;
    Ok(())
}

async fn a_variable_has_the_value_of_a_key(context: &Context) -> Outcome {
    create(context).await?;
    let mut container = shell("env", "env");
    let key = json!({"secretKeyRef": {"name": "secret", "key": "data-1"}});
    container["env"] = json!([{"name": "SECRET_DATA", "valueFrom": key}]);
    context.expect_output(&one_shot("env", &[container], &[]), "", &["SECRET_DATA=value-1\n"]).await
}

async fn every_key_is_a_variable(context: &Context) -> Outcome {
    create(context).await?;
    has_all_variables(context, "secretRef", "secret", &["", "p-"]).await
}

async fn variables_have_any_prefix(context: &Context) -> Outcome {
    create(context).await?;
    has_all_variables(context, "secretRef", "secret", &PREFIXES).await
}
