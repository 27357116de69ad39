//! Access to containers: their logs, and the output of commands in them.

use crate::context::{Context, POD_START};
use crate::failure::{Failure, Outcome, ensure};
use crate::manifests::is_ready;
use client::{Method, Token};
use http::HeaderMap;
use http::header::{AUTHORIZATION, HOST, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rt::net::TcpStream;
use rt::time::timeout;
use serde_json::{Value, json};
use std::panic::Location;
use std::time::Duration;
use streams::{COMMAND_PROTOCOL, Messages};

/// The output and exit code of a command in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ran {
    pub stdout: String,
    pub stderr: String,
    pub code: i32,
}

/// Timeout for a command. The commands of tests take seconds at most.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for a pod to terminate and disappear.
pub const POD_END: Duration = Duration::from_secs(180);

impl Context {
    /// Returns a container's log so far. `container` is empty if the pod has only one.
    ///
    /// # Errors
    /// Fails if the API refuses the request, for example because the container has not started.
    pub async fn logs(&self, pod: &str, container: &str) -> Outcome<String> {
        let path = format!("{}/{pod}/log?container={container}", self.objects("v1", "pods").path());
        let answer = self.api.request(Method::GET, &path, "application/json", bytes::Bytes::new()).await?;
        Ok(String::from_utf8_lossy(&answer.success()?).into_owned())
    }

    /// Waits until a container has written `text`.
    ///
    /// # Errors
    /// Fails after `limit`; the message contains the actual log.
    #[track_caller]
    pub fn wait_for_log(
        &self,
        pod: &str,
        container: &str,
        text: &str,
        limit: Duration,
    ) -> impl Future<Output = Outcome> + Send {
        let mut wait = self.wait(&format!("{pod} logs {text:?}"), limit);
        async move {
            loop {
                // There is no log before the container has started.
                let log = self.logs(pod, container).await.unwrap_or_else(|error| error.to_string());
                if log.contains(text) {
                    return Ok(());
                }
                wait.again_after(&Value::String(log)).await?;
            }
        }
    }

    /// Runs a command in a container, as `kubectl exec` does, and returns its result, whatever its exit code.
    ///
    /// # Errors
    /// Fails if the command cannot be run, or takes longer than two minutes.
    pub async fn exec(&self, pod: &str, container: &str, command: &[&str]) -> Outcome<Ran> {
        let mut path = format!("{}/{pod}/exec?stdout=true&stderr=true", self.objects("v1", "pods").path());
        if !container.is_empty() {
            path += &format!("&container={container}");
        }
        for word in command {
            path += &format!("&command={}", escape(word));
        }
        let run = async {
            let messages = self.messages(&path, COMMAND_PROTOCOL).await?;
            messages.output().await.map_err(|error| Failure::from(error.to_string()))
        };
        let output = timeout(self.patient(COMMAND_TIMEOUT), run).await;
        let output = output.map_err(|_| Failure::from(format!("{command:?} does not end in {pod}")))??;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let code = output.exit.map_err(|why| Failure::from(format!("{command:?} cannot be run in {pod}: {why}")))?;
        Ok(Ran { stdout: text(&output.stdout), stderr: text(&output.stderr), code })
    }

    /// Runs a script in a container with `sh` and returns its output.
    ///
    /// # Errors
    /// Fails if the script fails.
    #[track_caller]
    pub fn shell(&self, pod: &str, container: &str, script: &str) -> impl Future<Output = Outcome<String>> + Send {
        let failed = Failure::from(format!("{script:?} fails in {pod}"));
        async move {
            let ran = self.exec(pod, container, &["/bin/sh", "-c", script]).await?;
            if ran.code == 0 { Ok(ran.stdout) } else { Err(failed.with(&json!(format!("{ran:?}")))) }
        }
    }

    /// Opens a WebSocket at a path of the API.
    ///
    /// # Errors
    /// Fails if the server refuses the upgrade.
    pub async fn messages(&self, path: &str, protocol: &str) -> Outcome<Messages> {
        let api = &self.settings.api;
        let address = api.endpoints.first().ok_or("no API server is known")?;
        let mut headers = HeaderMap::new();
        let value = |text: &str| HeaderValue::from_str(text).map_err(|error| Failure::from(error.to_string()));
        headers.insert(HOST, value(address)?);
        if let Some(Token(token)) = &api.token {
            headers.insert(AUTHORIZATION, value(&format!("Bearer {token}"))?);
        }
        let stream = TcpStream::connect_secured(address, &api.tls).await.map_err(|error| error.to_string())?;
        let nonce = rt::random::secret("conformance-messages");
        let opened = streams::open_messages(stream, path, protocol, &headers, nonce).await;
        opened.map_err(|error| format!("{path}: {error}").into())
    }

    /// Creates a pod, waits until it is running and ready, and returns it.
    ///
    /// # Errors
    /// Fails on timeout.
    #[track_caller]
    pub fn run_pod(&self, pod: &Value) -> impl Future<Output = Outcome<Value>> + Send {
        let at = Location::caller();
        async move { self.ready_pod(pod).await.map_err(|failure| failure.seen_at(at)) }
    }

    async fn ready_pod(&self, pod: &Value) -> Outcome<Value> {
        let pods = self.objects("v1", "pods");
        let created = pods.create(pod).await?;
        pods.wait_for(name_of(&created), "is ready", POD_START, is_ready).await
    }

    /// Creates a pod whose containers exit, waits until all have succeeded, and returns the log of `container`. The
    /// name may be empty if there is only one container. Then deletes the pod and waits until it is gone.
    ///
    /// # Errors
    /// Fails if a container fails or takes too long.
    #[track_caller]
    pub fn output_of(&self, pod: &Value, container: &str) -> impl Future<Output = Outcome<String>> + Send {
        let at = Location::caller();
        async move { self.whole_log(pod, container).await.map_err(|failure| failure.seen_at(at)) }
    }

    async fn whole_log(&self, pod: &Value, container: &str) -> Outcome<String> {
        let pods = self.objects("v1", "pods");
        let created = pods.create(pod).await?;
        let name = name_of(&created);
        let ended = pods.wait_for(name, "ends", POD_START, has_ended).await?;
        let log = self.logs(name, container).await;
        if ended["status"]["phase"] != "Succeeded" {
            let log = log.unwrap_or_else(|error| error.to_string());
            return Err(Failure::from(format!("{name} fails: {log}")).with(&ended["status"]));
        }
        pods.delete(name).await?;
        pods.wait_gone(name, "", POD_END).await?;
        log
    }

    /// Like `output_of`, but fails unless the log contains each of `texts`.
    ///
    /// # Errors
    /// Fails if a container fails, or the log lacks one of the texts.
    #[track_caller]
    pub fn expect_output(&self, pod: &Value, container: &str, texts: &[&str]) -> impl Future<Output = Outcome> + Send {
        let at = Location::caller();
        async move {
            let log = self.whole_log(pod, container).await.map_err(|failure| failure.seen_at(at))?;
            let checked = texts.iter().try_for_each(|text| contains("the log", &log, text));
            checked.map_err(|failure| failure.seen_at(at))
        }
    }
}

/// Returns the name of an object.
pub fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Returns whether all containers of a pod have terminated and will not restart.
pub fn has_ended(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

/// Escapes a string for a URL query.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).collect()
}

/// Fails unless `text` contains `part`.
///
/// # Errors
/// Fails if `part` is missing.
#[track_caller]
pub fn contains(what: &str, text: &str, part: &str) -> Outcome {
    ensure(text.contains(part), format!("{what} lacks {part:?}: {text:?}"))
}
