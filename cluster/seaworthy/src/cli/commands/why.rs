//! The command `why`. Its logic is in the crate of that name.

use super::Failure;
use super::output::OutputArgs;
use crate::cli::console::{SUCCESS, kubeconfig_variable, read};
use clap::Args;
use why::{Question, Verdict};

/// Exit code if a cause was found.
const STUCK: u8 = 3;
/// Exit code if the object is not known to be healthy, and no cause was found.
const UNEXPLAINED: u8 = 4;

const HELP: &str = "\
It only reads, with the rights of your kubeconfig, and says what it could not see.

Exit codes: 0 if the object is healthy, 3 if a cause was found, 4 if none was found, 1 if the object does not exist \
or cannot be read, and 2 for invalid arguments.

Examples:
  seaworthy why deployment/web
  seaworthy why svc web -n shop
  seaworthy why namespace/old -o json";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct WhyArgs {
    /// The object, or only its kind. Kinds are named as for kubectl.
    #[arg(value_name = "KIND/NAME")]
    object: String,
    /// Name of the object, if the first argument is only a kind.
    name: Option<String>,
    /// Namespace of the object. [default: that of the context]
    #[arg(long, short)]
    namespace: Option<String>,
    /// Kubeconfig to use. [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<String>,
    /// Context of the kubeconfig. [default: its current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the answer or an error, and returns the exit code.
pub async fn run(args: WhyArgs) -> u8 {
    match answer(args).await {
        Ok(Verdict::Healthy) => SUCCESS,
        Ok(Verdict::Stuck) => STUCK,
        Ok(Verdict::Unexplained) => UNEXPLAINED,
        Err(failure) => failure.report(),
    }
}

async fn answer(args: WhyArgs) -> Result<Verdict, Failure> {
    let question = Question::parse(&args.object, args.name.as_deref())?;
    let variable = kubeconfig_variable();
    let default = rt::process::variable("HOME").map(|home| format!("{home}/.kube/config"));
    let paths: Vec<&str> = match (&args.kubeconfig, &variable) {
        (Some(path), _) => vec![path],
        (None, Some(paths)) => paths.split(':').filter(|path| !path.is_empty()).collect(),
        (None, None) => default.as_deref().into_iter().collect(),
    };
    let (config, namespace) = why::kubeconfig::load(&paths, args.context.as_deref(), &read)?;
    let question = question.in_namespace(args.namespace.unwrap_or(namespace))?;
    let answer = why::ask(config, question).await?;
    args.output.print(&answer, ToString::to_string)?;
    Ok(answer.verdict)
}

impl From<why::Error> for Failure {
    fn from(error: why::Error) -> Self {
        match error {
            why::Error::Usage(_) => Self::Usage(error.to_string()),
            why::Error::Failed(_) => Self::Failed(error.to_string()),
        }
    }
}
