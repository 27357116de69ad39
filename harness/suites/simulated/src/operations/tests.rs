use super::plan;
use super::runbook::{self, NEVER_RUN};
use super::shell::{Shell, Style};
use super::site::{Action, Arguments, Host, Site, Unit};
use crate::log::Log;
use rt::time::{Instant, sleep};
use std::collections::BTreeSet;
use std::time::Duration;

/// Commands that surveys, credentials and repairs run, outside of procedures.
const ALWAYS_RUN: [&str; 4] = ["status", "kubeconfig", "rotate status", "why"];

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
            let excluded = NEVER_RUN.iter().find(|(command, _)| path.starts_with(&format!("{command} ")));
            never_run.insert(excluded.map_or(path.trim(), |(command, _)| command).to_owned());
        }
    }
    assert_eq!(never_run, NEVER_RUN.iter().map(|(command, _)| (*command).to_owned()).collect());
}

#[test]
fn the_administrator_has_a_place_for_every_remedy() {
    assert_eq!(BTreeSet::from_iter(super::remedies::ORDER), BTreeSet::from_iter(remedy::Remedy::ALL));
}

#[test]
fn an_agent_is_not_replaced_for_the_lost_files_of_its_server() {
    use remedy::Remedy::{GiveServer, ReturnFiles};
    let line = format!("this agent is waiting to join: {ReturnFiles}. If that server is gone, {GiveServer}");
    let advice = super::remedies::of_messages(&line, Host::Node(1), &Site::default());
    assert_eq!(Vec::from_iter(advice.iter().map(|it| it.remedy)), [GiveServer]);
}

#[test]
fn only_a_server_that_nobody_can_report_is_joined_without_a_remedy() {
    let server = |authority, members: &[&str]| record::ServerEvidence {
        write: Some(1),
        authority,
        members: members.iter().map(|it| (*it).to_owned()).collect(),
        ..<_>::default()
    };
    // s2 is still listed as a member, and s3 has the cluster's CA. `status` has to report both.
    let servers = [server(1, &["s2"]), server(2, &[]), server(1, &[]), server(4, &[])];
    let servers = Host::SERVERS.iter().map(Host::to_string).zip(servers).collect();
    let survey = record::Survey { servers, ..<_>::default() };
    assert_eq!(super::remedies::strangers(&survey, &Host::SERVERS[..1]), [Host::SERVERS[3]]);
}

#[test]
fn moved_servers_survive_a_failure_as_soon_as_status_succeeds() {
    crate::linked::link(crate::linked::Linked {
        program: seaworthy::cli::run_embedded,
        conformance: |_| unreachable!(),
        read_application: |_| unreachable!(),
        test_scenario: || None,
        expect_only_recovery: |_| unreachable!(),
        application: |_, _, _| unreachable!(),
    });
    for seed in 6..=8 {
        let config = simulator::Config { seed, executor_seed: seed, tls: true, ..simulator::Config::default() };
        let result = simulator::run(config, |world| async move {
            let shell = Shell::new(world, Site::default(), Style::Flags, Log::new(false));
            let [first, second, third, ..] = Host::SERVERS;
            let start = |host: Host, port: u16| {
                let address = format!("{0}:{1},{0}:{port}", host.ip(), port + 1);
                let mut usual = Arguments::of("server").with("name", host).with("address", address);
                if host != first {
                    shell.change(host, &Action::fetch_token(first, "server"));
                    usual = usual.with("join", format!("https://{}:{port}", first.ip())).with("token-file", "token");
                }
                shell.start(host, Unit { given: usual.clone(), usual });
            };
            for host in [first, second, third] {
                start(host, 6443);
                sleep(Duration::from_secs(2)).await;
                repeat_until_success(&shell, host, "status").await;
            }
            for host in [first, second, third] {
                shell.change(host, &Action::Kill);
            }
            start(second, 7443);
            start(third, 7443);
            sleep(Duration::from_secs(1)).await;
            start(first, 7443);
            sleep(Duration::from_secs(1)).await;
            repeat_until_success(&shell, first, "status").await;
            // The flags of the others name only this server.
            shell.change(first, &Action::PowerOff);
            repeat_until_success(&shell, second, "member remove s1").await;
        });
        result.unwrap_or_else(|panic| panic!("seed {seed}: {panic}"));
    }
}

async fn repeat_until_success(shell: &Shell, host: Host, command: &str) {
    let begun = Instant::now();
    loop {
        let output = shell.run_quietly(host, &Arguments::of(command)).await;
        if output.succeeded() {
            return;
        }
        assert!(
            begun.elapsed() < Duration::from_secs(60),
            "{host}$ {command}\n{}{}{}",
            output.stdout,
            output.stderr,
            shell.service_log(host).join("\n")
        );
        sleep(Duration::from_millis(20)).await;
    }
}
