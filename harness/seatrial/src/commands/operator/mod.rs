//! `operator`: injects faults into an operator, either as a process or, if it links kube-rs, in the simulator.

mod files;
mod process;
mod simulated;

use campaign::{Exit, Flags};

const ABOUT: &str = "\
Test whether your operator survives crashes, failed requests, conflicts and broken watches.

The command after -- is the operator, in any language. It first takes the steps without faults, and then once for each \
fault, each time on a fresh cluster. After each step, the cluster must be in the same state as without faults. These \
trials run in real time and have no seed, and the application in the pods does not run.

Without a command, it builds an operator that is written with kube-rs, and runs it in the simulator. That has only \
the faults of --strikes: no failed requests, conflicts or broken connections.";

const EXAMPLES: &str = "\
Examples:
  cargo trial operator -f config/crd --sample config/samples/boat.yaml \\
    -- python3 -m boats
  cargo trial operator -f config/crd -f config/rbac --service-account manager \\
    --steps steps.yaml -- ./bin/manager
  cargo trial operator -f config/crd --steps steps.yaml --fault 'kill:2:*' \\
    -- ./bin/manager
  cargo trial operator -f config/crd --steps steps.yaml --minutes 10 \\
    -- ./bin/manager
  # A kube-rs operator in the simulator
  cargo trial operator --manifest-path ../mine/Cargo.toml --seeds 200
  # Its example, with a planted bug
  cargo trial operator --bin planted-crash

The exit code is 0 if all trials held, 11 if some failed, 2 if the input or the operator cannot be tested, and 1 if \
the machine is too busy.";

/// Arguments of `operator`.
#[derive(Debug, clap::Args)]
#[command(long_about = ABOUT, after_help = EXAMPLES)]
#[command(mut_arg("out", |it| it.default_value("target/operator")))]
#[command(mut_arg("jobs", |it| it.help("Number of concurrent trials [default: six per core; in the simulator one]")))]
pub struct Operator {
    #[command(flatten)]
    flags: Flags,
    #[command(flatten)]
    process: process::Arguments,
    #[command(flatten)]
    simulated: simulated::Arguments,
}

/// Runs the trials, and returns their exit code.
///
/// # Errors
/// Fails if the input is invalid, the operator cannot be tested, or cargo cannot be run.
pub fn operator(arguments: &Operator) -> anyhow::Result<Exit> {
    arguments.flags.check_out()?;
    if arguments.process.command.is_empty() {
        simulated::run(&arguments.simulated, &arguments.flags)
    } else {
        process::run(&arguments.process, &arguments.flags)
    }
}
