//! The whole of what `cargo test` takes a sample of.

use crate::{ENVIRONMENTS, check_sequences, check_states};

#[test]
#[ignore = "nightly: needs time"]
fn every_state_of_three_servers() {
    check_states(0..ENVIRONMENTS);
}

#[test]
#[ignore = "nightly: needs time"]
fn millions_of_sequences() {
    let seed = std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok());
    check_sequences(seed.unwrap_or(1), 2_000_000);
}
