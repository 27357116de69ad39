//! Tests of the program and its roles with hollow nodes. Most run in simulated time, and all on real files.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod access;
mod advisories;
mod alarms;
mod aws;
mod backup;
mod certificates;
mod codecs;
mod components;
mod docs;
mod encryption;
mod external_etcd;
mod fixture;
mod hollow_nodes;
mod host;
mod kept;
mod key_access;
mod lost_files;
mod membership;
mod nodes;
mod oidc;
mod packaging;
mod paths;
mod processes;
mod remedies;
mod restarts;
mod restores;
mod rotation;
mod runbook;
mod schedule;
mod space;
mod store;
mod streams;
mod traefik;
mod uninstall;
mod up;
mod upgrade;
mod why;

use seaworthy::PodRange;
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns loopback addresses for pods that no other test of this process uses.
fn pod_range() -> PodRange {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    // Another process that runs these tests at the same time starts elsewhere.
    let index = std::process::id().wrapping_mul(101).wrapping_add(COUNT.fetch_add(1, Ordering::Relaxed));
    format!("127.{}.0.0/16", index % 200 + 1).parse().expect("it is a CIDR")
}
