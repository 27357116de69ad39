//! External programs such as kubectl. The caller of the tests starts them, so that this crate spawns no processes.

use crate::context::Context;
use crate::failure::{Failure, Outcome, ensure};
use rt::task::BoxFuture;
use std::fmt;
use std::sync::Arc;

/// The exit code and output of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Exit code, or -1 if a signal killed it.
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

type Run = dyn Fn(Vec<String>, String) -> BoxFuture<'static, Result<Ended, String>> + Send + Sync;

/// A runner of programs, whose kubectl is preconfigured for the cluster under test.
#[derive(Clone)]
pub struct Programs(Arc<Run>);

impl Programs {
    /// Wraps a function that runs a program with its arguments and input, or returns why it cannot be started.
    pub fn new(
        run: impl Fn(Vec<String>, String) -> BoxFuture<'static, Result<Ended, String>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(run))
    }
}

impl fmt::Debug for Programs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Programs")
    }
}

impl Context {
    /// Runs a program with its arguments and input.
    ///
    /// # Errors
    /// Fails if there is no such program, or if the cluster is simulated.
    #[track_caller]
    pub fn run(&self, words: &[&str], input: &str) -> impl Future<Output = Outcome<Ended>> + Send + use<> {
        let none = Failure::from("the tests were started without programs, which this one needs");
        let cannot = Failure::from(format!("cannot run {}", words.join(" ")));
        let running =
            self.programs().map(|Programs(run)| run(words.iter().map(ToString::to_string).collect(), input.into()));
        async move { running.ok_or(none)?.await.map_err(|why| cannot.with(&why.into())) }
    }

    /// Runs kubectl in the test's namespace and returns its output.
    ///
    /// # Errors
    /// Fails if kubectl fails.
    #[track_caller]
    pub fn kubectl(&self, arguments: &[&str], input: &str) -> impl Future<Output = Outcome<String>> + Send + use<> {
        let words = [&["kubectl", "--namespace", self.namespace()], arguments].concat();
        let failed = Failure::from(format!("kubectl {} fails", arguments.join(" ")));
        let running = self.run(&words, input);
        async move {
            let ended = running.await?;
            if ended.code == 0 { Ok(ended.stdout) } else { Err(failed.with(&ended.stderr.into())) }
        }
    }
}

/// Fails unless `text` has a line for each row, in order: the next line that contains the row's first string must
/// contain the others too.
///
/// # Errors
/// Fails if a row has no matching line.
#[track_caller]
pub fn ensure_lines(text: &str, rows: &[&[&str]]) -> Outcome {
    let mut lines = text.lines().peekable();
    for row in rows {
        // Several rows may match the same line.
        while lines.next_if(|line| !line.contains(row[0])).is_some() {}
        let has = lines.peek().is_some_and(|line| row.iter().all(|words| line.contains(words)));
        ensure(has, format!("no line has {row:?} in:\n{text}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_matched_in_order() {
        let text = "Name: a\nLabels: app=b\n        role=c\n";
        assert!(ensure_lines(text, &[&["Name:", "a"], &["Labels:", "app=b"], &["role=c"]]).is_ok());
        assert!(ensure_lines(text, &[&["Labels:"], &["app=b"]]).is_ok());
        assert!(ensure_lines(text, &[&["Labels:"], &["Name:"]]).is_err());
        assert!(ensure_lines(text, &[&["Labels:", "role=c"]]).is_err());
    }
}
