//! Compares the clocks of servers. Does no I/O.

use super::Problem;
use crate::server::admin::clock::{MAX_SKEW_SECONDS, describe};
use remedy::Remedy;

/// Returns clock problems, given each server's name and its offset in seconds from a common reference. If most clocks
/// agree, the others are assumed to be wrong.
pub(super) fn compare(clocks: &[(&str, i64)]) -> Vec<Problem> {
    let mut sorted = clocks.to_vec();
    sorted.sort_by_key(|(_, offset)| *offset);
    let (Some(&(slowest, least)), Some(&(fastest, most))) = (sorted.first(), sorted.last()) else { return Vec::new() };
    if most - least <= MAX_SKEW_SECONDS {
        return Vec::new();
    }
    let (_, median) = sorted[sorted.len() / 2];
    let (right, wrong): (Vec<_>, Vec<_>) =
        clocks.iter().copied().partition(|(_, offset)| (offset - median).abs() <= MAX_SKEW_SECONDS / 2);
    let remedy = Remedy::CorrectClock;
    if right.len() <= wrong.len() {
        let text = format!("the clock of {fastest} is {} that of {slowest}; {remedy}", describe(most - least));
        return vec![Problem::of(clocks.iter().map(|(name, _)| *name), text)];
    }
    let right = Vec::from_iter(right.iter().map(|(name, _)| *name)).join(", ");
    let problem = |(name, offset): &(&str, i64)| {
        Problem::of([*name], format!("its clock is {} those of {right}; {remedy}", describe(offset - median)))
    };
    wrong.iter().map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    fn check(offsets: &[i64], expected: Expect) {
        let clocks: Vec<_> = ["s1", "s2", "s3"].into_iter().zip(offsets.iter().copied()).collect();
        expected.assert_eq(&Vec::from_iter(compare(&clocks).iter().map(Problem::to_string)).join("\n"));
    }

    #[test]
    fn the_minority_is_reported_regardless_of_the_reference_clock() {
        let expected = || {
            expect![
                "s3: its clock is 3 hours behind those of s1, s2; \
                                   correct the clock that is wrong [CorrectClock]"
            ]
        };
        check(&[0, 1, -10_800], expected());
        check(&[10_800, 10_801, 0], expected());
    }

    #[test]
    fn without_a_majority_all_are_named() {
        check(
            &[0, 600],
            expect![
                "s1, s2: the clock of s2 is 10 minutes ahead of that of s1; \
                     correct the clock that is wrong [CorrectClock]"
            ],
        );
        check(
            &[0, 150, -150],
            expect![
                "s1, s2, s3: the clock of s2 is 5 minutes ahead of that of s3; \
                     correct the clock that is wrong [CorrectClock]"
            ],
        );
    }

    #[test]
    fn three_minutes_of_skew_are_tolerated() {
        check(&[0, 180, 7], expect![""]);
        check(&[], expect![""]);
    }
}
