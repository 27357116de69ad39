//! Checks that the sources keep to the tables of faults, guarantees and knobs.

use super::sources;

/// Returns a file without its tests.
fn without_tests(text: &str) -> &str {
    text.split_once("mod tests {").map_or(text, |(code, _)| code)
}

fn names_a_fault(line: &str) -> bool {
    line.split(|it: char| !it.is_alphanumeric() && it != ':').any(|word| {
        let word = word.trim_start_matches("faults::").trim_start_matches("record::");
        word.strip_prefix("Kind::").is_some_and(|it| it.starts_with(char::is_uppercase))
            || word.starts_with("FaultAction")
    })
}

#[test]
fn checkers_name_no_single_fault() {
    assert!(names_a_fault("it.kind == Kind::Pause") && !names_a_fault("CloudKind::Volume"));
    let is_of_tests = |path: &str| ["tests.rs", "history_builder.rs", "legal.rs"].iter().any(|it| path.ends_with(it));
    let mut found = Vec::new();
    for (path, text) in sources::read_workspace(&crate::root()) {
        if path.starts_with("harness/checkers/") && !is_of_tests(&path) {
            found.extend(without_tests(&text).lines().filter(|it| names_a_fault(it)).map(|it| format!("{path}: {it}")));
        }
    }
    assert!(found.is_empty(), "ask `Record::breaks` for an assumption instead:\n{}", found.join("\n"));
}

#[test]
fn every_mark_of_a_guarantee_is_in_the_product() {
    let product: String = sources::read_cluster(&crate::root()).into_iter().map(|(_, text)| text).collect();
    let table = std::fs::read_to_string(crate::root().join("faults/record/src/guarantee_table.rs")).unwrap();
    let lists = table.split(" marks [").skip(1).filter_map(|it| it.split(']').next());
    let marks = Vec::from_iter(lists.flat_map(|list| list.split('"').skip(1).step_by(2)));
    assert!(marks.contains(&"lease expired"));
    let missing = Vec::from_iter(marks.iter().filter(|mark| !product.contains(&format!("sometimes!(\"{mark}\")"))));
    assert!(missing.is_empty(), "{missing:?}");
}

/// The long durations that need no knob, by their reason. Each is a part of a path, or the name of a constant.
const WITHOUT_KNOB: &[(&str, &[&str])] = &[
    (
        "no trial with knobs runs it",
        &["seaworthy/src/", "seaworthy/why/", "cloud/src/aws/", "node/cri/", "node/plugins/"],
    ),
    ("only tests or hollow containers have it", &["tests", "scheduler/cost.rs", "node/hollow/"]),
    ("the kernel runs it, and long faults outlast it", &["SILENCE_TIMEOUT"]),
    ("it is no timer", &["CERTIFICATES_BACKDATED", "SELF_SIGNED_LIFETIME", "HOOK_TIMEOUT"]),
    ("it is pure, and its model outlasts it", &["rt/health/"]),
];

/// Returns the name of the constant that a line defines, if it is a duration of over a minute.
fn long_duration(line: &str) -> Option<&str> {
    let (name, value) = line.split_once("const ")?.1.split_once(": Duration = Duration::from_")?;
    let (unit, factors) = value.trim_end_matches(");").split_once('(')?;
    let unit_seconds = [("secs", 1), ("mins", 60), ("hours", 3_600)].into_iter().find(|it| it.0 == unit)?.1;
    let count: Option<u64> = factors.split('*').map(|it| it.trim().replace('_', "").parse::<u64>().ok()).product();
    (count? * unit_seconds > 60).then_some(name)
}

#[test]
fn every_timer_of_over_a_minute_has_a_knob() {
    assert_eq!(long_duration("const A: Duration = Duration::from_secs(2 * 60);"), Some("A"));
    let mut found = Vec::new();
    for (path, text) in sources::read_cluster(&crate::root()) {
        let code = without_tests(&text);
        let knobs = || code.split("rt::knob").skip(1).filter_map(|call| call.split(')').next());
        let is_exempt = |name: &str| WITHOUT_KNOB.iter().flat_map(|it| it.1).any(|it| *it == name || path.contains(it));
        let timers = code.lines().filter_map(long_duration).filter(|name| !is_exempt(name));
        found.extend(timers.filter(|name| !knobs().any(|it| it.contains(name))).map(|name| format!("{path}: {name}")));
    }
    assert!(found.is_empty(), "use `rt::knobs::timer`, so that trials see these expire:\n{}", found.join("\n"));
}
