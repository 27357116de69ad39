//! Parsed lists of resources, and their arithmetic.

use crate::{Quantity, QuantityText};
use std::collections::BTreeMap;

/// Quantities by the name of their resource.
pub type Amounts = BTreeMap<String, Quantity>;

/// Parses a list of resources. Skips invalid quantities; the API server refuses them.
pub fn parse(list: Option<&BTreeMap<String, QuantityText>>) -> Amounts {
    let parsed = |(name, text): (&String, &QuantityText)| Some((name.clone(), Quantity::parse(&text.0).ok()?));
    list.into_iter().flatten().filter_map(parsed).collect()
}

/// Returns a list of resources in the form that API objects use.
pub fn texts(amounts: &Amounts) -> BTreeMap<String, QuantityText> {
    amounts.iter().map(|(name, amount)| (name.clone(), amount.to_text())).collect()
}

/// Adds `more` to `sum`.
pub fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let before = sum.entry(name.clone()).or_default();
        *before = before.add(*amount);
    }
}

/// Raises each amount to the one in `other`, if that is larger.
pub(crate) fn raise(amounts: &mut Amounts, other: &Amounts) {
    for (name, amount) in other {
        let before = amounts.entry(name.clone()).or_insert(*amount);
        if *amount > *before {
            *before = *amount;
        }
    }
}
