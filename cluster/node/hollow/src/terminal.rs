//! Commands in hollow containers, for probes, hooks and users.
//!
//! | command | effect |
//! |---|---|
//! | `true`, `false`, `sleep N`, `sh -c "exit N"` | the usual |
//! | `echo`, `env`, `hostname`, `cat` | print words, the environment, the pod's name, their input |
//! | anything whose last word ends with `ready` | succeeds while the program is ready |
//! | all others | succeed without output |
//!
//! In a program that hangs, no command ever returns.

use crate::{HollowState, not_found};
use kubelet::runtime::{ExecOutput, RuntimeError, Terminal};
use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;
use streams::{Reader, Session, Writer};
use tokio::io::AsyncWriteExt;

/// Size limit of unread output.
const PIPE_BYTES: usize = 64 * 1024;

impl HollowState {
    /// Runs a command to completion.
    pub(crate) async fn exec(&self, id: &str, command: &[String]) -> Result<ExecOutput, RuntimeError> {
        let (server_state, spec) = {
            let inner = self.lock();
            let live =
                inner.live.get(id).ok_or_else(|| RuntimeError::State(format!("container {id} is not running")))?;
            let spec = inner.state.containers.get(id).ok_or_else(|| not_found(id))?.config.clone();
            (live.server_state.clone(), spec)
        };
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        let silent = |code| ExecOutput { code, output: String::new() };
        let readiness = || silent(i32::from(!server_state.is_ready() || !self.programs.passes(&spec, command)));
        if words.last() == Some(&"listening") {
            return Ok(readiness());
        }
        if server_state.hangs() {
            return pending().await;
        }
        let says = |output: String| ExecOutput { code: 0, output };
        Ok(match words.as_slice() {
            ["false" | "/bin/false"] => silent(1),
            ["sleep" | "/bin/sleep", seconds] => {
                rt::time::sleep(Duration::from_secs(seconds.parse().unwrap_or(0))).await;
                silent(0)
            }
            ["sh" | "/bin/sh", "-c", script] => {
                silent(script.strip_prefix("exit ").and_then(|code| code.parse().ok()).unwrap_or(0))
            }
            ["echo" | "/bin/echo", rest @ ..] => says(format!("{}\n", rest.join(" "))),
            ["env" | "/usr/bin/env"] => {
                says(spec.env.iter().map(|(name, value)| format!("{name}={value}\n")).collect())
            }
            ["hostname" | "/bin/hostname"] => says(format!("{}\n", spec.pod_name)),
            [.., last] if last.ends_with("ready") => {
                server_state.delay().await;
                readiness()
            }
            _ => silent(0),
        })
    }

    /// Connects a client to a new command, or to the container's own process, which has no output.
    pub(crate) fn open(self: &Arc<Self>, id: &str, terminal: &Terminal) -> Result<Session, RuntimeError> {
        let control = {
            let inner = self.lock();
            let live =
                inner.live.get(id).ok_or_else(|| RuntimeError::State(format!("container {id} is not running")))?;
            live.control.clone()
        };
        let (shared, id) = (self.clone(), id.to_owned());
        let Some(command) = terminal.command.clone() else {
            let exit = async move {
                control.ended().await;
                Ok(0)
            };
            return Ok(session(terminal, None, Box::new(tokio::io::empty()), exit));
        };
        if command.first().is_some_and(|program| program == "cat" || program == "/bin/cat") {
            let (output, input) = tokio::io::duplex(PIPE_BYTES);
            return Ok(session(terminal, Some(Box::new(input)), Box::new(output), async { Ok(0) }));
        }
        let (told, code) = tokio::sync::oneshot::channel();
        let (output, mut sink) = tokio::io::duplex(PIPE_BYTES);
        let run = async move {
            let ended = shared.exec(&id, &command).await;
            if let Ok(ended) = &ended {
                // A client that has disconnected needs no output.
                drop(sink.write_all(ended.output.as_bytes()).await);
            }
            drop(sink);
            drop(told.send(ended.map(|ended| ended.code).map_err(|error| error.to_string())));
        };
        let task = rt::task::spawn("hollow-exec", run).abort_on_drop();
        let exit = async move {
            let code = code.await.unwrap_or_else(|_| Err("the command was interrupted".to_owned()));
            drop(task);
            code
        };
        Ok(session(terminal, None, Box::new(output), exit))
    }
}

/// Returns a session with the streams that the client asked for.
fn session(
    terminal: &Terminal,
    input: Option<Writer>,
    output: Reader,
    exit: impl Future<Output = Result<i32, String>> + Send + 'static,
) -> Session {
    Session {
        stdin: terminal.stdin.then(|| input.unwrap_or_else(|| Box::new(tokio::io::sink()))),
        stdout: terminal.stdout.then_some(output),
        stderr: terminal.stderr.then(|| Box::new(tokio::io::empty()) as Reader),
        resize: None,
        exit: Box::pin(exit),
    }
}
