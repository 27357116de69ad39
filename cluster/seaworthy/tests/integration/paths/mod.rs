//! Gives each path argument of each command the wrong things, and each directory in unusual forms.
//!
//! The cases come from the definition of the command line. An argument that `table` does not describe fails the tests.

mod scene;
mod table;

use crate::fixture::Mount;
use scene::Scene;
use std::fs;
use std::os::unix::fs::symlink;
use table::Use;

#[test]
fn no_command_changes_what_is_not_its_own() {
    let (mut scene, mut failures) = (Scene::new("paths-wrong"), Vec::new());
    for case in table::cases() {
        for (thing, holder) in case.usage.wrong_things() {
            let outcome = scene.run(&case, thing);
            let may_add = case.usage.may_add_to(holder);
            let is_allowed = |change: &&String| may_add && change.starts_with(&format!("added {thing}/"));
            let changes = Vec::from_iter(outcome.changes.iter().filter(|change| !is_allowed(change)));
            if !changes.is_empty() {
                failures.push(format!("{}: {changes:?}", outcome.line));
            } else if case.usage.must_refuse(holder) && !outcome.is_refusal_of(thing) {
                failures.push(format!("{}: not refused: {}", outcome.line, outcome.output));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    scene.assert_intact();
}

#[test]
fn every_directory_can_be_a_link_or_a_relative_path() {
    let mut scene = Scene::new("paths-forms");
    check_form(&mut scene, |scene, dir| {
        symlink(dir, scene.path("own-link")).unwrap();
        ("own-link".to_owned(), None)
    });
    check_form(&mut scene, |scene, dir| {
        fs::create_dir(scene.path("own-sibling")).unwrap();
        (format!("./own-sibling/../{dir}/"), None)
    });
}

#[test]
#[ignore = "needs root"]
fn every_directory_can_be_a_mount_point() {
    check_form(&mut Scene::new("paths-mount"), |scene, dir| {
        let mount = Mount::new(&["--bind", scene.path(dir).to_str().unwrap()], scene.path("own-mount"));
        (scene.path("own-mount").to_str().unwrap().to_owned(), Some(mount))
    });
}

/// Checks that each command works if it gets the right directory under the name that `disguise` returns.
fn check_form(scene: &mut Scene, disguise: impl Fn(&Scene, &str) -> (String, Option<Mount>)) {
    let mut failures = Vec::new();
    for case in table::cases().iter().filter(|case| case.is_directory) {
        let dir = scene.right_directory(case.usage);
        let (name, mount) = disguise(scene, dir);
        let outcome = scene.start(case, &name);
        let is_filled = scene.path(dir).read_dir().is_ok_and(|mut entries| entries.next().is_some());
        let must_fill = matches!(case.usage, Use::Occupies(_) | Use::AddsTo);
        drop(mount);
        let changes = scene.reset();
        if !outcome.has_worked() || (must_fill && !is_filled) || !changes.is_empty() {
            failures.push(format!("{}: {changes:?} {}", outcome.line, outcome.output));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
