//! Forwards the operator's writes, counts those that change something, and injects the faults at writes.

use super::Proxy;
use super::target::{Target, decode, with_parameters};
use super::transport::{Body, Upstream, failure, full};
use crate::timeline::Source;
use crate::{cluster, mirror};
use api::Status;
use api::resource::Subresource;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::BodyExt;
use operator_checks::fault::{EXEC, Kind, Write};
use operator_checks::names::metadata;
use operator_checks::state::{changed_fields, is_bookkeeping};
use operator_checks::steps::Request;
use rustix::process::{Signal, kill_process_group};
use serde_json::{Value, json};

/// Maximum number of recorded writes. Only an operator that never comes to rest has more.
const MAX_WRITES: usize = 20_000;

/// A write that is about to be forwarded.
pub struct Pending {
    write: Write,
    kind: String,
    key: String,
    /// The stored object before the write, and the store's revision.
    before: Option<Value>,
    revision: i64,
    /// False if only a subresource can change the status, which a controller may do at any moment.
    can_write_status: bool,
}

impl Pending {
    /// Returns whether two versions of the object differ in a part that this write can change.
    fn differs(&self, old: &Value, new: &Value) -> bool {
        changed_fields(old, new).iter().any(|field| self.can_write_status || !field.starts_with("status."))
    }
}

impl Proxy {
    /// Returns the write that a request attempts. Writes of Events, Leases and reviews do not count.
    pub(super) fn identify(&self, target: &Target, kind: &str, body: &[u8]) -> Option<Pending> {
        if !target.is_write() || kind.is_empty() {
            return None;
        }
        let mut mirror = self.mirror();
        let mut sent = if target.name.is_empty() { decode(body) } else { Value::Null };
        let name = if target.name.is_empty() { metadata(&sent, "name") } else { &target.name }.to_owned();
        let key = mirror::key(&target.group, &target.plural, &target.namespace, &name);
        let before = mirror.get(&key).cloned();
        let name = if target.verb == "deletecollection" { "*" } else { &name };
        api::patch::merge(&mut sent, json!({"kind": kind, "metadata": {"namespace": target.namespace, "name": name}}));
        let object = before.as_ref().unwrap_or(&sent);
        if is_bookkeeping(object) {
            return None;
        }
        let write = Write {
            step: mirror.step(),
            verb: target.verb.to_owned(),
            title: mirror.names().title(object),
            subresource: if target.verb == EXEC { String::new() } else { target.subresource.clone() },
        };
        let resource = mirror.kinds().find_plural(&target.group, &target.plural)?;
        let can_write_status = target.subresource == "status" || !resource.subresources.contains(&Subresource::Status);
        Some(Pending { write, kind: kind.to_owned(), key, before, revision: mirror.update(), can_write_status })
    }

    pub(super) async fn write(
        &self,
        upstream: &Upstream,
        head: &Parts,
        path: &str,
        body: Bytes,
        target: &Target,
        pending: Pending,
    ) -> anyhow::Result<Response<Body>> {
        let command = target.values("command").collect::<Vec<_>>().join(" ");
        let request = format!("{} {} {command}", head.method, head.uri.path());
        let log = |source, outcome: &str| self.timeline.add(source, &format!("{}: {outcome}", request.trim_end()));
        let due = self.due(&pending.write);
        if matches!(due, Some(Kind::Fail | Kind::Late))
            && self.would_change(upstream, head, &body, target, &pending).await?
            && self.inject()
        {
            if due == Some(Kind::Fail) {
                log(Source::Write, "500 (injected)");
                return Ok(failure(&Status::internal("injected by seatrial")));
            }
            self.delay_watches(&pending.kind);
        }

        let response = upstream.send(head, path, body).await?;
        let status = response.status();
        let (response, has_effect) = if status == StatusCode::SWITCHING_PROTOCOLS {
            self.mirror().add_command(pending.write.title.clone(), &command);
            (response.map(BodyExt::boxed_unsync), true)
        } else {
            let response = self.buffer(head, target, response).await?;
            let has_effect = status.is_success() && self.has_changed(&pending, &decode(response.body()));
            (response.map(full), has_effect)
        };
        if status.is_client_error() {
            let write = format!("{} gets status {}", pending.write.verb, status.as_u16());
            self.mirror().add_refusal(pending.write.title.clone(), write);
        }
        if !has_effect {
            let (source, note) =
                if status.is_success() { (Source::Request, " (no change)") } else { (Source::Write, "") };
            log(source, &format!("{}{note}", status.as_u16()));
            return Ok(response);
        }
        log(Source::Write, status.as_str());
        // Another request may have taken this write's number meanwhile.
        let due = self.due(&pending.write);
        if self.traffic().writes.len() < MAX_WRITES {
            self.traffic().writes.push(pending.write);
        }
        if !matches!(due, Some(Kind::Kill | Kind::Lost)) || !self.inject() {
            return Ok(response);
        }
        if due == Some(Kind::Kill) {
            let mut traffic = self.traffic();
            // The lock keeps the run from reaping the group, whose ID could then be reused.
            traffic.group.take().map(|group| kill_process_group(group, Signal::KILL)).transpose()?;
        } else {
            log(Source::Write, "504 (injected in place of that response)");
        }
        Ok(failure(&Status::timeout("injected by seatrial: the request may have taken effect")))
    }

    /// Returns the kind of the trial's fault if this write is its target, provided that it changes something.
    fn due(&self, write: &Write) -> Option<Kind> {
        let (fault, model) = self.trial.as_ref()?;
        let is_equal = |it: &Write| it.step == fault.step && it.verb == fault.verb && it.object(model) == fault.object;
        let traffic = self.traffic();
        let is_next = || traffic.writes.iter().filter(|it| is_equal(it)).count() + 1 == fault.occurrence;
        (!traffic.is_injected && is_equal(write) && is_next()).then_some(fault.kind)
    }

    /// Predicts whether a write changes something. Operators repeat many updates that do not.
    async fn would_change(
        &self,
        upstream: &Upstream,
        head: &Parts,
        body: &Bytes,
        target: &Target,
        pending: &Pending,
    ) -> anyhow::Result<bool> {
        match (target.verb, &pending.before) {
            ("create", before) => Ok(before.is_none() == target.subresource.is_empty()),
            ("delete", before) => Ok(before.as_ref().is_some_and(|it| metadata(it, "deletionTimestamp").is_empty())),
            ("update" | "patch", _) => {
                let mut head = head.clone();
                head.headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
                let current = cluster::send(&self.admin, &Request::new("GET", head.uri.path().to_owned())).await;
                let dry_run =
                    upstream.send(&head, &with_parameters(&head.uri, &[("dryRun", "All")]), body.clone()).await?;
                let is_accepted = dry_run.status().is_success();
                let result = decode(&dry_run.into_body().collect().await?.to_bytes());
                Ok(is_accepted && pending.differs(&current.unwrap_or_default(), &result))
            }
            _ => Ok(true),
        }
    }

    /// Returns whether a successful write has changed something.
    fn has_changed(&self, pending: &Pending, response: &Value) -> bool {
        let mirror = self.mirror();
        let version: Option<i64> = metadata(response, "resourceVersion").parse().ok();
        match (&pending.before, mirror.get(&pending.key)) {
            (Some(_), None) => true,
            // The version shows that the change is not that of another writer.
            (Some(before), Some(after)) => {
                version.is_none_or(|it| it > pending.revision) && pending.differs(before, after)
            }
            (None, _) => version.is_some_and(|it| it > pending.revision),
        }
    }
}
