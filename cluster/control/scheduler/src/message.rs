//! Messages about pods that fit on no node. They match upstream's, because users and tools read them.

use std::collections::BTreeMap;

/// Formats the reasons with the number of nodes for each, sorted as text: `0/5 nodes are available: 2 Insufficient cpu,
/// 3 node(s) were unschedulable.` `rest` is a further reason with its number of nodes.
pub fn unavailable<'a>(nodes: usize, reasons: impl Iterator<Item = &'a str>, rest: (&'a str, usize)) -> String {
    let mut counts: BTreeMap<&str, usize> = (rest.1 > 0).then_some(rest).into_iter().collect();
    for reason in reasons {
        #[cfg(test)]
        crate::testing::count_step();
        *counts.entry(reason).or_default() += 1;
    }
    let mut texts: Vec<String> = counts.into_iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    texts.sort();
    if texts.is_empty() {
        return format!("0/{nodes} nodes are available:");
    }
    format!("0/{nodes} nodes are available: {}.", texts.join(", "))
}

/// Maximum length of an Event's text, in bytes: upstream's `NoteLengthLimit`.
const MAX_NOTE: usize = 1024;

/// Joins the reason for a failure and the advice to the text of an Event. If that is too long, the reason is shortened
/// and the cut is marked.
pub fn with_advice(reason: &str, advice: &str) -> String {
    const CUT: &str = " ... ";
    let text = format!("{}. {advice}", reason.strip_suffix('.').unwrap_or(reason));
    if text.len() <= MAX_NOTE {
        return text;
    }
    let advice = &advice[..advice.floor_char_boundary(MAX_NOTE - CUT.len())];
    let end = reason.floor_char_boundary(MAX_NOTE - CUT.len() - advice.len());
    format!("{}{CUT}{advice}", &reason[..end])
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn reasons_are_counted_and_sorted_as_texts() {
        let reasons = ["b"; 2].into_iter().chain(["a"; 10]);
        expect!["0/13 nodes are available: 1 c, 10 a, 2 b."].assert_eq(&unavailable(13, reasons, ("c", 1)));
    }

    #[test]
    fn long_messages_are_truncated_at_a_character_boundary() {
        let text = with_advice(&"ä".repeat(1000), "Wait.");
        assert!(text.len() <= MAX_NOTE && text.ends_with("ä ... Wait."));
        assert_eq!([with_advice("short", "Wait."), with_advice("short.", "Wait.")], ["short. Wait."; 2]);
    }
}
