//! Names and rotation of containers' logs on the node.
//!
//! ```text
//! /var/log/pods/NAMESPACE_NAME_UID/CONTAINER/0.log                     the runtime writes here
//!                                           /0.log.20260102-150405     rotated, left uncompressed for current readers
//!                                           /0.log.20260102-130211.gz  older
//! /var/log/containers/NAME_NAMESPACE_CONTAINER-ID.log ──▶ 0.log        log shippers read here
//! ```

use api::ObjectExt;
use api::Timestamp;
use api::core::v1::Pod;

/// Empty file in the directory of a pod's logs, which shows that an agent may remove it. Other kubelets use the same
/// parent directory.
pub const MARK: &str = ".seaworthy";
/// Suffix of a compressed log.
const COMPRESSED: &str = ".gz";
/// Suffix of a file that is being written.
const UNFINISHED: &str = ".tmp";
/// Length limit of a file's name on Linux.
const MAX_NAME_BYTES: usize = 255;

/// The settings for the rotation of logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPolicy {
    /// Size at which a log is rotated.
    pub max_bytes: u64,
    /// Number of files that are kept for each container, including the current one.
    pub max_files: usize,
}

impl Default for LogPolicy {
    fn default() -> Self {
        LogPolicy { max_bytes: 10 << 20, max_files: 5 }
    }
}

/// Returns the name of the directory with a pod's logs.
pub fn folder(pod: &Pod) -> String {
    format!("{}_{}_{}", pod.namespace(), pod.name(), pod.uid())
}

/// Returns the pod's UID from the name of its directory.
pub fn uid_of(folder: &str) -> Option<&str> {
    folder.rsplit_once('_').map(|(_, uid)| uid).filter(|uid| !uid.is_empty())
}

/// Returns the name of the link to a container's log.
pub fn link(pod: &Pod, container: &str, id: &str) -> String {
    const SUFFIX: &str = ".log";
    let mut name = format!("{}_{}_{container}-{id}", pod.name(), pod.namespace());
    name.truncate(name.floor_char_boundary(MAX_NAME_BYTES - SUFFIX.len()));
    name + SUFFIX
}

/// An action on an old log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tidy {
    /// Remove this file.
    Remove(String),
    /// Compress this file.
    Compress(String),
}

/// Decides what to do with the older parts of `log` before it is rotated. `files` has all names in its directory.
pub fn tidy(log: &str, files: &[String], policy: &LogPolicy) -> Vec<Tidy> {
    let is_part = |name: &&String| name.strip_prefix(log).is_some_and(|rest| rest.starts_with('.'));
    let mut parts: Vec<&String> = files.iter().filter(is_part).collect();
    parts.sort();
    let (kept, unfinished): (Vec<&String>, Vec<&String>) = parts.iter().copied().partition(|name| {
        let compressed = format!("{name}{COMPRESSED}");
        !name.ends_with(UNFINISHED) && (name.ends_with(COMPRESSED) || !parts.contains(&&compressed))
    });
    // The log that is rotated next and the new one count too.
    let surplus = kept.len().saturating_sub(policy.max_files.saturating_sub(2));
    let removed = unfinished.into_iter().chain(kept[..surplus].iter().copied()).cloned().map(Tidy::Remove);
    let compressed = kept[surplus..].iter().filter(|name| !name.ends_with(COMPRESSED));
    removed.chain(compressed.map(|name| Tidy::Compress((*name).clone()))).collect()
}

/// Returns the name that `log` gets when it is rotated.
pub fn rotated(log: &str, now: Timestamp) -> String {
    // 2026-01-02T15:04:05Z without separators.
    let time: String = now.to_string().chars().take(19).filter(|it| !matches!(it, '-' | ':')).collect();
    format!("{log}.{}", time.replace('T', "-"))
}

/// Returns the names of a compressed log: while it is written, and afterwards.
pub fn compressed(log: &str) -> (String, String) {
    (format!("{log}{UNFINISHED}"), format!("{log}{COMPRESSED}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the actions on the files in a directory: `+` compresses, `-` removes.
    fn check(files: &str, expected: &str) {
        let files: Vec<String> = files.split_whitespace().map(str::to_owned).collect();
        let done = tidy("0.log", &files, &LogPolicy::default()).into_iter().map(|it| match it {
            Tidy::Remove(name) => format!("-{name}"),
            Tidy::Compress(name) => format!("+{name}"),
        });
        assert_eq!(done.collect::<Vec<_>>().join(" "), expected);
    }

    #[test]
    fn old_logs_are_compressed_and_the_oldest_removed() {
        check("0.log 1.log 10.log.3", "");
        check("0.log 0.log.1", "+0.log.1");
        check("0.log 0.log.1.gz 0.log.2.gz 0.log.3", "+0.log.3");
        check("0.log 0.log.1.gz 0.log.2.gz 0.log.3.gz 0.log.4", "-0.log.1.gz +0.log.4");
    }

    #[test]
    fn an_interrupted_compression_is_repeated() {
        check("0.log 0.log.1 0.log.1.tmp", "-0.log.1.tmp +0.log.1");
        check("0.log 0.log.1 0.log.1.gz", "-0.log.1");
    }

    #[test]
    fn names_match_what_log_shippers_expect() {
        let mut pod = Pod::default();
        (pod.metadata.name, pod.metadata.namespace) = (Some("web".to_owned()), Some("default".to_owned()));
        pod.metadata.uid = Some("1-2".to_owned());
        assert_eq!(folder(&pod), "default_web_1-2");
        assert_eq!(uid_of("default_web_1-2"), Some("1-2"));
        assert_eq!(link(&pod, "nginx", "abc"), "web_default_nginx-abc.log");
        assert_eq!(link(&pod, "nginx", &"a".repeat(300)).len(), MAX_NAME_BYTES);
        let time = "2026-01-02T15:04:05.678Z".parse().unwrap();
        assert_eq!(rotated("0.log", time), "0.log.20260102-150405");
    }
}
