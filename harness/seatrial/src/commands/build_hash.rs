//! `build-hash`: identifies the sources that this program was built from.

use crate::trial::BUILD;
use anstream::println;
use campaign::Exit;

/// Prints the hash of the sources.
pub fn build_hash() -> Exit {
    println!("{BUILD}");
    Exit::HELD
}
