//! `seaworthy rotate`: replaces a token or a key on all servers.

use super::output::OutputArgs;
use super::{ClusterArgs, Failure};
use crate::cli::console::say;
use crate::pki::keyring::KeyKind;
use crate::server::admin::{AdminClient, AdminError};
use crate::server::keys::{Impact, KeyState, Phase};
use clap::{Args, Subcommand};
use remedy::Remedy;
use rt::time::{Instant, sleep};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for all running servers to confirm a step.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which a server that has not confirmed a new token refuses the old one anyway, for lack of a majority.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for re-encrypting Secrets. The servers continue after the command gives up.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(600);

type States = BTreeMap<KeyKind, KeyState>;

#[derive(Debug, Args)]
pub struct RotateArgs {
    #[command(subcommand)]
    target: Target,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Subcommand)]
enum Target {
    /// Replace the token with which servers join and snapshots are protected.
    ServerToken,
    /// Replace the token with which agents join.
    AgentToken,
    /// Replace the token in the administrator's kubeconfig.
    AdminToken,
    /// Encrypt all Secrets with a new key. Also turns encryption on in an upgraded cluster.
    EncryptionKey,
    /// Replace the certificate authority, in three steps.
    #[command(subcommand)]
    Authority(Step),
    /// Replace the key that signs the tokens of service accounts, in three steps.
    #[command(subcommand)]
    ServiceAccountKey(Step),
    /// Show each key and the progress of its rotation.
    Status(OutputArgs),
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum Step {
    /// Create a new key, and accept it besides the old one.
    Trust,
    /// Sign with the new key. The old one is still accepted.
    Switch,
    /// List what depends on the old key, and with --yes stop accepting it.
    Retire {
        /// Confirm that everything in the list may stop working.
        #[arg(long)]
        yes: bool,
    },
}

pub async fn run(args: RotateArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?;
    match args.target {
        Target::ServerToken => rotate_automatically(&admin, KeyKind::ServerToken).await,
        Target::AgentToken => rotate_automatically(&admin, KeyKind::AgentToken).await,
        Target::AdminToken => rotate_automatically(&admin, KeyKind::AdminToken).await,
        Target::EncryptionKey => rotate_automatically(&admin, KeyKind::EncryptionKey).await,
        Target::Authority(step) => run_step(&admin, KeyKind::Authority, step).await,
        Target::ServiceAccountKey(step) => run_step(&admin, KeyKind::ServiceAccountKey, step).await,
        Target::Status(output) => {
            let states: States = admin.get("keys").await?;
            output.print(&Vec::from_iter(states.into_iter().map(Progress::new)), |all| table(all))
        }
    }
}

/// Starts a rotation that the servers finish by themselves, and waits for it to complete.
async fn rotate_automatically(admin: &AdminClient, kind: KeyKind) -> Result<(), Failure> {
    admin.post::<States>(&format!("keys/{kind}/trust"), &()).await?;
    let state = match wait(admin, kind, Phase::Settled).await {
        // The command's own token has just become invalid.
        Err(error) if error.code == 401 && kind == KeyKind::AdminToken => {
            sleep(TOKEN_TIMEOUT).await;
            KeyState::default()
        }
        state => state?,
    };
    if state.phase != Phase::Settled {
        return Err(unfinished(kind, &state));
    }
    say(outcome(kind, Phase::Settled))?;
    if !state.waiting.is_empty() {
        say(&format!("Not reached: {}. A server catches up by itself when it returns.", state.waiting.join(", ")))?;
    }
    Ok(())
}

async fn run_step(admin: &AdminClient, kind: KeyKind, step: Step) -> Result<(), Failure> {
    let (name, phase) = match step {
        Step::Trust => ("trust", Phase::Trusting),
        Step::Switch => ("switch", Phase::Switched),
        Step::Retire { .. } => ("retire", Phase::Settled),
    };
    if let Step::Retire { yes } = step {
        let impacts: Vec<Impact> = admin.get(&format!("keys/{kind}/impact")).await?;
        if impacts.is_empty() {
            confirmed(admin, kind, phase).await?;
            if kind == KeyKind::Authority {
                finish_join_tokens(admin, &States::new()).await?;
            }
            return Ok(say(&format!("There is no old {kind} to retire."))?);
        }
        say(&format!("These stop working when the old {kind} is retired:"))?;
        for Impact { description, names } in impacts {
            say(&names.iter().fold(format!("- {description}"), |text, name| text + "\n    " + name))?;
        }
        if !yes {
            return Err(Failure::Failed("nothing was changed; repeat the command with --yes to confirm".to_owned()));
        }
    }
    let before: States = admin.get("keys").await?;
    admin.post::<States>(&format!("keys/{kind}/{name}"), &()).await?;
    confirmed(admin, kind, phase).await?;
    if (kind, phase) == (KeyKind::Authority, Phase::Settled) {
        finish_join_tokens(admin, &before).await?;
    }
    say(outcome(kind, phase))?;
    if phase != Phase::Settled {
        say(&format!("Next: {}", phase.next_command(kind)))?;
    }
    Ok(())
}

/// Waits for the join tokens that replace those in `before`. Starts their rotation if the server that retired the CA
/// runs an older release, or was lost along with the new tokens.
async fn finish_join_tokens(admin: &AdminClient, before: &States) -> Result<(), Failure> {
    for kind in KeyKind::JOIN_TOKENS {
        let mut state = wait(admin, kind, Phase::Settled).await?;
        if state.phase != Phase::Settled || before.get(&kind).is_some_and(|old| old.fingerprint == state.fingerprint) {
            admin.post::<States>(&format!("keys/{kind}/trust"), &()).await?;
            state = wait(admin, kind, Phase::Settled).await?;
        }
        if state.phase != Phase::Settled {
            return Err(unfinished(kind, &state));
        }
    }
    Ok(())
}

async fn confirmed(admin: &AdminClient, kind: KeyKind, phase: Phase) -> Result<(), Failure> {
    let state =
        wait(admin, kind, phase).await.map_err(|error| format!("the step was taken, but is unconfirmed: {error}"))?;
    if state.waiting.is_empty() { Ok(()) } else { Err(unfinished(kind, &state)) }
}

/// Waits until all servers have confirmed the phase `goal`, or the rotation stalls. Returns the last state.
async fn wait(admin: &AdminClient, kind: KeyKind, goal: Phase) -> Result<KeyState, AdminError> {
    let (mut phase, mut entered) = (None, Instant::now());
    loop {
        let state = admin.get::<States>("keys").await?.remove(&kind).unwrap_or_default();
        if phase.replace(state.phase) != Some(state.phase) {
            entered = Instant::now();
        }
        let limit = match state.phase {
            Phase::Switched if kind == KeyKind::EncryptionKey && state.waiting.is_empty() => REWRITE_TIMEOUT,
            Phase::Settled if kind.is_token() => TOKEN_TIMEOUT,
            Phase::Settled | Phase::Trusting | Phase::Switched => CONFIRM_TIMEOUT,
        };
        if (state.phase == goal && state.waiting.is_empty()) || entered.elapsed() > limit {
            return Ok(state);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn unfinished(kind: KeyKind, state: &KeyState) -> Failure {
    Failure::Failed(match state.waiting.join(", ").as_str() {
        "" => format!("the rotation of the {kind} continues in the background; see `seaworthy status`"),
        servers => format!(
            "the rotation of the {kind} waits for {servers}; see `seaworthy status`, {}",
            Remedy::StartAllServers
        ),
    })
}

/// Returns the consequences of reaching a phase.
fn outcome(kind: KeyKind, phase: Phase) -> &'static str {
    match (kind, phase) {
        (KeyKind::ServerToken, _) => {
            "The server token is replaced. The new one is in DATA-DIR/server-token on each server.\nOlder snapshots \
             need the old server token, now in DATA-DIR/former-server-tokens: keep a copy for as long as you keep \
             them, and save a new snapshot.\nIf the old token has leaked, so have all other keys: check `seaworthy \
             member list`, and rotate them too."
        }
        (KeyKind::AgentToken, _) => {
            "The agent token is replaced. The new one is in DATA-DIR/agent-token on each server.\n\
             Older snapshots need the server token of their time, and restoring one brings the old agent token back.\n\
             Nodes that have joined keep working. If the old token has leaked, shut unknown nodes out with \
             `seaworthy node revoke`, and change the Secrets of their pods."
        }
        (KeyKind::AdminToken, _) => {
            "The administrator's token is replaced. Copy the kubeconfig from a server again.\nOlder snapshots need the \
             server token of their time, and restoring one brings the old administrator's token back.\nIf the old \
             token has leaked, so have all Secrets and all other keys: rotate them too, and check the role bindings."
        }
        (KeyKind::EncryptionKey, _) => {
            "All Secrets are encrypted with a new key, and no older key is kept.\n\
             Older snapshots carry their own keys. If you back up the key file separately, do so again now."
        }
        (KeyKind::Authority, Phase::Trusting) => {
            "All servers trust a new authority besides the old one. Nodes and pods follow by themselves."
        }
        (KeyKind::Authority, Phase::Switched) => {
            "The new authority signs certificates, and the old one still works.\n\
             Hand out new kubeconfigs now, and restart the pods that use the API."
        }
        (KeyKind::Authority, Phase::Settled) => {
            "The old authority is retired, and both join tokens are replaced. Copy server-token and agent-token again, \
             and save a new snapshot.\nOlder snapshots need the old server token, now in DATA-DIR/former-server-tokens."
        }
        (KeyKind::ServiceAccountKey, Phase::Trusting) => {
            "All servers accept a new key besides the old one. Outside verifiers may cache /openid/v1/jwks for an hour."
        }
        (KeyKind::ServiceAccountKey, Phase::Switched) => {
            "The new key signs tokens, and old tokens still work. Most pods get new ones within an hour."
        }
        (KeyKind::ServiceAccountKey, Phase::Settled) => "The old key is retired. Save a new snapshot.",
    }
}

/// A line of `rotate status`.
#[derive(Serialize)]
struct Progress {
    key: KeyKind,
    #[serde(flatten)]
    state: KeyState,
    /// The command that continues an unfinished rotation.
    next: Option<String>,
}

impl Progress {
    fn new((key, state): (KeyKind, KeyState)) -> Self {
        let from = match state.phase {
            Phase::Settled => None,
            Phase::Trusting if state.lacks_new_key => Some(Phase::Settled),
            Phase::Trusting | Phase::Switched => Some(state.phase),
        };
        Self { key, next: from.map(|phase| phase.next_command(key)), state }
    }
}

fn table(all: &[Progress]) -> String {
    let mut text = format!("{:21}{:14}{:22}STATE", "KEY", "FINGERPRINT", "SINCE");
    for Progress { key: kind, state: KeyState { phase, since, fingerprint, waiting, lacks_new_key }, next } in all {
        let mut state = match phase {
            Phase::Settled if fingerprint.is_some() => "in use".to_owned(),
            Phase::Settled => format!("off; next: {}", phase.next_command(*kind)),
            Phase::Trusting if *lacks_new_key => "the new key is missing here".to_owned(),
            Phase::Trusting => "trusting both".to_owned(),
            Phase::Switched => "switched".to_owned(),
        };
        state.extend(next.iter().map(|next| format!("; next: {next}")));
        if !waiting.is_empty() {
            state += &format!("; waiting for {}", waiting.join(", "));
        }
        let since = api::Timestamp::from_second(*since)
            .ok()
            .filter(|_| *since > 0)
            .map_or("-".to_owned(), |time| time.to_string());
        text += &format!("\n{kind:21}{:14.12}{since:22}{state}", fingerprint.as_deref().unwrap_or("-"));
    }
    text
}
