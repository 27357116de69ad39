//! The applications of weaknesses.toml.

use crate::runs::{SOUND, only, run};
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

fn edit(text: &str, edits: &[(String, String)]) -> String {
    edits.iter().fold(text.to_owned(), |text, (old, new)| {
        assert_eq!(text.matches(old).count(), 1, "{old}");
        text.replace(old, new)
    })
}

#[test]
fn the_first_sentence_names_the_weakness_and_the_mended_application_passes() {
    let all: BTreeMap<String, Weakness> = toml::from_str(include_str!("weaknesses.toml")).unwrap();
    for (name, Weakness { drill, target, settings, weak, mend, says, remedy }) in all {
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
