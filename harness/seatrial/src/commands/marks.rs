//! `marks`: lists the marks in the product's source.

use crate::trial::MARKS;
use anstream::println;
use campaign::Exit;

/// Prints each mark with its source location.
pub fn marks() -> Exit {
    for (text, place) in MARKS {
        println!("{text:<48} {place}");
    }
    Exit::HELD
}
