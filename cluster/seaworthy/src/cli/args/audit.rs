//! The flags of the audit log, with the names and the defaults of `kube-apiserver`.

use crate::cli::args::config_file::{File, Setting};
use apiserver::{AuditConfig, AuditFile, AuditFormat, AuditMode, AuditPolicy};
use clap::Args;
use std::time::Duration;

/// Maximum file size in MiB if `--audit-log-maxsize` is absent or 0. Same as upstream.
const DEFAULT_MEBIBYTES: u32 = 100;
/// Number and maximum age of rotated files if their flags are absent. Same as upstream.
const DEFAULT_BACKUPS: u32 = 100;
const DEFAULT_DAYS: u32 = 366;

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Audit log")]
pub struct AuditArgs {
    /// File with a Policy of audit.k8s.io/v1, which selects the requests to record.
    #[arg(long, value_name = "FILE")]
    audit_policy_file: Option<String>,
    /// File to append audit events to, or `-` for standard output.
    #[arg(long, value_name = "FILE")]
    audit_log_path: Option<String>,
    /// Size in MiB at which the file is rotated. [default: 100]
    #[arg(long, value_name = "MIB")]
    audit_log_maxsize: Option<String>,
    /// Number of rotated files to keep, or 0 for all. [default: 100]
    #[arg(long, value_name = "N")]
    audit_log_maxbackup: Option<String>,
    /// Number of days to keep rotated files, or 0 for no limit. [default: 366]
    #[arg(long, value_name = "DAYS")]
    audit_log_maxage: Option<String>,
    /// Compress rotated files with gzip.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    audit_log_compress: Option<String>,
    /// Format of events: `json`, or `legacy` for lines of text. [default: json]
    #[arg(long, value_name = "FORMAT")]
    audit_log_format: Option<String>,
    /// `blocking` makes requests wait until their events are written, `blocking-strict` also refuses them if that
    /// fails, and `batch` writes in the background. [default: blocking]
    #[arg(long, value_name = "MODE")]
    audit_log_mode: Option<String>,
}

impl AuditArgs {
    /// Builds the audit configuration from the flags and the file, if auditing is enabled. `read` reads a file.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn config(
        self,
        file: &mut File<'_>,
        read: impl Fn(&str) -> Result<String, String>,
    ) -> Result<Option<AuditConfig>, String> {
        let policy = file.one(self.audit_policy_file, "audit-policy-file");
        let path = file.one(self.audit_log_path, "audit-log-path");
        let size = file.one(self.audit_log_maxsize, "audit-log-maxsize");
        let backups = file.one(self.audit_log_maxbackup, "audit-log-maxbackup");
        let days = file.one(self.audit_log_maxage, "audit-log-maxage");
        let compress = file.one(self.audit_log_compress, "audit-log-compress");
        let format = file.one(self.audit_log_format, "audit-log-format");
        let mode = file.one(self.audit_log_mode, "audit-log-mode");
        if [&policy, &path, &size, &backups, &days, &compress, &format, &mode].iter().all(|it| it.is_none()) {
            return Ok(None);
        }
        let (Some(policy), Some(path)) = (policy, path) else {
            return Err("an audit log needs both --audit-policy-file and --audit-log-path".to_owned());
        };
        let rotated = AuditFile {
            path: path.read(absolute)?,
            max_bytes: u64::from(limit(size, "maxsize", 0)?.unwrap_or(DEFAULT_MEBIBYTES)) << 20,
            max_backups: limit(backups, "maxbackup", DEFAULT_BACKUPS)?.map(|count| count as usize),
            max_age: limit(days, "maxage", DEFAULT_DAYS)?.map(|days| Duration::from_secs(86_400) * days),
            compress: choice(compress, "compress", &[("true", true), ("false", false)])?,
        };
        let modes = [
            ("batch", AuditMode::Batch),
            ("blocking", AuditMode::Blocking),
            ("blocking-strict", AuditMode::BlockingStrict),
        ];
        Ok(Some(AuditConfig {
            policy: policy.read(|path| read(path)?.parse::<AuditPolicy>().map_err(|why| format!("{path}: {why}")))?,
            file: (!matches!(&*path.value, "-" | "/dev/stdout")).then_some(rotated),
            format: choice(format, "format", &[("json", AuditFormat::Json), ("legacy", AuditFormat::Legacy)])?,
            mode: choice(mode, "mode", &modes)?,
        }))
    }
}

fn absolute(path: &str) -> Result<String, String> {
    rt::process::absolute(path).map_err(|why| format!("--audit-log-path: {why}"))
}

/// Parses a number, and returns `None` for 0.
fn limit(setting: Option<Setting<'_>>, name: &str, default: u32) -> Result<Option<u32>, String> {
    let parse =
        |text: &str| text.parse().map_err(|_| format!("--audit-log-{name} takes a whole number from 0, not {text:?}"));
    Ok(Some(setting.map_or(Ok(default), |setting| setting.read(parse))?).filter(|number| *number > 0))
}

fn choice<T: Copy + Default>(setting: Option<Setting<'_>>, name: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let Some(setting) = setting else { return Ok(T::default()) };
    let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
    setting.read(|text| {
        let chosen = choices.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
        chosen.ok_or_else(|| format!("--audit-log-{name} takes {}, not {text:?}", words.join(" or ")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::config_file::Source;

    const REQUIRED_SETTINGS: &str = "audit-policy-file = 'p'\naudit-log-path = '/a'\n";

    fn config(text: &str) -> Result<Option<AuditConfig>, String> {
        let source = Source { path: "s.toml".to_owned(), text: text.to_owned() };
        let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}";
        AuditArgs::default().config(&mut source.parse::<AuditArgs>()?, |_| Ok(policy.to_owned()))
    }

    #[test]
    fn rotated_files_are_limited_as_in_kube_apiserver() {
        let file = config(REQUIRED_SETTINGS).unwrap().unwrap().file.unwrap();
        assert_eq!((file.max_backups, file.max_age), (Some(100), Some(Duration::from_hours(366 * 24))));
    }

    #[test]
    fn zero_keeps_all_files_and_the_default_size() {
        assert!(config("").unwrap().is_none());
        let text = "audit-log-maxsize = 0\naudit-log-maxbackup = 0\naudit-log-maxage = 2\naudit-log-compress = true";
        let file = config(&format!("{REQUIRED_SETTINGS}{text}")).unwrap().unwrap().file.unwrap();
        assert_eq!((file.max_bytes, file.max_backups, file.compress), (100 << 20, None, true));
        assert_eq!(file.max_age, Some(Duration::from_secs(172_800)));
    }

    #[test]
    fn audit_errors_name_the_flag() {
        assert!(config("audit-log-path = '-'").unwrap_err().contains("needs both"));
        let error = |line: &str| config(&format!("{REQUIRED_SETTINGS}{line}")).unwrap_err();
        assert!(error("audit-log-maxage = -1").starts_with("s.toml, line 3: --audit-log-maxage takes a whole number"));
        assert!(error("audit-log-format = 'xml'").ends_with("--audit-log-format takes json or legacy, not \"xml\""));
    }
}
