//! The command `drill`: reads an application, runs it with the crate `drill`, and writes the reports.

mod files;
mod kubectl;

use crate::exit::Exit;
use crate::progress::Progress;
use crate::trial::{self, Clock};
use crate::{invocation, machine};
use anstream::{print, println};
use anyhow::Context;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, value_parser};
use drill::application::Application;
use drill::input::{self, InputError, Snapshot};
use drill::report::{Report, printable};
use drill::settings::Settings;
use drill::{Drill, Outcome, RunError};
use reports::quoted;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("input").args(["filename", "kubeconfig", "context"]).required(true).multiple(true))]
#[command(after_help = "\
Examples:
  cargo trial drill -f manifests/
  helm template shop ./chart | cargo trial drill -f - --nodes 6 --zones 3
  cargo trial drill --kubeconfig ~/.kube/config --namespace shop --save shop.json
  cargo trial drill -f shop.json --settings drill.toml --only zone-loss,drain

Exit codes:
   0  all expectations hold
   1  the command itself failed
   2  invalid usage or input
  11  an expectation does not hold, or the application does not come up")]
pub struct Arguments {
    /// Manifests or a saved snapshot: files, directories, or - for standard input
    #[arg(long, short, value_name = "PATH", num_args = 1.., conflicts_with_all = ["kubeconfig", "context"])]
    filename: Vec<PathBuf>,
    /// Take a read-only snapshot of the cluster in this kubeconfig, with kubectl
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Take a read-only snapshot of the cluster of this kubectl context
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Namespace of the snapshot, or of manifests that name none
    #[arg(long, short, value_name = "NAME")]
    namespace: Option<String>,
    /// Also save the input as a snapshot for -f, without confidential values
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Leave out unknown fields of manifests instead of refusing them
    #[arg(long)]
    ignore_unknown_fields: bool,
    /// Node sizes and labels, start and shutdown times, and expectations, as described in docs/testbed/drills.md
    #[arg(long, value_name = "FILE.toml")]
    settings: Option<PathBuf>,
    /// Number of nodes [default: those of the input, or 6]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(input::MAX_NODES)))]
    nodes: Option<u32>,
    /// Number of zones, named from a [default: those of the input, or 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=26))]
    zones: Option<u32>,
    /// Drills to run, separated by commas [default: all]
    #[arg(long, value_name = "DRILL", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(Drill::ALL.map(Drill::name)).try_map(|it| it.parse::<Drill>()))]
    only: Vec<Drill>,
    /// The only node or zone to lose [default: each in turn]
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    #[arg(help = format!("Number of seeds [default: {}, or 1 with --seed]", drill::DEFAULT_SEEDS))]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=1_000))]
    seeds: Option<u64>,
    /// First seed; without --seeds, the only one [default: 1]
    #[arg(long, value_name = "S", value_parser = value_parser!(u64).range(..1 << 63))]
    seed: Option<u64>,
    /// Do not search for remedies
    #[arg(long)]
    no_remedies: bool,
    /// Number of concurrent simulations [default: one per core]
    #[arg(long, value_name = "J", value_parser = value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Directory for index.html, junit.xml and report.json
    #[arg(long, value_name = "DIR", default_value = "target/drills")]
    out: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    /// Print all findings, patches, answers and assumptions
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
}

/// Runs the command.
pub fn drill(arguments: &Arguments) -> anyhow::Result<Exit> {
    drill_and_report(arguments).or_else(|error| {
        eprintln!("error: {}", printable(&error.downcast::<InputError>()?.0));
        Ok(Exit::USAGE)
    })
}

fn drill_and_report(arguments: &Arguments) -> anyhow::Result<Exit> {
    let (started_unix_s, clock, out) = (machine::unix_s(), Clock::begin(), &arguments.out);
    let options = input::Options {
        nodes: arguments.nodes,
        zones: arguments.zones,
        namespace: arguments.namespace.clone(),
        settings: arguments.settings.as_deref().map(|path| files::read(path, input::MAX_BYTES)).transpose()?,
        ignore_unknown_fields: arguments.ignore_unknown_fields,
    };
    let snapshot = match arguments.filename.as_slice() {
        [] => Snapshot::take(|what| kubectl::get(arguments, what))?,
        paths => Snapshot::read(&files::read_all(paths)?, &options)?,
    };
    if let Some(path) = &arguments.save {
        files::check_replaceable(path)?;
        write(path, snapshot.to_json())?;
    }
    let (application, settings) = snapshot.complete(&options)?;
    files::create_report_directory(out)?;
    let command = &repeating_command(arguments, &snapshot, &options)?;
    let outcome = run(arguments, &application, &settings)?;
    let took_s = trial::seconds(clock.now_ns());
    let report = Report { application: &application, outcome: &outcome, command, started_unix_s, took_s };
    for (name, content) in
        [("index.html", report.page()), ("junit.xml", report.junit()), ("report.json", report.json())]
    {
        write(&out.join(name), content)?;
    }
    if arguments.json {
        print!("{}", report.json());
    } else {
        let hint = if arguments.verbose { "" } else { " (--verbose prints it, with the patches)" };
        println!("{}\n\nFull report: {}{hint}", report.text(arguments.verbose), out.join("index.html").display());
    }
    Ok(if outcome.findings.is_empty() { Exit::HELD } else { Exit::LIVENESS })
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the command that drills the same input. Input that cannot be read twice is saved with the report.
fn repeating_command(arguments: &Arguments, snapshot: &Snapshot, options: &input::Options) -> anyhow::Result<String> {
    // With the hash in its name, a later run cannot change the meaning of an earlier command.
    let save = |content: &[u8], extension: &str| {
        let path = arguments.out.join(format!("input-{:08x}.{extension}", rt::hash::fnv32(content)));
        write(&path, content).map(|()| path)
    };
    let with_path = |flag: &str, path: &Path| {
        let path = path.to_string_lossy();
        format!("{flag} {}{}", if path.starts_with('-') { "./" } else { "" }, quoted(&path))
    };
    let mut words = vec![format!("{} drill", invocation::command())];
    if !arguments.filename.is_empty() && arguments.filename.iter().all(|path| files::is_rereadable(path)) {
        words.extend(arguments.filename.iter().map(|path| with_path("-f", path)));
        words.extend(arguments.namespace.iter().map(|name| format!("-n {}", quoted(name))));
        words.extend(arguments.ignore_unknown_fields.then(|| "--ignore-unknown-fields".to_owned()));
    } else {
        words.push(with_path("-f", &save(snapshot.to_json().as_bytes(), "json")?));
    }
    if let (Some(path), Some(source)) = (&arguments.settings, &options.settings) {
        let path = if files::is_rereadable(path) { path.clone() } else { save(&source.bytes, "toml")? };
        words.push(with_path("--settings", &path));
    }
    words.extend(arguments.nodes.map(|nodes| format!("--nodes {nodes}")));
    words.extend(arguments.zones.map(|zones| format!("--zones {zones}")));
    // Repeating a finding must not overwrite the report that it came from.
    words.push(with_path("--out", &arguments.out.join("repeat")));
    Ok(words.join(" "))
}

fn run(arguments: &Arguments, application: &Application, settings: &Settings) -> anyhow::Result<Outcome> {
    let first = arguments.seed.unwrap_or(1);
    let count = arguments.seeds.unwrap_or(if arguments.seed.is_some() { 1 } else { drill::DEFAULT_SEEDS });
    let options = drill::Options {
        drills: Drill::ALL.into_iter().filter(|it| arguments.only.is_empty() || arguments.only.contains(it)).collect(),
        seeds: first..first + count,
        target: arguments.target.clone(),
        jobs: machine::jobs(arguments.jobs),
        remedies: !arguments.no_remedies,
    };
    let progress = Mutex::new(Progress::of(0, "drills"));
    let outcome = drill::run(application, settings, &options, &|now: drill::Progress| {
        rt::lock(&progress).set(now.done as u64, now.total as u64, now.stage);
    });
    progress.into_inner().into_iter().for_each(Progress::end);
    outcome.map_err(|error| match &error {
        RunError::Refused { subject, message } => {
            application.manifest(subject).map_or_else(|| InputError(error.to_string()), |it| it.error(message)).into()
        }
        RunError::Input(_) => InputError(error.to_string()).into(),
        RunError::Simulation(_) => error.into(),
    })
}
