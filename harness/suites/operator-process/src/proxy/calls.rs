//! Names the operator's requests as faults do, and recognizes the request at which the trial's fault is due.

use super::Proxy;
use super::target::{Target, decode, is_conditional};
use crate::mirror::{self, Mirror};
use operator_checks::fault::{Call, EXEC, Kind, MAX_READS};
use operator_checks::names::metadata;
use operator_checks::state::is_bookkeeping;
use serde_json::{Value, json};

/// Maximum number of recorded writes, and of reads. Only an operator that never comes to rest has more.
pub const MAX_CALLS: usize = 20_000;

/// Returns the call that a request makes, and the key of its object. Requests for Events, Leases and reviews are none.
pub fn identify(mirror: &Mirror, target: &Target, kind: &str, body: &[u8]) -> Option<(Call, String)> {
    if kind.is_empty() {
        return None;
    }
    let mut sent = if target.verb == "create" { decode(body) } else { Value::Null };
    let name = if target.name.is_empty() { metadata(&sent, "name") } else { &target.name }.to_owned();
    let key = mirror::key(&target.group, &target.plural, &target.namespace, &name);
    let stored = mirror.get(&key);
    let name = if ["list", "deletecollection"].contains(&target.verb) { "*" } else { &name };
    api::patch::merge(&mut sent, json!({"kind": kind, "metadata": {"namespace": target.namespace, "name": name}}));
    let object = stored.unwrap_or(&sent);
    if is_bookkeeping(object) {
        return None;
    }
    let call = Call {
        step: mirror.step(),
        verb: target.verb.to_owned(),
        title: mirror.names().title(object),
        subresource: if target.verb == EXEC { String::new() } else { target.subresource.clone() },
        is_conditional: stored.is_some() && is_conditional(target.verb, body),
    };
    Some((call, key))
}

impl Proxy {
    /// Returns the kind of the trial's fault if this call is its target. A write must also change something.
    pub(super) fn due(&self, call: &Call) -> Option<Kind> {
        let (fault, model) = self.trial.as_ref()?;
        let is_equal = |it: &Call| it.step == fault.step && it.verb == fault.verb && it.object(model) == fault.object;
        let traffic = self.traffic();
        let earlier = || traffic.writes.iter().chain(&traffic.reads).filter(|it| is_equal(it)).count();
        (traffic.injected.is_none() && is_equal(call) && earlier() + 1 == fault.occurrence).then_some(fault.kind)
    }

    /// Records a get or a list, and returns whether the trial's fault is that it fails.
    pub(super) fn must_fail_read(&self, target: &Target, kind: &str) -> bool {
        if !["get", "list"].contains(&target.verb) {
            return false;
        }
        let Some((call, _)) = identify(&self.mirror(), target, kind, &[]) else { return false };
        if self.due(&call) == Some(Kind::Read) {
            return self.inject();
        }
        let reads = &mut self.traffic().reads;
        if reads.len() < MAX_CALLS && reads.iter().filter(|it| **it == call).count() < MAX_READS {
            reads.push(call);
        }
        false
    }
}
