//! The last look before a change of the cloud, which has no preconditions of its own.
//!
//! ```text
//! destructive change ─▶ current caches ─▶ a new plan has it too ─▶ the API has its objects as planned ─┐
//! any other change ────────────────────────────────────────────────────────────────────────────────────┴▶ the Lease
//! ```
//!
//! **Invariant:** nothing is destroyed by an outdated plan (`a_volume_that_is_retained_during_a_round_stays`), or for
//! an absence from a cache (`a_claim_that_only_the_cache_lacks_keeps_its_volume`).
//! **Invariant:** a deposed leader sends no further change (`a_deposed_leader_stops_within_its_round`).

use super::{MAX_PLAN_AGE, Shell};
use crate::plan::{Action, Controller, Plan, Step};
use api::coordination::v1::Lease;
use api::core::v1::ObjectReference;
use client::{Error, Premise};
use cloud::Change;
use rt::task::compute;
use rt::time::timeout;

impl Shell<'_> {
    /// Returns whether a step of `plan` may be performed now. A write needs no check, because it has preconditions.
    pub(super) async fn confirm<C: Controller>(
        &self,
        controller: &mut C,
        listing: &C::Listing,
        plan: &Plan,
        step: &Step,
    ) -> Result<bool, Error> {
        let Action::Change(change) = &step.action else { return Ok(true) };
        if change.is_destructive() && !self.is_still_wanted(controller, listing, plan.repeat(), change).await? {
            mark::sometimes!("a destructive change of the cloud is withdrawn");
            return Ok(false);
        }
        Ok(self.holds(&self.client.get::<Lease>(&self.fence.namespace, &self.fence.name).await?))
    }

    async fn is_still_wanted<C: Controller>(
        &self,
        controller: &mut C,
        listing: &C::Listing,
        mut plan: Plan,
        change: &Change,
    ) -> Result<bool, Error> {
        if !controller.still_allows(change, listing).await
            || !matches!(timeout(MAX_PLAN_AGE, self.catch_up::<C>()).await, Ok(Some(())))
        {
            return Ok(false);
        }
        compute(|| controller.plan(&self.following.caches(), listing, &mut plan));
        let is_same = |step: &Step| matches!(&step.action, Action::Change(planned) if planned == change);
        let Some(step) = plan.steps.into_iter().find(is_same) else { return Ok(false) };
        for premise in step.premises.into_iter().chain(premise_of::<C>(step.regarding)) {
            let found = match self.client.get_metadata(&premise.resource, &premise.namespace, &premise.name).await {
                Err(error) if error.is_not_found() => None,
                metadata => Some(metadata?),
            };
            if !premise.holds(found.as_ref()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the state of a step's own object, if the controller reads its kind.
fn premise_of<C: Controller>(regarding: ObjectReference) -> Option<Premise> {
    let ObjectReference { kind, namespace, name, resource_version: version, .. } = regarding;
    let resource = C::kinds().into_iter().find(|it| kind.as_deref() == Some(&*it.kind))?;
    Some(Premise::at_version(resource, &namespace.unwrap_or_default(), &name?, version))
}
