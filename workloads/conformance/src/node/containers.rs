//! How a container's command and arguments override those of its image.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::manifests::one_shot;
use serde_json::{Value, json};

table! {
    "Containers should use the image defaults if command and args are blank [NodeConformance]"
        => the_image_provides_the_default_command,
    "Containers should be able to override the image's default arguments (container cmd) [NodeConformance]"
        => arguments_replace_those_of_the_image,
    "Containers should be able to override the image's default command (container entrypoint) [NodeConformance]"
        => a_command_replaces_that_of_the_image_and_its_arguments,
    "Containers should be able to override the image's default command and arguments [NodeConformance]"
        => command_and_arguments_replace_those_of_the_image,
}

/// An image with the entrypoint `git` and the argument `--help`.
const GIT: &str = "alpine/git:2";

/// Returns the output of a container that overrides these fields of the image.
async fn output(context: &Context, own: Value) -> Outcome<String> {
    let mut container = json!({"name": "git", "image": GIT});
    for (field, value) in own.as_object().into_iter().flatten() {
        container[field] = value.clone();
    }
    context.output_of(&one_shot("git", &[container], &[]), "").await
}

async fn the_image_provides_the_default_command(context: &Context) -> Outcome {
    let output = output(context, json!({})).await?;
    equal("`git --help` has run", &json!(output.starts_with("usage: git ")), true)
}

async fn arguments_replace_those_of_the_image(context: &Context) -> Outcome {
    let output = output(context, json!({"args": ["version"]})).await?;
    equal("`git version` has run", &json!(output.starts_with("git version 2.")), true)
}

async fn a_command_replaces_that_of_the_image_and_its_arguments(context: &Context) -> Outcome {
    let output = output(context, json!({"command": ["echo", "alone"]})).await?;
    equal("the output", &json!(output), "alone\n")
}

async fn command_and_arguments_replace_those_of_the_image(context: &Context) -> Outcome {
    let output = output(context, json!({"command": ["echo", "override"], "args": ["arguments"]})).await?;
    equal("the output", &json!(output), "override arguments\n")
}
