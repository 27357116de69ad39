//! `cargo fuzz-parsers`: mutation fuzzing of the parsers that untrusted clients reach.
//!
//! ```text
//! valid samples ─▶ corpus ─▶ mutation ─▶ target: parse, assert properties ─▶ a panic or a hang is a failure
//!                    ▲────────── inputs with a new outcome ──────┘
//! ```
//!
//! The search is not coverage-guided and has no sanitizer, so it runs on the ordinary build. A seed fixes all inputs.

mod corpus;
mod targets;

use anstream::println;
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Parser, ValueEnum};
use corpus::Corpus;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::panic::{self, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};
use targets::Format;

/// Half of the stack of a server's thread. The parser's callers need the rest.
const STACK_BYTES: usize = 1 << 20;
/// Time beyond the end of a run after which its current input counts as a hang.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// Location and text of the latest panic.
static PANIC: Mutex<(String, String)> = Mutex::new((String::new(), String::new()));

/// Feeds mutated inputs to parsers, one parser after the other.
#[derive(Clone, Parser)]
struct Args {
    /// Parsers to test; all by default.
    formats: Vec<Format>,
    /// Time for each parser.
    #[arg(long, default_value_t = 120)]
    seconds: u32,
    /// Seed of the mutations.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory for inputs that fail.
    #[arg(long, default_value = "target/fuzz")]
    out: PathBuf,
    /// Runs only the input in this file.
    #[arg(long, requires = "formats")]
    replay: Option<PathBuf>,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let formats = if args.formats.is_empty() { Format::value_variants() } else { &args.formats };
    let mut failures = 0;
    for &format in formats {
        let deadline = Instant::now() + Duration::from_secs(args.seconds.into());
        let own = args.clone();
        let run = thread::Builder::new().stack_size(STACK_BYTES).spawn(move || match &own.replay {
            Some(file) => replay(format, file).map(|()| 0),
            None => search(format, &own, deadline).with_context(|| format!("cannot write to {}", own.out.display())),
        })?;
        while !run.is_finished() {
            if Instant::now() > deadline + HANG_TIMEOUT {
                bail!("{format:?} hangs on {}", args.replay.clone().unwrap_or(args.file(format, "current")).display());
            }
            thread::sleep(Duration::from_millis(100));
        }
        failures += run.join().map_err(|_| anyhow!("{format:?} failed"))??;
    }
    ensure!(failures == 0, "failures: {failures}; repeat one with `cargo fuzz-parsers FORMAT --replay FILE`");
    Ok(())
}

impl Args {
    fn file(&self, format: Format, suffix: &str) -> PathBuf {
        self.out.join(format!("{format:?}-{}-{suffix}", self.seed).to_lowercase())
    }
}

fn replay(format: Format, file: &Path) -> Result<()> {
    let input = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    println!("{}", format.check(&input));
    Ok(())
}

/// Tries inputs until `deadline`. Saves one input for each place that panics, and returns their number.
fn search(format: Format, args: &Args, deadline: Instant) -> Result<usize> {
    let mut corpus = Corpus::new(format.samples(), args.seed);
    fs::create_dir_all(&args.out)?;
    // A stack overflow or running out of memory aborts the process, so each input is saved before it runs.
    let current = File::create(args.file(format, "current"))?;
    panic::set_hook(Box::new(|panic| *rt::lock(&PANIC) = (format!("{:?}", panic.location()), panic.to_string())));
    let (mut inputs, mut places) = (0_u64, BTreeSet::new());
    while Instant::now() < deadline {
        let input = corpus.mutant();
        current.write_all_at(&input, 0)?;
        current.set_len(input.len() as u64)?;
        inputs += 1;
        if let Ok(outcome) = catch_unwind(|| format.check(&input)) {
            corpus.keep_if_new(input, &outcome);
            continue;
        }
        let (place, message) = rt::lock(&PANIC).clone();
        if places.insert(place) {
            let file = args.file(format, &inputs.to_string());
            fs::write(&file, input)?;
            println!("{}: {message:.1000}", file.display());
        }
    }
    drop(panic::take_hook());
    fs::remove_file(args.file(format, "current"))?;
    println!("{format:?}: {inputs} inputs, {} outcomes, {} failures", corpus.outcomes(), places.len());
    Ok(places.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use features as _;

    #[test]
    fn parsers_keep_their_properties_on_mutated_inputs() {
        let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
        for &format in Format::value_variants() {
            let mut corpus = Corpus::new(format.samples(), seed);
            let mut accepted = 0;
            for _ in 0..2_000 {
                let input = corpus.mutant();
                let outcome = catch_unwind(|| format.check(&input));
                let outcome = outcome.unwrap_or_else(|_| panic!("{format:?}: {}", input.escape_ascii()));
                accepted += usize::from(outcome.starts_with("ok"));
                corpus.keep_if_new(input, &outcome);
            }
            assert!((10..1_990).contains(&accepted), "{format:?} accepts {accepted} inputs: check its samples");
        }
    }
}
