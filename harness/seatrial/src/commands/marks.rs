//! `marks`: lists the marks in the product's source.

use anstream::println;
use campaign::Exit;
use trials::trial::MARKS;

/// Prints each mark with its source location.
pub fn marks() -> Exit {
    for (text, place) in MARKS {
        println!("{text:<48} {place}");
    }
    Exit::HELD
}
