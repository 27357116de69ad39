//! Objects in the store: their keys, their stored form, and the store behind them.

pub mod encryption;
pub mod history;
pub mod keys;
pub mod lookup;
pub mod memory;
pub mod store;
pub mod stored;
