//! Tests the comparison with an earlier build as its users see it.

use crate::commands::Folder;
use std::fs;
use std::os::unix::fs::PermissionsExt;

#[test]
fn a_wrong_baseline_is_refused_before_the_night_begins() {
    let folder = Folder::new("baseline");
    fs::write(folder.0.join("text"), "seatrial").unwrap();
    fs::write(folder.0.join("other"), "#!/bin/sh\necho usage: other\n").unwrap();
    fs::set_permissions(folder.0.join("other"), fs::Permissions::from_mode(0o755)).unwrap();
    for (name, why) in [("missing", "No such file"), ("text", "chmod +x"), ("other", "not a seatrial")] {
        let ended = folder.run(&["nightly", "--baseline", name, "--out", "night"]);
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(
            ended.err.contains(&format!("cannot use {name} as the baseline")) && ended.err.contains(why),
            "{ended:?}"
        );
    }
    assert!(!folder.0.join("night").exists());
}

#[test]
fn a_build_does_not_differ_from_itself_and_differs_from_an_edited_trace() {
    let (folder, program) = (Folder::new("changes"), env!("CARGO_BIN_EXE_seatrial"));
    fs::write(folder.0.join("a.yaml"), "a: {steps: [create ConfigMap/a: {data: {a: new}}]}").unwrap();
    fs::write(folder.0.join("old"), format!("#!/bin/sh\n'{program}' \"$@\" | sed s/tnew/told/\n")).unwrap();
    fs::set_permissions(folder.0.join("old"), fs::Permissions::from_mode(0o755)).unwrap();
    let compare = |baseline| {
        folder.run(&["scripts", "--file", "a.yaml", "--oracle", "baseline", "--baseline", baseline, "--no-shrink"])
    };
    assert_eq!(compare(program).code, Some(0));
    let changed = compare("old");
    assert_eq!(changed.code, Some(10), "{changed:?}");
    assert!(changed.out.contains("step 1: ConfigMap/a data.a: expected old, found new"), "{changed:?}");
    assert!(changed.out.contains("scripts --file a.yaml --baseline old --case baseline/1"), "{changed:?}");
}

#[test]
fn a_baseline_that_goes_missing_is_an_error() {
    let (folder, program) = (Folder::new("missing"), env!("CARGO_BIN_EXE_seatrial"));
    let vanishes = format!("#!/bin/sh\ncase \"$*\" in *--seed*) rm \"$0\"; exit 1;; esac\nexec '{program}' \"$@\"\n");
    fs::write(folder.0.join("old"), vanishes).unwrap();
    fs::set_permissions(folder.0.join("old"), fs::Permissions::from_mode(0o755)).unwrap();
    let ended = folder.run(&["scripts", "--oracle", "baseline", "--baseline", "old", "--count", "2"]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.out.contains("could not play 2 scripts") && ended.out.contains("removed or replaced"), "{ended:?}");
}
