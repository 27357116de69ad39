//! Prints the results of trials.

use anstream::println;
use reports::Summary;

/// The form of the results on standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// One screen.
    Verdict,
    /// The tables of all guarantees and faults, and then the verdict.
    Verbose,
    Json,
    /// Nothing, for the parts of a night, which has one summary.
    Quiet,
}

impl Output {
    /// Returns the form that the flags `--json` and `--verbose` ask for.
    pub fn of(json: bool, verbose: bool) -> Self {
        match (json, verbose) {
            (true, _) => Self::Json,
            (false, true) => Self::Verbose,
            (false, false) => Self::Verdict,
        }
    }

    /// Prints a summary, in colour on a terminal. `repeat` gives the command that repeats the trial of a seed.
    pub fn summary(self, summary: &Summary, headline: &str, repeat: &dyn Fn(u64) -> String) {
        match self {
            Self::Verdict => {
                println!("{}\n", summary.verdict(headline, repeat));
                println!("--verbose lists every guarantee; \"not judged\" means that no trial put it to the test.");
            }
            Self::Verbose => println!("{}\n\n{}\n", summary.tables(true), summary.verdict(headline, repeat)),
            Self::Json => println!("{}", summary.json()),
            Self::Quiet => {}
        }
    }

    /// Prints a line for people. With JSON it goes to standard error, because standard output is for programs.
    pub fn line(self, line: &str) {
        match self {
            Self::Verdict | Self::Verbose => println!("{line}"),
            Self::Json => eprintln!("{line}"),
            Self::Quiet => {}
        }
    }
}
