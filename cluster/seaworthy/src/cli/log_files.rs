//! Refuses the path of a log if it names another kind of file, which the log would first extend and later remove.

use crate::server::options::ServerOptions;
use roles::{RuntimeConfig, files};

/// Number of bytes that are examined. The marks are near the start of each line.
const HEAD_BYTES: usize = 4096;

/// Checks the path of the audit log, if there is one.
///
/// # Errors
/// Returns a one-sentence message if the file has other content.
pub async fn check_audit_log(options: &ServerOptions) -> Result<(), String> {
    let Some(file) = options.audit.as_ref().and_then(|audit| audit.file.as_ref()) else { return Ok(()) };
    check(&file.path, "--audit-log-path", &[r#"{"kind":"Event""#, " AUDIT: "]).await
}

/// Checks the path of the access log of Ingresses, if there is one, and that of its rotated file.
///
/// # Errors
/// Returns a one-sentence message if a file has other content.
pub async fn check_access_log(runtime: &RuntimeConfig) -> Result<(), String> {
    for path in runtime.ingress_access_log.iter().flat_map(|path| [path.clone(), format!("{path}.1")]) {
        check(&path, "--ingress-access-log", &[r#""client":""#]).await?;
    }
    Ok(())
}

async fn check(path: &str, flag: &str, marks: &[&str]) -> Result<(), String> {
    // The log's writer reports a file that it cannot use.
    let Ok(head) = rt::fs::read_at(path, 0, HEAD_BYTES).await else { return Ok(()) };
    if is_log(&String::from_utf8_lossy(&head), marks) {
        return Ok(());
    }
    Err(format!("{path} is not a log of this kind, and would be overwritten; move it away, or change {flag}"))
}

fn is_log(head: &str, marks: &[&str]) -> bool {
    marks.iter().any(|mark| head.contains(mark) || files::is_remnant(head, mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_a_crash_has_cut_is_still_a_log() {
        let check = |head| is_log(head, &[r#"{"kind":"Event""#]);
        assert_eq!(["", "\0\0", r#"{"ki"#, "{\"ki\n{\"kind\":\"Event\","].map(check), [true; 4]);
        assert_eq!(["{\n  \"a\": 1\n}", "\nnotes"].map(check), [false; 2]);
    }
}
