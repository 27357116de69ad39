use super::plan;
use super::runbook::{self, NEVER_RUN};
use super::site::{Action, Unit};
use std::collections::BTreeSet;

/// Commands that surveys, credentials and repairs run, outside of procedures.
const ALWAYS_RUN: [&str; 3] = ["status", "kubeconfig", "rotate status"];

#[test]
fn every_command_is_run_or_has_a_reason() {
    let mut run: BTreeSet<String> = ALWAYS_RUN.map(str::to_owned).into();
    for steps in (0..300).map(plan::draw) {
        let mut site = runbook::design(&steps, &mut plan::choices(steps[0], 3));
        for step in steps {
            for (host, action) in plan::actions(step, &site) {
                if let Action::Run(arguments) | Action::Start { given: arguments, .. } = &action {
                    run.insert(arguments.command.clone());
                }
                if let Action::Start { given, usual } = action {
                    site.units.insert(host, Unit { given, usual });
                }
            }
        }
    }
    let mut commands = vec![(String::new(), seaworthy::cli::command())];
    let mut never_run = BTreeSet::new();
    while let Some((path, command)) = commands.pop() {
        commands.extend(command.get_subcommands().map(|it| (format!("{path}{} ", it.get_name()), it.clone())));
        if !command.has_subcommands() && !run.iter().any(|it| format!("{it} ").starts_with(&path)) {
            let excused = NEVER_RUN.iter().find(|(command, _)| path.starts_with(&format!("{command} ")));
            never_run.insert(excused.map_or(path.trim(), |(command, _)| command).to_owned());
        }
    }
    assert_eq!(never_run, NEVER_RUN.iter().map(|(command, _)| (*command).to_owned()).collect());
}

#[test]
fn the_administrator_has_a_place_for_every_remedy() {
    assert_eq!(BTreeSet::from_iter(super::remedies::ORDER), BTreeSet::from_iter(remedy::Remedy::ALL));
}
