//! Measures the share of the product's lines that a nightly run executes, with the compiler's own coverage.

use crate::{cargo, dist, in_workspace};
use anyhow::{Context, ensure};
use clap::Args;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The paths below `cluster/` that no simulator can run, with a description. They are not in the shares.
const ONLY_REAL: &[(&str, &str)] = &[
    ("rt/src/real rt/linux", "the calls to the real machine"),
    ("node/cri node/plugins", "the clients of container runtimes and plug-ins"),
    ("store/etcd/src/remote", "the client of a real etcd"),
    (
        "network/podnet network/proxy/src/nftables.rs network/networkpolicy/src/table.rs",
        "the routes and rules in a real kernel",
    ),
    (
        "cloud/src/aws seaworthy/src/server/aws seaworthy/src/agent/aws.rs seaworthy/src/boot",
        "the client of AWS, and the boot of its instances",
    ),
];

/// Number of files in the list of gaps.
const LISTED_FILES: usize = 20;

#[derive(Args)]
#[command(
    after_help = "Needs `rustup component add llvm-tools`. The summary is printed, and DIR/lines/index.html shows \
                        each line."
)]
pub struct Options {
    /// Length of the nightly run
    #[arg(long, value_name = "M", default_value_t = 60)]
    minutes: u32,
    /// Seed of the nightly run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Build with less optimisation, which is faster to build and runs fewer trials
    #[arg(long)]
    quickly: bool,
    /// Directory for the results
    #[arg(long, value_name = "DIR", default_value = "target/jobs/coverage")]
    out: PathBuf,
}

/// Builds the testbed with counters, runs a night, and prints the summary. Returns whether the night held.
pub fn measure(root: &Path, Options { minutes, seed, quickly, out }: Options) -> anyhow::Result<bool> {
    let tools = llvm_tools()?;
    let program = build(root, quickly)?;
    let counters = root.join("target/coverage/counters");
    if counters.exists() {
        fs::remove_dir_all(&counters).with_context(|| format!("cannot remove {}", counters.display()))?;
    }
    fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;
    let out = out.canonicalize()?;

    let mut night = in_workspace(Command::new(&program), root);
    night.args(["nightly", "--minutes", &minutes.to_string(), "--seed", &seed.to_string(), "--out"]);
    // Processes that share a file also share its cache lines, so they get one of the most that LLVM allows.
    night.arg(out.join("night")).env("LLVM_PROFILE_FILE", counters.join("%9m%c.profraw"));
    let has_held = night.stdout(std::io::stderr()).status().context("cannot run the testbed")?.success();

    let files = fs::read_dir(&counters)?.map(|it| Ok(it?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    let merged = counters.join("merged.profdata");
    dist::run(Command::new(tools.join("llvm-profdata")).args(["merge", "--sparse", "-o"]).arg(&merged).args(files))?;
    let llvm_cov = |arguments: &[&str]| {
        let mut command = Command::new(tools.join("llvm-cov"));
        command.args(arguments).arg(&program).arg("--instr-profile").arg(&merged).arg(root.join("cluster"));
        command
    };
    dist::run(llvm_cov(&["show", "--format=html", "--show-instantiations=false"]).arg("-o").arg(out.join("lines")))?;
    let lcov = out.join("lcov.info");
    dist::run(llvm_cov(&["export", "--format=lcov", "--skip-functions"]).stdout(File::create(&lcov)?))?;
    let files = lines_of_files(&fs::read_to_string(lcov)?, &format!("{}/cluster/", root.display()));
    ensure!(files.values().any(|it| it.executed > 0), "no line was counted; remove target/coverage, and try again");
    print!("{}", summary(&files));
    Ok(has_held)
}

/// Returns the directory of the tools that belong to this compiler. Those of another LLVM cannot read its counters.
fn llvm_tools() -> anyhow::Result<PathBuf> {
    let printed = Command::new("rustc").args(["--print", "target-libdir"]).output().context("cannot run rustc")?;
    let tools = Path::new(String::from_utf8(printed.stdout)?.trim_end()).with_file_name("bin");
    ensure!(tools.join("llvm-cov").is_file(), "this Rust has no llvm-cov; run `rustup component add llvm-tools`");
    Ok(tools)
}

fn build(root: &Path, quickly: bool) -> anyhow::Result<PathBuf> {
    let (profile, directory) = if quickly { ("dev", "debug") } else { ("trial", "trial") };
    let mut command = cargo(root);
    // Cargo does not see the wrapper's flags, so this build needs a directory of its own.
    command.args(["build", "--bin", "seatrial", "--profile", profile, "--target-dir", "target/coverage"]);
    command.env("RUSTC_WRAPPER", root.join("harness/xtask/instrument.sh"));
    dist::run(&mut command)?;
    Ok(root.join("target/coverage").join(directory).join("seatrial"))
}

#[derive(Clone, Copy, Default)]
struct Lines {
    all: u64,
    executed: u64,
}

impl Lines {
    fn add(&mut self, more: Self) {
        self.all += more.all;
        self.executed += more.executed;
    }

    fn row(self, name: &str) -> String {
        let Self { all, executed } = self;
        format!("| {name} | {all} | {} | {} % |\n", all - executed, 100 * executed / all.max(1))
    }
}

/// Reads the format of lcov. Files are named by their path after `prefix`.
fn lines_of_files(lcov: &str, prefix: &str) -> BTreeMap<String, Lines> {
    let of_file = |record: &str| {
        let path = record.lines().find_map(|it| it.strip_prefix("SF:"))?.strip_prefix(prefix)?;
        let mut lines = Lines::default();
        for (_, count) in record.lines().filter_map(|it| it.strip_prefix("DA:")?.split_once(',')) {
            lines.add(Lines { all: 1, executed: u64::from(count != "0") });
        }
        Some((path.to_owned(), lines))
    };
    lcov.split("end_of_record").filter_map(of_file).collect()
}

/// Returns Markdown with the share of each crate, the largest gaps, and what cannot run.
fn summary(files: &BTreeMap<String, Lines>) -> String {
    let mut total = Lines::default();
    let mut crates = BTreeMap::<&str, Lines>::new();
    let mut only_real = BTreeMap::<&str, u64>::new();
    let mut gaps = Vec::new();
    for (path, lines) in files {
        if let Some((_, why)) =
            ONLY_REAL.iter().find(|(prefixes, _)| prefixes.split(' ').any(|it| path.starts_with(it)))
        {
            *only_real.entry(why).or_default() += lines.all;
            continue;
        }
        total.add(*lines);
        crates.entry(path.split_once("/src/").map_or(path, |(directory, _)| directory)).or_default().add(*lines);
        gaps.push((path, *lines));
    }
    gaps.sort_by_key(|(_, lines)| std::cmp::Reverse(lines.all - lines.executed));
    let head = |what| format!("| {what} | lines | never executed | share executed |\n|---|--:|--:|--:|\n");
    let mut text = head("crate") + &total.row("**all**");
    text.extend(crates.iter().map(|(name, lines)| lines.row(name)));
    text += &format!("\n{}", head("file with a large gap"));
    text.extend(gaps.iter().take(LISTED_FILES).map(|(path, lines)| lines.row(path)));
    text += "\nNot counted, because they run only on a real machine:\n\n";
    for (why, lines) in only_real {
        // Writing to a string does not fail.
        let _ = writeln!(text, "- {lines} lines of {why}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_add_up_by_crate_and_real_parts_stand_apart() {
        let record = |(path, counts): (&str, &[u32])| {
            let lines = String::from_iter((1..).zip(counts).map(|(line, count)| format!("DA:{line},{count}\n")));
            format!("SF:/w/{path}\n{lines}end_of_record\n")
        };
        let files: [(&str, &[u32]); 5] = [
            ("cluster/store/src/wal.rs", &[10, 0, 0]),
            ("cluster/store/src/server/mod.rs", &[1]),
            ("cluster/store/raft/src/lib.rs", &[7]),
            ("cluster/node/cri/src/lib.rs", &[0, 0]),
            ("harness/seatrial/src/main.rs", &[0]),
        ];
        let text = summary(&lines_of_files(&String::from_iter(files.map(record)), "/w/cluster/"));
        assert!(
            text.contains("| **all** | 5 | 2 | 60 % |\n| store | 4 | 2 | 50 % |\n| store/raft | 1 | 0 | 100 % |\n\n")
        );
        assert!(
            text.contains("--:|\n| store/src/wal.rs | 3 | 2 | 33 % |\n") && text.contains("- 2 lines of"),
            "{text}"
        );
    }

    #[test]
    fn every_real_part_exists() {
        for path in ONLY_REAL.iter().flat_map(|(paths, _)| paths.split(' ')) {
            assert!(crate::root().unwrap().join("cluster").join(path).exists(), "{path}");
        }
    }
}
