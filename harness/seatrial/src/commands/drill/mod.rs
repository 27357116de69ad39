//! The command `drill`: reads an application, and runs its drills as a campaign.

pub(crate) mod files;
mod kubectl;

use campaign::{Exit, Output, Runner};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, value_parser};
use drill::Drill;
use drill::input::{self, InputError, Snapshot};
use drill::suite::{EXTRA_FILES, Invocation, Suite};
use reports::quoted;
use std::path::{Path, PathBuf};
use trials::{invocation, trial};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("input").args(["filename", "kubeconfig", "context"]).required(true).multiple(true))]
#[command(mut_arg("out", |it| it.default_value("target/drills")))]
#[command(mut_arg("verbose", |it| it.help("Print all findings, patches, measurements and assumptions")))]
#[command(after_help = "\
Examples:
  cargo trial drill -f manifests/
  helm template shop ./chart | cargo trial drill -f - --nodes 6 --zones 3
  cargo trial drill -f new.yaml --upgrade-from old.yaml --only upgrade
  cargo trial drill -f manifests/ --baseline base/report.json
  cargo trial drill --kubeconfig ~/.kube/config --namespace shop \\
    --save shop.json
  cargo trial drill -f shop.json --settings drill.toml --only zone-loss,drain

Exit codes:
   0  no failure, perhaps with warnings or known findings
   1  the command itself failed
   2  invalid usage or input
  11  an expectation does not hold, or the application does not come up")]
pub struct Arguments {
    /// Manifests or a saved snapshot: files, directories, or - for standard input
    #[arg(long, short, value_name = "PATH", num_args = 1.., conflicts_with_all = ["kubeconfig", "context"])]
    filename: Vec<PathBuf>,
    /// The manifests of the installed version; adds the drill `upgrade` from these to those of -f
    #[arg(long, value_name = "OLD", num_args = 1.., requires = "filename")]
    upgrade_from: Vec<PathBuf>,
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
    /// Nodes, timing, an operator's pods, expectations and accepted findings, as described in docs/testbed/drills.md
    #[arg(long, value_name = "FILE.toml")]
    settings: Option<PathBuf>,
    /// The report.json of the base branch; only findings that are new or worse count
    #[arg(long, value_name = "REPORT")]
    baseline: Option<PathBuf>,
    /// The chart that the input was rendered from, so that findings name the lines of its templates
    #[arg(long, value_name = "DIR")]
    chart: Option<PathBuf>,
    /// Number of nodes in each pool [default: those of the input, or at least 6]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(input::MAX_NODES)))]
    nodes: Option<u32>,
    /// Number of zones [default: those of the input, or at least 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=26))]
    zones: Option<u32>,
    /// Drills to run, separated by commas [default: all]
    #[arg(long, value_name = "DRILL", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(Drill::ALL.map(Drill::name)).try_map(|it| it.parse::<Drill>()))]
    only: Vec<Drill>,
    /// The only node or zone to lose [default: chosen by the placement of the pods]
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    #[arg(help = format!("Number of seeds [default: {}, or 1 with --seed]", drill::DEFAULT_SEEDS))]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=1_000))]
    seeds: Option<u64>,
    /// First seed; without --seeds, the only one [default: 1]
    #[arg(long, value_name = "S", value_parser = value_parser!(u64).range(..1 << 63))]
    seed: Option<u64>,
    /// Fail for warnings too
    #[arg(long)]
    strict: bool,
    /// Do not search for remedies
    #[arg(long)]
    no_remedies: bool,
    #[command(flatten)]
    flags: campaign::Flags,
}

/// Runs the command.
///
/// # Errors
/// Returns a usage error for invalid input. Fails if a simulation does, or if the report cannot be written.
pub fn drill(arguments: &Arguments) -> anyhow::Result<Exit> {
    arguments.flags.check_out()?;
    let mut suite = prepare(arguments)
        .map_err(|error| error.downcast::<InputError>().map_or_else(|other| other, |it| campaign::usage(it.0)))?;
    let mut runner =
        Runner::start(&arguments.flags, trial::BUILD, <drill::suite::Results as campaign::Results>::SUITE)?;
    // One cause fails many trials, so their lines would only push the report off the screen.
    let output = std::mem::replace(&mut runner.output, Output::Quiet);
    runner.run(&mut suite)?;
    runner.output = output;
    runner.finish(suite.shard_settings(), &suite.results)
}

fn prepare(arguments: &Arguments) -> anyhow::Result<Suite> {
    let paths =
        arguments.filename.iter().chain(&arguments.upgrade_from).chain(&arguments.settings).chain(&arguments.baseline);
    if paths.filter(|path| *path == Path::new("-")).count() > 1 {
        return Err(campaign::usage("standard input can be read only once; write one of the inputs to a file"));
    }
    let options = input::Options {
        nodes: arguments.nodes,
        zones: arguments.zones,
        namespace: arguments.namespace.clone(),
        settings: arguments.settings.as_deref().map(|path| files::read(path, input::MAX_BYTES)).transpose()?,
        ignore_unknown_fields: arguments.ignore_unknown_fields,
        strict: arguments.strict,
        is_scenario: false,
        functions: None,
        assumed: None,
    };
    let mut snapshot = match arguments.filename.as_slice() {
        [] => Snapshot::take(|what| kubectl::get(arguments, what))?,
        paths => Snapshot::read(&files::read_all(paths)?, &options)?,
    };
    if !arguments.upgrade_from.is_empty() {
        snapshot.upgrade_from(Snapshot::read(&files::read_all(&arguments.upgrade_from)?, &options)?)?;
    }
    if let Some(path) = &arguments.save {
        files::check_replaceable(path)?;
        files::write(path, snapshot.to_json())?;
    }
    let (application, mut settings) = snapshot.complete(&options)?;
    if let Some(path) = &arguments.baseline {
        let path = if path.is_dir() { &path.join("report.json") } else { path };
        settings.baseline = Some(input::read_baseline(&files::read(path, input::MAX_BYTES)?)?);
    }
    if let Some(chart) = arguments.chart.as_ref().filter(|it| !it.join("Chart.yaml").is_file()) {
        return Err(campaign::usage(format!(
            "--chart {}: it has no Chart.yaml; name the chart's directory",
            chart.display()
        )));
    }
    files::create_report_directory(&arguments.flags.out)?;
    // A run that ends with an error must not leave the findings of an earlier one.
    EXTRA_FILES.iter().try_for_each(|name| campaign::remove_file(&arguments.flags.out.join(name)))?;
    let invocation = repetition(arguments, &snapshot, &options)?;
    Suite::new(application, settings, choose_trials(arguments), invocation, &arguments.flags)
}

fn choose_trials(arguments: &Arguments) -> drill::Options {
    let first = arguments.seed.unwrap_or(1);
    let count = arguments.seeds.unwrap_or(if arguments.seed.is_some() { 1 } else { drill::DEFAULT_SEEDS });
    drill::Options {
        drills: Drill::ALL.into_iter().filter(|it| arguments.only.is_empty() || arguments.only.contains(it)).collect(),
        seeds: first..first + count,
        target: arguments.target.clone(),
        remedies: !arguments.no_remedies,
    }
}

/// Returns the command that drills the same input. Input that cannot be read twice is saved with the report.
fn repetition(arguments: &Arguments, snapshot: &Snapshot, options: &input::Options) -> anyhow::Result<Invocation> {
    // With the hash in its name, a later run cannot change the meaning of an earlier command.
    let save = |flag: &str, content: &[u8], extension: &str| {
        let file = PathBuf::from(format!("input-{:08x}.{extension}", rt::hash::fnv32(content)));
        files::write(&arguments.flags.out.join(&file), content).map(|()| (flag.to_owned(), file))
    };
    let mut command = Invocation {
        words: vec![format!("{} drill", invocation::command())],
        saved: Vec::new(),
        chart: arguments.chart.clone(),
    };
    let mut manifests = arguments.filename.iter().chain(&arguments.upgrade_from);
    if !arguments.filename.is_empty() && manifests.all(|path| files::is_rereadable(path)) {
        arguments.filename.iter().for_each(|path| command.push_path("-f", path));
        arguments.upgrade_from.iter().for_each(|path| command.push_path("--upgrade-from", path));
        command.words.extend(arguments.namespace.iter().map(|name| format!("-n {}", quoted(name))));
        command.words.extend(arguments.ignore_unknown_fields.then(|| "--ignore-unknown-fields".to_owned()));
    } else {
        command.saved.push(save("-f", snapshot.to_json().as_bytes(), "json")?);
        // The pods that settings describe are not in the snapshot, and may need the namespace.
        let namespace = arguments.namespace.iter().filter(|_| options.settings.is_some());
        command.words.extend(namespace.map(|name| format!("-n {}", quoted(name))));
    }
    match arguments.settings.as_ref().zip(options.settings.as_ref()) {
        Some((path, _)) if files::is_rereadable(path) => command.push_path("--settings", path),
        Some((_, source)) => command.saved.push(save("--settings", &source.bytes, "toml")?),
        None => {}
    }
    command.words.extend(arguments.nodes.map(|nodes| format!("--nodes {nodes}")));
    command.words.extend(arguments.zones.map(|zones| format!("--zones {zones}")));
    command.words.extend(arguments.strict.then(|| "--strict".to_owned()));
    Ok(command)
}
