//! Charges to ResourceQuotas, which are part of the transaction of the write that causes them.
//!
//! `admission::quota` measures a write's usage. The charge is computed again if the write waits for others.

mod charge;
mod ledger;

pub use charge::Usage;
pub use ledger::{Ledger, Refusal};

use crate::txn::pending::PendingTxn;

/// The charges of a write to the quotas of its namespace.
#[derive(Debug)]
pub struct Bill {
    pub namespace: String,
    pub usage: Usage,
    /// The changes to the quotas with their preconditions, over the tree of the decision.
    pub charges: PendingTxn,
}

#[cfg(test)]
impl Bill {
    /// Returns the bill for a new Secret.
    pub fn for_a_secret(tree: &store::mvcc::Tree, namespace: &str) -> Self {
        let resource = std::sync::Arc::clone(api::resource::of::<api::core::v1::Secret>());
        let usage = Usage {
            new: api::quota::Footprint::of_others(&resource, 1),
            resource,
            old: None,
            pod: None,
            is_reported: false,
        };
        let charges = Ledger::of(tree, namespace).charge(&usage).unwrap();
        Self { namespace: namespace.to_owned(), usage, charges }
    }
}
