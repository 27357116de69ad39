//! Logs on standard error.

use seaworthy::cli::LogFormat;
use std::io::{IsTerminal, stderr};
use tracing_subscriber::EnvFilter;

/// Targets for trials, not for operators. A filter that names them turns them on again.
const SILENT: &str = "mark=off,lead=off,effect=off,container=off";

/// Starts logging in `format`, with `filter`.
///
/// # Errors
/// Fails if the filter is invalid.
pub fn start(format: LogFormat, filter: &str) -> Result<(), String> {
    let filter = EnvFilter::try_new(format!("{SILENT},{filter}"))
        .map_err(|error| format!("--log {filter} is not a valid log filter: {error}"))?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(stderr);
    match format {
        LogFormat::Human => builder.with_ansi(stderr().is_terminal()).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    Ok(())
}
