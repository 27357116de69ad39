//! Prints a script as manifests and kubectl commands, for a throw-away cluster with hollow nodes.

use crate::kinds::{self, Kind};
use crate::{Action, ID, QUIET, Script, Verb, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The hollow image that emulates each container mode that scripts can set.
const IMAGES: [(&str, &str); 5] =
    [("missing", "missing"), ("crashing", "crash"), ("unready", "never-ready"), ("exit-0", "job"), ("exit-1", "fail")];

/// Returns a shell script. Actions that kubectl cannot perform, such as the loss of a node, become comments.
pub fn kubectl(script: &Script) -> String {
    let mut lines = vec![
        format!("# For a throw-away cluster: seaworthy up --hollow-nodes {}", script.nodes),
        format!("rest() {{ sleep \"${{REST:-{}}}\"; }}", QUIET.as_secs()),
        format!("kubectl create namespace {ID}"),
    ];
    for number in 1..=script.nodes {
        lines.push(format!("n{number}=$(kubectl get nodes -o jsonpath='{{.items[{}].metadata.name}}')", number - 1));
        lines.push(format!(
            "kubectl label node $n{number} --overwrite story={ID} topology.kubernetes.io/zone=z{number}"
        ));
    }
    let used: BTreeSet<_> = script.steps.iter().flat_map(|it| &it.actions).map(|it| &it.kind).collect();
    for definition in used.into_iter().filter_map(|kind| kinds::all().get(kind)?.definition()) {
        lines.push(format!("kubectl create -f - <<'EOF'\n{}EOF", api::yaml::write(definition)));
    }
    for (step, number) in script.steps.iter().zip(1..) {
        lines.push(format!("rest\n\n# Step {number}"));
        lines.extend(step.actions.iter().map(|action| match action.verb {
            Verb::Sleep => format!("sleep {}", action.body),
            _ => command(action).unwrap_or_else(|| format!("# By hand: {action}").replace('\n', " ")),
        }));
    }
    lines.join("\n") + "\n"
}

fn command(action: &Action) -> Option<String> {
    let (kind, body) = (kinds::all().get(&action.kind)?, &action.body);
    let is_pattern = action.name.contains(['*', ':']);
    let name = if is_pattern { "$each".to_owned() } else { kind.full_name("$story", &action.name) };
    let word = |text: &str| quoted(&text.replace("$name", &name));
    let target = format!("{} {}", kind.resource().1, word(&name));
    let json = |value: Value| word(&with_hollow_images(value).to_string());
    let strategic = if kind.definition().is_some() { " --type merge" } else { "" };
    let manifest = || {
        let yaml = api::yaml::write(&with_hollow_images(kind.manifest(&name, body))).replace("$name", &name);
        let escaped = |text: &str| text.replace('\\', r"\\").replace('`', r"\`").replace('$', r"\$");
        format!("-f - <<EOF\n{}EOF", substituted(&yaml, escaped, |it| it))
    };
    let mut options = json!({"propagationPolicy": "Background"});
    kinds::merge(&mut options, &body.as_object().cloned().unwrap_or_default().into());
    let arguments = match action.verb {
        Verb::Create => format!("create {}", manifest()),
        Verb::Apply => format!("apply --server-side --force-conflicts --field-manager script {}", manifest()),
        Verb::Patch => format!("patch {target}{strategic} -p {}", json(kind.expand(body))),
        Verb::Merge => format!("patch {target} --type merge -p {}", json(kind.expand(body))),
        Verb::Replace => {
            let patch = json(kind.expand(body));
            format!("patch {target} --type merge -p {patch} --dry-run=client -o json | kubectl replace -f -")
        }
        Verb::Status => format!("patch {target}{strategic} --subresource status -p {}", json(json!({"status": body}))),
        Verb::Resize => format!("patch {target} --subresource resize -p {}", json(kind.expand(body))),
        Verb::Scale => format!("scale {target} --replicas {body}"),
        Verb::Delete => {
            let cascade = word(&text(&options["propagationPolicy"]).to_lowercase());
            let grace = match body["gracePeriodSeconds"].as_u64() {
                None => String::new(),
                Some(0) => " --grace-period 0 --force".to_owned(),
                Some(seconds) => format!(" --grace-period {seconds}"),
            };
            format!("delete {target} --wait=false --cascade={cascade}{grace}")
        }
        Verb::Clear if !kind.global => {
            let path = word(&format!("{}?labelSelector={name}", kind.path(ID, "")));
            format!("delete --raw {path} -f - <<<{}", json(options))
        }
        Verb::Evict => {
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": body,
            });
            format!("create --raw {} -f - <<<{}", word(&(kind.path(ID, &name) + "/eviction")), json(eviction))
        }
        Verb::Clear | Verb::Turn | Verb::Backup | Verb::Restore | Verb::Sleep => return None,
    };
    let command = format!("kubectl -n {ID} {arguments}");
    Some(if is_pattern {
        format!("for each in {}; do\n  {command}\ndone", matching(kind, &action.name))
    } else {
        command
    })
}

/// Returns a command substitution for the names that match a pattern, oldest first.
fn matching(kind: &Kind, pattern: &str) -> String {
    let (pattern, limit) = pattern.split_once(':').unwrap_or((pattern, ""));
    let is_live = kind.name == "Pod" && !limit.is_empty();
    format!(
        "$(kubectl -n {ID} get {}{} --sort-by .metadata.creationTimestamp -o name | cut -d/ -f2 | grep -x {}{})",
        kind.resource().1,
        if is_live { " --field-selector status.phase!=Succeeded,status.phase!=Failed" } else { "" },
        quoted(&kind.full_name(ID, pattern).replace('*', ".*")),
        limit.parse().map(|limit: usize| format!(" | head -n {limit}")).unwrap_or_default(),
    )
}

/// Quotes a string as a single shell word.
fn quoted(text: &str) -> String {
    let is_plain = |text: &str| text.chars().all(|it| it.is_ascii_alphanumeric() || "-./".contains(it));
    let literal = |it: &str| if is_plain(it) { it.to_owned() } else { format!("'{}'", it.replace('\'', r"'\''")) };
    substituted(text, literal, |it| format!("\"{it}\""))
}

/// Converts the variables of a script to shell expansions, and passes the text between them to `literal`.
fn substituted(text: &str, literal: impl Fn(&str) -> String, expansion: impl Fn(String) -> String) -> String {
    let text = (1..=9).fold(text.to_owned(), |text, it| text.replace(&format!("$story-n{it}"), &format!("$n{it}")));
    let text = text.replace("$story", ID);
    let (mut result, mut rest) = (String::new(), text.as_str());
    while let Some((at, (shell, after))) =
        rest.match_indices('$').find_map(|(at, _)| Some((at, variable(&rest[at..])?)))
    {
        result.extend([literal(&rest[..at]), expansion(shell)]);
        rest = after;
    }
    result + &literal(rest)
}

/// Returns the shell expansion for the variable at the start of `text`, and the rest of the text.
fn variable(text: &str) -> Option<(String, &str)> {
    if let Some((target, after)) = text.strip_prefix("$uid(").and_then(|it| it.split_once(')')) {
        let (kind, name) = target.split_once('/')?;
        let name = if name.contains('*') { matching(kinds::all().get(kind)?, name) } else { quoted(name) };
        let get = format!("kubectl -n {ID} get {} {name} -o jsonpath='{{.metadata.uid}}'", quoted(kind));
        return Some((format!("$({get} || echo gone)"), after));
    }
    if let Some(after) = text.strip_prefix("$now") {
        return Some(("$(date -u +%FT%TZ)".to_owned(), after));
    }
    let mut names = (1..=9).map(|it| format!("$n{it}")).chain(["$each".to_owned()]);
    names.find_map(|name| text.strip_prefix(&name).map(|after| (name, after)))
}

fn with_hollow_images(value: Value) -> Value {
    let field = |(key, value): (String, Value)| match IMAGES.iter().find(|(mode, _)| key == "image" && value == *mode) {
        Some((_, image)) => (key, format!("hollow/{image}").into()),
        None => (key, with_hollow_images(value)),
    };
    match value {
        Value::Object(map) => map.into_iter().map(field).collect(),
        Value::Array(items) => items.into_iter().map(with_hollow_images).collect(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_expands_only_the_variables_of_scripts() {
        let body = json!({"data": {"a": "it's $HOME `id` on $story-n1"}});
        let printed = |verb| command(&Action::new(verb, "ConfigMap", "a", body.clone())).unwrap();
        assert_eq!(
            printed(Verb::Patch),
            r#"kubectl -n s0 patch configmaps a -p '{"data":{"a":"it'\''s $HOME `id` on '"$n1"'"}}'"#
        );
        assert!(printed(Verb::Create).contains(r"\$HOME \`id\` on $n1"));
    }
}
