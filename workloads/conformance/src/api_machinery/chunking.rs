//! Paginated lists.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Objects;
use crate::values::list;
use client::Method;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Servers with support for API chunking should return chunks of results for list calls" => a_list_is_paginated,
    "Servers with support for API chunking should support continue listing from the last key if the original version \
     has been compacted away, though the list is inconsistent [Slow]"
        => a_list_continues_after_its_version_has_expired,
}

const TEMPLATES: usize = 400;

/// Twice the interval at which upstream compacts its history.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(600);

async fn create_templates(templates: &Objects<'_>) -> Outcome {
    for number in 0..TEMPLATES {
        let template = json!({
            "apiVersion": "v1",
            "kind": "PodTemplate",
            "metadata": {"name": name(number)},
            "template": {"spec": {"containers": [{"name": "test", "image": "test2"}]}},
        });
        templates.create(&template).await?;
    }
    Ok(())
}

fn name(number: usize) -> String {
    format!("template-{number:04}")
}

/// Reads the page after the first `seen` objects, and checks everything but its resource version. Returns the page's
/// metadata and the number of objects seen so far.
async fn page(templates: &Objects<'_>, limit: usize, token: &str, seen: usize) -> Outcome<(Value, usize)> {
    let mut page = templates.read(&format!("?limit={limit}&continue={token}")).await?;
    let items = list(&page["items"]);
    ensure(items.len() <= limit, format!("a page has {} objects, more than {limit}", items.len()))?;
    for (item, number) in items.iter().zip(seen..) {
        equal("the next name", &item["metadata"]["name"], name(number))?;
    }
    let seen = seen + items.len();
    let metadata = page["metadata"].take();
    if token_of(&metadata).is_empty() {
        equal("the number of remaining objects on the last page", &metadata["remainingItemCount"], Value::Null)?;
    } else {
        equal("the number of remaining objects", &metadata["remainingItemCount"], TEMPLATES - seen)?;
    }
    Ok((metadata, seen))
}

fn token_of(metadata: &Value) -> &str {
    metadata["continue"].as_str().unwrap_or_default()
}

/// Reads the pages after the one with this metadata.
async fn rest(templates: &Objects<'_>, limit: usize, first: Value, mut seen: usize) -> Outcome {
    let mut last = first.clone();
    while !token_of(&last).is_empty() {
        (last, seen) = page(templates, limit, token_of(&last), seen).await?;
        equal("the version of a later page", &last["resourceVersion"], first["resourceVersion"].clone())?;
    }
    ensure(seen == TEMPLATES, format!("the pages have {seen} objects, not {TEMPLATES}"))
}

async fn a_list_is_paginated(context: &Context) -> Outcome {
    let templates = context.objects("v1", "podtemplates");
    create_templates(&templates).await?;
    for _ in 0..3 {
        let (first, seen) = page(&templates, 17, "", 0).await?;
        rest(&templates, 17, first, seen).await?;
    }
    let all = templates.list(&format!("?limit={}", TEMPLATES + 1)).await?;
    ensure(all.len() == TEMPLATES, format!("the whole list has {} objects, not {TEMPLATES}", all.len()))
}

async fn a_list_continues_after_its_version_has_expired(context: &Context) -> Outcome {
    let templates = context.objects("v1", "podtemplates");
    create_templates(&templates).await?;
    let limit = TEMPLATES / 10;
    let (first, seen) = page(&templates, limit, "", 0).await?;

    let path = format!("{}?limit={limit}&continue={}", templates.path(), token_of(&first));
    let mut wait = context.wait("the first token expires", EXPIRY_TIMEOUT);
    let token = loop {
        let answer = context.request(Method::GET, &path, &[], "").await?;
        if answer.code >= 400 {
            ensure(answer.code == 410, format!("the token is refused with {}", answer.code))?;
            let status: Value = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
            break token_of(&status["metadata"]).to_owned();
        }
        wait.again().await?;
    };
    ensure(!token.is_empty(), "the refusal has no token with which to go on")?;

    let (second, now_seen) = page(&templates, limit, &token, seen).await?;
    ensure(second["resourceVersion"] != first["resourceVersion"], "the second page has the expired version")?;
    ensure(now_seen - seen == limit, format!("the second page has {} objects, not {limit}", now_seen - seen))?;
    rest(&templates, limit, second, now_seen).await
}
