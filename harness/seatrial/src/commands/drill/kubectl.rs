//! Reads a live cluster through the user's kubectl, so that every way of logging in works.

use super::Arguments;
use serde::Deserialize;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

/// Limit on one listing. The largest is that of all pods, of which this holds about 15,000.
const MAX_LISTING_BYTES: u64 = 256 << 20;

#[derive(Deserialize)]
struct List {
    items: Vec<Value>,
}

/// Runs `kubectl get`, and returns the listed objects or the reason for the failure.
pub fn get(arguments: &Arguments, what: &[&str]) -> Result<Vec<Value>, String> {
    let mut command = Command::new("kubectl");
    command.arg("get").args(what).args(["--output=json", "--request-timeout=60s"]);
    if let Some(path) = &arguments.kubeconfig {
        command.arg("--kubeconfig").arg(path);
    }
    command.args(arguments.context.iter().map(|name| format!("--context={name}")));
    command.args(arguments.namespace.iter().map(|name| format!("--namespace={name}")));
    let started = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut kubectl = started.map_err(|error| format!("cannot run kubectl: {error}; install it, or add it to PATH"))?;
    let (output, errors) = kubectl.stdout.take().zip(kubectl.stderr.take()).expect("both are pipes");
    let refusal = std::thread::spawn(|| relay(errors));
    let mut listing = Vec::new();
    let read = output.take(MAX_LISTING_BYTES).read_to_end(&mut listing);
    let status = read.and(kubectl.wait()).map_err(|error| format!("cannot read kubectl's output: {error}"))?;
    if listing.len() as u64 == MAX_LISTING_BYTES {
        let limit = MAX_LISTING_BYTES >> 20;
        return Err(format!("a listing exceeds {limit} MiB; pass a part of `kubectl get -o yaml` to -f instead"));
    }
    if !status.success() {
        return Err(refusal.join().ok().flatten().unwrap_or_else(|| format!("kubectl failed with {status}")));
    }
    let list: List = serde_json::from_slice(&listing).map_err(|error| format!("kubectl printed no list: {error}"))?;
    Ok(list.items)
}

/// Returns the server's first refusal. Shows all other messages at once, since they may ask the user to log in.
fn relay(errors: impl Read) -> Option<String> {
    let mut refusal = None;
    for line in BufReader::new(errors).lines().map_while(Result::ok) {
        if line.starts_with("Error from server") {
            refusal.get_or_insert(line);
        } else {
            eprintln!("{}", reports::printable(&line));
        }
    }
    refusal
}
