//! The testbed's command line, `cargo trial`, and the same commands for a [`Test`] of your own program.
//!
//! ```ignore
//! fn main() -> std::process::ExitCode {
//!     seatrial::Test::new(include_str!("register.yaml"))
//!         .image("register", register::serve)
//!         .workload("clients", clients)
//!         .check("linearizable", seatrial::linearizable(Register::default()))
//!         .main()
//! }
//! ```
//!
//! The commands `run`, `scripts`, `real`, `drill`, `operator` and `nightly` are suites for the runner of the crate
//! [`campaign`], and `merge` combines their shards. The commands that investigate one trial use only its workers.
//!
//! Each module uses only those that follow it in this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `entry` | the entry points |
//! | `cli` | the list of commands |
//! | `linked` | the code that only some scenarios run |
//! | `commands` | the modules of the next four rows |
//! | `merge`, `nightly`, `determinism`, `log`, `scripts` | in `commands`: campaigns and scripts |
//! | `why`, `diff`, `shrink`, `replay` | in `commands`: investigating one trial |
//! | `recovery`, `real` | in `commands`: real processes |
//! | `bench`, `operator`, `drill`, `kinds`, `marks`, `survey`, `build_hash` | in `commands`: the others |
//! | `system` | a user's system under test |
//! | `difference` | comparisons of logs |
//!
//! The command `run` is in the crate [`trials`].
//!
//! **Invariant:** there are no import cycles (`the_testbeds_modules_import_one_way`).

mod cli;
mod commands;
mod difference;
mod entry;
mod linked;
mod system;

#[doc(hidden)]
pub use entry::main;
pub use system::{Checker, Client, Model, Operation, Outcome, Test, Verdict, Workload, linearizable};
