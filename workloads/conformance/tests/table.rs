//! Checks the table of behaviours. A unit test that named it would compile every conformance test a second time.

use std::collections::BTreeSet;

#[test]
fn each_test_has_its_row() {
    let names: BTreeSet<&str> = conformance::all().iter().map(|behaviour| behaviour.name).collect();
    assert_eq!((names.len(), conformance::all().len()), (441, 441));
}
