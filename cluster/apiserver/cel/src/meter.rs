//! Counts the steps of one evaluation.
//!
//! Upstream does not charge for some work: joining or comparing long lists, counting a string's characters, a loop with
//! a constant body. It relies on a deadline to stop such evaluations. Here that work is counted too, in finer units,
//! and an evaluation costs the larger of the two counts. For ordinary expressions that is upstream's cost.

use std::cell::Cell;

use crate::program::EvalError;

/// The work that equals one unit of cost. A unit of work is about a nanosecond, so Kubernetes' limit is about a second.
const WORK_PER_COST: u64 = 1000;
/// The amount of work that is not charged, so that short evaluations cost exactly the same as upstream.
const FREE_WORK: u64 = 100 * WORK_PER_COST;
/// The work of visiting a node or a value.
pub(crate) const STEP_WORK: u64 = 50;
/// The work of allocating a byte. With it, Kubernetes' limit allows an evaluation 50 MB.
const BYTE_WORK: u64 = 20;
/// The bytes that are counted for an item of a list.
const ITEM_BYTES: usize = 32;

pub(crate) type Outcome<T> = Result<T, EvalError>;

pub(crate) struct Meter {
    cost: Cell<u64>,
    work: Cell<u64>,
    pub limit: u64,
}

impl Meter {
    pub(crate) fn new(limit: u64) -> Self {
        Self { cost: Cell::new(0), work: Cell::new(0), limit }
    }

    /// Adds to the cost by upstream's model.
    pub(crate) fn charge(&self, cost: u64) -> Outcome<()> {
        self.cost.set(self.cost.get().saturating_add(cost));
        self.work(0)
    }

    pub(crate) fn work(&self, work: u64) -> Outcome<()> {
        self.work.set(self.work.get().saturating_add(work));
        if self.total() > self.limit { Err(EvalError::CostLimit) } else { Ok(()) }
    }

    /// Counts a fast pass over `bytes` of memory, such as a comparison.
    pub(crate) fn scan(&self, bytes: usize) -> Outcome<()> {
        self.work(bytes as u64 / 8)
    }

    /// Counts `bytes` of new memory. Callers do so before they allocate more than a multiple of their input.
    pub(crate) fn allocate(&self, bytes: usize) -> Outcome<()> {
        self.work((bytes as u64).saturating_mul(BYTE_WORK))
    }

    pub(crate) fn allocate_items(&self, items: usize) -> Outcome<()> {
        self.allocate(items.saturating_mul(ITEM_BYTES))
    }

    /// Returns the cost by upstream's model alone.
    pub(crate) fn charged(&self) -> u64 {
        self.cost.get()
    }

    pub(crate) fn total(&self) -> u64 {
        self.cost.get().max(self.work.get().saturating_sub(FREE_WORK) / WORK_PER_COST)
    }
}
