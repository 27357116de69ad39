//! `build-hash`: identifies the sources that this program was built from.

use anstream::println;
use campaign::Exit;
use trials::trial::BUILD;

/// Prints the hash of the sources.
pub fn build_hash() -> Exit {
    println!("{BUILD}");
    Exit::HELD
}
