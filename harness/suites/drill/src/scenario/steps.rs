//! Carries out the steps that change an application. While the servers are down, a step is repeated.

use super::{Session, verdict};
use crate::application::Manifest;
use crate::causes;
use crate::cluster::{TICK, release};
use crate::course::Defect;
use crate::drain::{Evictions, evict_all};
use crate::input::Operation;
use crate::outcome::Violation;
use crate::three_way;
use crate::workload::containers::Version;
use api::ObjectExt;
use api::core::v1::Pod;
use api::patch::PatchKind;
use client::{JSON, Method};
use controllers::pod;
use faults::{Ns, Target};
use record::{Broken, TakenStep, TimedChange};
use rt::lock;
use rt::time::sleep;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

impl Session {
    pub(super) async fn take_step(self: Arc<Self>, change: TimedChange) {
        sleep(Duration::from_nanos(change.at_ns)).await;
        let object = change.object.clone() + self.details.get(&change.step).map_or("", String::as_str);
        let result = match self.operations.get(&change.step) {
            Some(operation @ Operation::Drain { .. }) => self.perform(operation, &change).await,
            Some(operation) => self.taking(&change.verb, &object, self.perform(operation, &change)).await,
            None => Err("the trial has no step with this id".to_owned()),
        };
        let at_ns = self.admin.observer().now_ms() * 1_000_000;
        let mut state = lock(&self.state);
        state.done.insert((change.step, change.at_ns));
        state.broken.extend(result.err().map(|why| failed(&change, at_ns, &why)));
    }

    /// Records the beginning and the end of some work.
    async fn taking<T>(&self, verb: &str, object: &str, work: impl Future<Output = T>) -> T {
        let from_ns = self.now_ms() * 1_000_000;
        let step = TakenStep { verb: verb.to_owned(), object: object.to_owned(), from_ns, until_ns: Ns::MAX };
        let index = {
            let mut state = lock(&self.state);
            state.taken.push(step);
            state.taken.len() - 1
        };
        let result = work.await;
        let until_ns = self.now_ms() * 1_000_000;
        lock(&self.state).taken[index].until_ns = until_ns;
        result
    }

    async fn perform(&self, operation: &Operation, change: &TimedChange) -> Result<(), String> {
        let admin = &self.admin;
        admin.observer().act(format!("{} {}", change.verb, change.object));
        let result = match operation {
            Operation::Apply { rendering } => {
                self.apply(*rendering, None).await;
                Ok(())
            }
            Operation::Amend { rendering, before } => {
                self.apply(*rendering, Some(before)).await;
                Ok(())
            }
            Operation::Patch { path, patch } => self.send_patch(path, patch).await,
            Operation::Delete { path } => {
                lock(&self.state).applied.remove(path);
                let result = admin.delete(path).await;
                // Only a step that names a workload means that it should have no pods.
                if let Some(workload) = admin.model.workloads.iter().position(|it| it.manifest.path() == *path) {
                    admin.observer().resize(workload, 0);
                }
                result
            }
            Operation::DeleteOther { path } => {
                admin.send(Method::DELETE, path, JSON, &json!({"propagationPolicy": "Background"})).await.map(drop)
            }
            Operation::DeletePods { target } => {
                for pod in self.pods(target)? {
                    admin
                        .delete(&Pod::resource().path(pod.namespace(), pod.name()))
                        .await
                        .map_err(|it| it.to_string())?;
                }
                Ok(())
            }
            Operation::Drain { target, for_ns } => {
                for node in self.nodes(target)? {
                    let drain = self.drain(&node, change.for_ns.or(*for_ns));
                    if !self.taking(&change.verb, &node, drain).await.map_err(|error| error.to_string())? {
                        break;
                    }
                }
                Ok(())
            }
        };
        result.map_err(|error| error.to_string())
    }

    async fn send_patch(&self, path: &str, patch: &Value) -> Result<(), client::Error> {
        self.admin.send(Method::PATCH, path, PatchKind::Strategic.content_type(), patch).await.map(drop)
    }

    /// Applies a rendering. The object `amended`, if there is one, gets only the fields that differ from it.
    async fn apply(&self, rendering: usize, amended: Option<&Manifest>) {
        let (admin, model) = (&self.admin, &self.admin.model);
        let amended = amended.and_then(|it| release::render_later(model, std::slice::from_ref(it)).pop());
        for new in release::render_later(model, &model.application.later[rendering]) {
            let old = lock(&self.state).applied.insert(new.path(), new.clone());
            let refusals = match amended.as_ref().filter(|it| it.path() == new.path()) {
                Some(before) => {
                    let patch = three_way::patch(before, &new, &before.object).unwrap_or_else(|| json!({}));
                    Vec::from_iter(self.send_patch(&new.path(), &patch).await.err().map(|it| admin.refusal(&new, &it)))
                }
                None => admin.apply(old.as_slice(), std::slice::from_ref(&new)).await,
            };
            if let Some(workload) = model.workloads.iter().position(|it| new.is(&it.subject) && refusals.is_empty()) {
                admin.observer().expect_own_version(workload, Version::of(&new));
            }
            self.add_defects(refusals);
        }
    }

    /// Returns false if a pod does not leave.
    async fn drain(&self, node: &str, for_ns: Option<Ns>) -> Result<bool, client::Error> {
        let admin = &self.admin;
        admin.set_cordoned(node, true).await?;
        admin.observer().set_clients(node, false);
        sleep(TICK).await;
        let refusals = evict_all(admin, node, &BTreeMap::new(), &mut Evictions::new(admin)).await;
        if !refusals.is_empty() {
            let obstacles = verdict::obstacles(self);
            let defect = |(subject, refusal): (usize, Option<client::Error>)| {
                let cause = causes::of_refusal(&admin.observer(), subject, refusal.as_ref(), &obstacles);
                Defect::new(subject, Violation::DrainStuck, cause)
            };
            self.add_defects(refusals.into_iter().map(defect).collect());
            return Ok(false);
        }
        if let Some(for_ns) = for_ns {
            sleep(Duration::from_nanos(for_ns)).await;
            admin.observer().note_progress();
            admin.set_cordoned(node, false).await?;
            admin.observer().set_clients(node, true);
        }
        Ok(true)
    }

    fn add_defects(&self, defects: Vec<Defect>) {
        let now_ms = self.admin.observer().now_ms();
        lock(&self.state).defects.extend(defects.into_iter().map(|defect| (now_ms, defect)));
    }

    /// Returns the running pods that a target selects, by name.
    fn pods(&self, target: &Target) -> Result<Vec<Arc<Pod>>, String> {
        let Target::Pods(selector) = target else { return Ok(Vec::new()) };
        let view = lock(&self.view);
        let is_selected = |it: &&Arc<Pod>| {
            pod::is_active(it)
                && !pod::node(it).is_empty()
                && selector.matches(|key| it.labels().get(key).map(String::as_str))
        };
        let pods: Vec<_> = view.caches.all::<Pod>().filter(is_selected).take(selector.limit()).cloned().collect();
        if pods.is_empty() { Err("no such pod runs at that time".to_owned()) } else { Ok(pods) }
    }

    fn nodes(&self, target: &Target) -> Result<Vec<String>, String> {
        let Target::Nodes(nodes) = target else {
            let nodes: BTreeSet<String> = self.pods(target)?.iter().map(|it| pod::node(it).to_owned()).collect();
            return Ok(nodes.into_iter().collect());
        };
        Ok(nodes.iter().map(|node| self.admin.model.application.nodes[*node as usize].name.clone()).collect())
    }
}

/// Returns the failure of a step.
pub(super) fn failed(change: &TimedChange, at_ns: Ns, why: &str) -> Broken {
    let TimedChange { step, verb, object, .. } = change;
    Broken { expectation: format!("step {step}"), at_ns, text: format!("step {step}, {verb} {object}, fails: {why}") }
}
