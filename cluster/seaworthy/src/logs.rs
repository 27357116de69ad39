//! Logs on standard error, through [`rt::log`].

use seaworthy::cli::LogFormat;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{IsTerminal, stderr};
use std::panic::PanicHookInfo;
use tracing_subscriber::EnvFilter;

/// Starts logging in `format`, with `filter`.
///
/// # Errors
/// Fails if the filter is invalid.
pub fn start(format: LogFormat, filter: &str) -> Result<(), String> {
    let filter = parse(filter)?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| rt::log::Writer);
    match format {
        LogFormat::Human => builder.with_ansi(stderr().is_terminal()).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Replaces the default hook, which would wait for a stalled stream, and so keep the task from being restarted.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let backtrace = Some(Backtrace::capture()).filter(|it| it.status() == BacktraceStatus::Captured);
    rt::log::write(format!("a task {panic}\n{}", backtrace.map(|it| it.to_string()).unwrap_or_default()));
}

/// Parses a filter. The targets that are for trials, and not for operators, stay off unless it names them.
fn parse(filter: &str) -> Result<EnvFilter, String> {
    let silent = [mark::MARK, mark::LEAD, mark::EFFECT, mark::WRITE, mark::CONTAINER].map(|it| format!("{it}=off,"));
    EnvFilter::try_new(silent.concat() + filter)
        .map_err(|error| format!("--log {filter} is not a valid log filter: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn writes_are_logged_only_on_request() {
        let logs_writes = |filter| {
            let subscriber = tracing_subscriber::registry().with(parse(filter).unwrap());
            tracing::subscriber::with_default(subscriber, || tracing::enabled!(target: mark::WRITE, Level::INFO))
        };
        assert_eq!(["info", "trace", "info,write=info"].map(logs_writes), [false, false, true]);
    }
}
