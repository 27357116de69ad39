//! Node labels from the command line, with the restrictions of the kubelet's `--node-labels`.

/// Domains whose labels belong to Kubernetes.
const RESERVED: [&str; 2] = ["kubernetes.io", "k8s.io"];

/// Reserved subdomains in which a node may set labels.
const NODE_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

/// Other reserved labels that a node may set.
const ALLOWED: [&str; 10] = [
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// Parses `KEY=VALUE`.
///
/// # Errors
/// Returns a one-sentence message if a setting is invalid.
pub fn parse(text: &str) -> Result<(String, String), String> {
    let (key, value) =
        text.split_once('=').ok_or_else(|| format!("node label {text:?} is not of the form KEY=VALUE"))?;
    if let Some(wrong) = api::names::qualified_name(key).into_iter().next() {
        return Err(format!("node label {text:?}: the key {wrong}"));
    }
    if let Some(wrong) = api::names::label_value(value).into_iter().next() {
        return Err(format!("node label {text:?}: {wrong}"));
    }
    if !is_allowed(key) {
        return Err(format!(
            "node label {text:?}: of the labels in kubernetes.io and k8s.io, a node can only set those in {} and {}",
            NODE_DOMAINS.join(" and "),
            ALLOWED.join(", ")
        ));
    }
    Ok((key.to_owned(), value.to_owned()))
}

fn is_allowed(key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    let within =
        |parent: &&str| domain.strip_suffix(*parent).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    !RESERVED.iter().any(within) || NODE_DOMAINS.iter().any(within) || ALLOWED.contains(&key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_the_kubelet_accepts_are_accepted() {
        for key in [
            "disk",
            "example.com/rack",
            "notkubernetes.io/a",
            "topology.kubernetes.io/zone",
            "node.kubernetes.io/instance-type",
            "own.node.kubernetes.io/a",
        ] {
            assert_eq!(parse(&format!("{key}=a-1")), Ok((key.to_owned(), "a-1".to_owned())));
        }
        assert_eq!(parse("spot="), Ok(("spot".to_owned(), String::new())));
    }

    #[test]
    fn other_labels_are_rejected_and_quoted() {
        for (text, says) in [
            ("disk", "node label \"disk\" is not of the form KEY=VALUE"),
            ("a b=c", "node label \"a b=c\": the key "),
            ("a=b c", "node label \"a=b c\": "),
            ("a=$(reboot)", "node label \"a=$(reboot)\": "),
            (
                "node-role.kubernetes.io/worker=",
                "a node can only set those in kubelet.kubernetes.io and node.kubernetes.io",
            ),
            ("x.k8s.io/a=b", "a node can only set those in"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(says), "{error}");
        }
    }
}
