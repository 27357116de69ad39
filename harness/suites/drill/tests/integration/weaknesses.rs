//! The applications of weaknesses.toml and outages.toml.

use crate::runs::{SOUND, load, only, run};
use drill::Severity;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Weakness {
    drill: String,
    target: Option<String>,
    settings: String,
    weak: Vec<(String, String)>,
    mend: Option<Vec<(String, String)>>,
    says: String,
    remedy: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Outage {
    drill: String,
    seeds: Option<u64>,
    settings: String,
    mended_settings: Option<String>,
    weak: Vec<(String, String)>,
    old: Option<Vec<(String, String)>>,
    mend: Option<Vec<(String, String)>>,
    says: String,
    warning: bool,
}

fn edit(text: &str, edits: &[(String, String)]) -> String {
    edits.iter().fold(text.to_owned(), |text, (old, new)| {
        assert_eq!(text.matches(old).count(), 1, "{old}");
        text.replace(old, new)
    })
}

/// Plain `cargo test` runs one case in this many.
const SAMPLE: usize = 8;

fn select<T>(all: BTreeMap<String, T>, is_sample: bool) -> impl Iterator<Item = (String, T)> {
    all.into_iter().enumerate().filter(move |(index, _)| (index % SAMPLE == 0) == is_sample).map(|(_, case)| case)
}

#[test]
fn the_first_sentence_names_the_weakness_and_the_mended_application_passes() {
    check_weaknesses(true);
}

#[test]
fn known_outages_are_caught_and_their_mended_versions_pass() {
    check_outages(true);
}

#[test]
#[ignore = "needs time: a sweep"]
fn the_other_weaknesses_are_named() {
    check_weaknesses(false);
}

#[test]
#[ignore = "needs time: a sweep"]
fn the_other_outages_are_caught() {
    check_outages(false);
}

fn check_weaknesses(is_sample: bool) {
    let all: BTreeMap<String, Weakness> = toml::from_str(include_str!("weaknesses.toml")).unwrap();
    for (name, Weakness { drill, target, settings, weak, mend, says, remedy }) in select(all, is_sample) {
        let (weak, options) = (edit(SOUND, &weak), drill::Options { target, ..only(&[drill.parse().unwrap()]) });
        let findings = run(&weak, &settings, &drill::Options { remedies: true, ..options.clone() }).unwrap().findings;
        let first = findings.first().unwrap_or_else(|| panic!("{name} passes"));
        assert!(first.summary.contains(&says), "{name}: {}", first.summary);
        match (&first.remedy, remedy) {
            (Some(found), Some(expected)) => assert!(found.summary.contains(&expected), "{name}: {found:?}"),
            (None, None) => {}
            (found, expected) => panic!("{name}: the remedy is {found:?} instead of {expected:?}"),
        }
        let mended = mend.map_or_else(|| SOUND.to_owned(), |mend| edit(&weak, &mend));
        // Another test runs sound.yaml without settings.
        if mended != SOUND || !settings.is_empty() {
            assert_eq!(run(&mended, &settings, &options).unwrap().findings, [], "{name}");
        }
    }
}

fn check_outages(is_sample: bool) {
    let all: BTreeMap<String, Outage> = toml::from_str(include_str!("outages.toml")).unwrap();
    let mut wrong = Vec::new();
    for (name, outage) in select(all, is_sample) {
        let options =
            drill::Options { seeds: 1..1 + outage.seeds.unwrap_or(1), ..only(&[outage.drill.parse().unwrap()]) };
        let weak = edit(SOUND, &outage.weak);
        let old = outage.old.map(|edits| edit(&weak, &edits));
        let findings = |manifests: &str, settings: &str| {
            let (application, settings) = load(manifests, old.as_deref(), settings);
            let findings = drill::run(&application, &settings, &options).unwrap().findings;
            findings.into_iter().map(|it| (it.severity, it.summary)).collect::<Vec<_>>()
        };
        let found = findings(&weak, &outage.settings);
        let expected = if outage.warning { Severity::Warning } else { Severity::Failure };
        if !found.first().is_some_and(|(severity, summary)| *severity == expected && summary.contains(&outage.says)) {
            wrong.push(format!("{name}: {found:?}"));
        }
        let mended = outage.mend.map_or_else(|| SOUND.to_owned(), |edits| edit(&weak, &edits));
        let settings = outage.mended_settings.unwrap_or(outage.settings);
        // Another test runs sound.yaml without settings.
        if mended != SOUND || !settings.is_empty() || old.is_some() {
            wrong.extend(findings(&mended, &settings).into_iter().map(|it| format!("{name}, mended: {it:?}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
