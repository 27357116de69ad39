//! Image names and pull policies, and durations for events about pulls.

use std::time::Duration;

/// The registry of images that name none.
const DEFAULT_REGISTRY: &str = "docker.io";
/// Older name of the default registry.
const OLD_REGISTRY: &str = "index.docker.io";
/// The tag of images that name neither tag nor digest.
const DEFAULT_TAG: &str = "latest";
/// Length limit of names in registries.
const MAX_NAME: usize = 255;

/// The name of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    /// Name with its registry, without tag and digest: `docker.io/library/nginx`.
    pub(crate) repository: String,
    /// Name as it was written, with a default tag if it had neither tag nor digest.
    pub(crate) image: String,
}

impl Reference {
    /// Parses a name as Kubernetes does.
    ///
    /// # Errors
    /// The name is invalid. The message is Kubernetes'.
    pub(crate) fn parse(image: &str) -> Result<Reference, String> {
        let wrong = |why: &str| {
            let image = format!("{image:?}");
            format!("Failed to apply default image tag {image}: couldn't parse image name {image}: {why}")
        };
        let format = || wrong("invalid reference format");
        let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
        let folder = name.rfind('/').map_or(0, |at| at + 1);
        let (name, tag) = match name[folder..].split_once(':') {
            Some((last, tag)) => (&name[..folder + last.len()], Some(tag)),
            None => (name, None),
        };
        let (registry, path) = match name.split_once('/') {
            Some((first, path)) if is_registry(first) => (first, path.to_owned()),
            Some(_) | None => (DEFAULT_REGISTRY, name.to_owned()),
        };
        let registry = if registry == OLD_REGISTRY { DEFAULT_REGISTRY } else { registry };
        let path = if registry == DEFAULT_REGISTRY && !path.contains('/') { format!("library/{path}") } else { path };
        if path.chars().any(char::is_uppercase) {
            return Err(wrong(&format!("invalid reference format: repository name ({path}) must be lowercase")));
        }
        let is_hash = image.len() == 64 && image.chars().all(|letter| matches!(letter, '0'..='9' | 'a'..='f'));
        if is_hash {
            return Err(wrong(&format!(
                "invalid repository name ({image}), cannot specify 64-byte hexadecimal strings"
            )));
        }
        if !path.split('/').all(is_component) || !tag.is_none_or(is_tag) || !digest.is_none_or(is_digest) {
            return Err(format());
        }
        if !is_host(registry) && !is_component(registry) {
            return Err(format());
        }
        if path.len() > MAX_NAME {
            return Err(wrong(&format!("repository name must not be more than {MAX_NAME} characters")));
        }
        let is_whole = tag.is_some() || digest.is_some();
        let image = if is_whole { image.to_owned() } else { format!("{image}:{DEFAULT_TAG}") };
        Ok(Reference { repository: format!("{registry}/{path}"), image })
    }

    /// Returns the name under which runtimes list the image: the repository with the digest, or else with the tag.
    pub(crate) fn canonical(&self) -> String {
        let version = self.image.find('@').or_else(|| self.image.rfind(':')).map_or("", |at| &self.image[at..]);
        format!("{}{version}", self.repository)
    }
}

/// Returns whether a text is a host name or an IPv6 address in brackets, with an optional port.
fn is_host(text: &str) -> bool {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|it| it.is_ascii_digit());
    let host = text.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(text, |(host, _)| host);
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => api::names::dns1123_subdomain(&host.to_ascii_lowercase()).is_empty(),
    }
}

/// Returns whether the first part of a name is a registry, and not a user of the default one.
fn is_registry(part: &str) -> bool {
    part.contains(['.', ':']) || part == "localhost" || part.chars().any(char::is_uppercase)
}

/// Returns whether a part of a path consists of lower-case letters and digits, with separators only between them.
fn is_component(part: &str) -> bool {
    let is_word = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let separators = part.split(is_word).filter(|separator| !separator.is_empty());
    part.starts_with(is_word)
        && part.ends_with(is_word)
        && separators.into_iter().all(|it| matches!(it, "." | "_" | "__") || it.chars().all(|letter| letter == '-'))
}

fn is_tag(tag: &str) -> bool {
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    (1..=128).contains(&tag.len())
        && tag.starts_with(is_word)
        && tag.chars().all(|letter| is_word(letter) || matches!(letter, '.' | '-'))
}

fn is_digest(digest: &str) -> bool {
    let (algorithm, hash) = digest.split_once(':').unwrap_or_default();
    matches!((algorithm, hash.len()), ("sha256", 64) | ("sha384", 96) | ("sha512", 128))
        && hash.chars().all(|digit| matches!(digit, '0'..='9' | 'a'..='f'))
}

/// A policy for pulling an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PullPolicy {
    /// Pull the image before each start.
    Always,
    /// Pull the image if it is not on the node.
    IfNotPresent,
    /// Never pull the image: it has to be on the node.
    Never,
}

impl PullPolicy {
    /// Parses a policy. The API server sets a default; without one, an image on the node is enough.
    pub(crate) fn of(name: Option<&str>) -> PullPolicy {
        match name {
            Some("Always") => PullPolicy::Always,
            Some("Never") => PullPolicy::Never,
            Some(_) | None => PullPolicy::IfNotPresent,
        }
    }
}

/// Formats a time as Go does, with milliseconds: `1m2.5s`, `308ms`.
pub(crate) fn duration(time: Duration) -> String {
    let ms = time.as_millis();
    if ms < 1000 {
        return if ms == 0 { "0s".to_owned() } else { format!("{ms}ms") };
    }
    let (minutes, ms) = (ms / 60_000, ms % 60_000);
    let fraction = format!("{:03}", ms % 1000);
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    let seconds = format!("{}{point}{fraction}s", ms / 1000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => seconds,
        (0, minutes) => format!("{minutes}m{seconds}"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_upstream_reads_them() {
        let hash = "a".repeat(64);
        let digest = format!("nginx@sha256:{hash}");
        for (image, repository, whole) in [
            ("nginx", "docker.io/library/nginx", "nginx:latest"),
            ("me/web:1", "docker.io/me/web", "me/web:1"),
            ("index.docker.io/nginx", "docker.io/library/nginx", "index.docker.io/nginx:latest"),
            ("localhost:5000/a/b", "localhost:5000/a/b", "localhost:5000/a/b:latest"),
            ("gcr.io/a__b/c-d.e:v1_2", "gcr.io/a__b/c-d.e", "gcr.io/a__b/c-d.e:v1_2"),
            (digest.as_str(), "docker.io/library/nginx", digest.as_str()),
        ] {
            let expected = Reference { repository: repository.to_owned(), image: whole.to_owned() };
            assert_eq!(Reference::parse(image), Ok(expected), "{image}");
        }
    }

    #[test]
    fn invalid_names_are_rejected_with_upstreams_messages() {
        for (image, why) in [
            ("ubuntuX", "invalid reference format: repository name (library/ubuntuX) must be lowercase"),
            ("a b", "invalid reference format"),
            ("a.io:port/b", "invalid reference format"),
            ("${REGISTRY}/b", "invalid reference format"),
            ("a@sha256:0123456789abcdef0123456789abcdef", "invalid reference format"),
            ("a:", "invalid reference format"),
            ("a..b", "invalid reference format"),
            ("a@sha256:12", "invalid reference format"),
            ("", "invalid reference format"),
        ] {
            let error = Reference::parse(image).unwrap_err();
            let expected =
                format!("Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: {why}");
            assert_eq!(error, expected);
        }
    }

    #[test]
    fn times_are_printed_as_go_prints_them() {
        let shown = |ms| duration(Duration::from_millis(ms));
        assert_eq!([0, 308, 1000, 62_500, 3_600_010].map(shown), ["0s", "308ms", "1s", "1m2.5s", "1h0m0.01s"]);
    }
}
