//! Reads the exit of a container, with its termination message.

use crate::labels::{FALLBACK_TO_LOGS, TERMINATION_MESSAGE_PATH, TERMINATION_MESSAGE_POLICY};
use crate::output;
use crate::proto::ContainerStatus;
use api::Timestamp;
use kubelet::runtime::Exit;

/// Maximum size of a termination message. Longer ones are truncated at the start. Upstream's limit.
const MAX_MESSAGE_BYTES: usize = 4096;
/// Maximum size and number of lines of a log's end that replaces a missing message. Upstream's limits.
const LOG_BYTES: usize = 2048;
const LOG_LINES: usize = 80;
/// Bytes read from the end of a log. Runtimes split lines at 16 KiB, so this holds a complete one, or 80 short ones.
const LOG_TAIL_BYTES: usize = 40 << 10;

/// Returns a container's exit, from its status and from the files that the status names.
pub(crate) async fn read(status: &ContainerStatus) -> Exit {
    let annotation = |name: &str| status.annotations.get(name).map(String::as_str).unwrap_or_default();
    let path = annotation(TERMINATION_MESSAGE_PATH);
    let mount = status.mounts.iter().find(|mount| !path.is_empty() && mount.container_path == path);
    let mut words = match mount {
        Some(mount) => match output::message(&mount.host_path, MAX_MESSAGE_BYTES).await {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => format!("Error on reading termination log {}: {error}", mount.host_path),
        },
        None => String::new(),
    };
    if words.is_empty() && status.exit_code != 0 && annotation(TERMINATION_MESSAGE_POLICY) == FALLBACK_TO_LOGS {
        words = match output::log_tail(&status.log_path, LOG_TAIL_BYTES).await {
            Ok(bytes) => end_of_log(&bytes),
            Err(error) => format!("Error on reading termination message from logs: {error}"),
        };
    }
    let by_code = if status.exit_code == 0 { "Completed" } else { "Error" };
    let said = [status.message.as_str(), words.as_str()];
    let said: Vec<&str> = said.into_iter().filter(|text| !text.is_empty()).collect();
    // A container that failed to start has no start time, and after a quick exit containerd may report a start after
    // the end.
    let started_at =
        if status.started_at == 0 { status.finished_at } else { status.started_at.min(status.finished_at) };
    Exit {
        code: status.exit_code,
        reason: if status.reason.is_empty() { by_code.to_owned() } else { status.reason.clone() },
        message: said.join(": "),
        started_at: timestamp(started_at),
        finished_at: timestamp(status.finished_at),
    }
}

/// Converts CRI's nanoseconds since 1970.
pub(crate) fn timestamp(unix_ns: i64) -> Timestamp {
    Timestamp::from_nanosecond(i128::from(unix_ns)).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Returns the text of a log's last lines, given the end of its file.
fn end_of_log(tail: &[u8]) -> String {
    let tail = String::from_utf8_lossy(tail);
    // Each record is `TIME STREAM F|P TEXT`. Before the first complete record there may be the rest of another.
    let records = tail.split_inclusive('\n').filter_map(|record| {
        let mut parts = record.splitn(4, ' ');
        let (time, stream, tag, text) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let is_record = time.parse::<Timestamp>().is_ok() && matches!(stream, "stdout" | "stderr");
        is_record.then_some((tag.starts_with('P'), text))
    });
    let mut text = String::new();
    for (partial, part) in records {
        text.push_str(if partial { part.trim_end_matches('\n') } else { part });
    }
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let text = lines[lines.len().saturating_sub(LOG_LINES)..].concat();
    let mut from = text.len().saturating_sub(LOG_BYTES);
    while !text.is_char_boundary(from) {
        from += 1;
    }
    text[from..].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_tail_has_only_the_text_of_records() {
        let log = "5Z stdout F cut\n2026-01-01T00:00:00.5Z stdout P one \n2026-01-01T00:00:00.5Z stdout F line\n\
                   2026-01-01T00:00:01+01:00 stderr F and  another\n";
        assert_eq!(end_of_log(log.as_bytes()), "one line\nand  another\n");
    }

    #[test]
    fn a_log_tail_is_truncated() {
        let line = |number: usize| format!("2026-01-01T00:00:00Z stdout F {number}\n");
        let many: String = (0..100).map(line).collect();
        let end = end_of_log(many.as_bytes());
        assert!(end.starts_with("20\n") && end.ends_with("99\n"), "{end}");
        let long = format!("2026-01-01T00:00:00Z stdout F {}\n", "ä".repeat(4000));
        assert_eq!(end_of_log(long.as_bytes()).len(), LOG_BYTES - 1);
    }
}
