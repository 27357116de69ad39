//! Health checks: whether the server is alive, and whether it is ready.

use crate::core::Core;
use crate::reply::Reply;
use crate::request::query::Query;

/// The checks that each endpoint runs.
const CHECKS: [(&str, &str); 6] = [
    ("livez", "ping"),
    ("healthz", "ping"),
    ("healthz", "store"),
    ("readyz", "ping"),
    ("readyz", "store"),
    ("readyz", "shutdown"),
];

/// Serves `/healthz`, `/livez` and `/readyz`, as a whole or for a single check.
pub fn answer(core: &Core, endpoint: &str, check: &str, query: &Query) -> Reply {
    let asked: Vec<&str> = match own_name(check) {
        "" => CHECKS.iter().filter(|(of, _)| *of == endpoint).map(|(_, name)| *name).collect(),
        one if CHECKS.iter().any(|(_, name)| *name == one) => vec![one],
        _ => return Reply::text(404, "404 page not found\n".to_owned()),
    };
    let excluded = query.all("exclude");
    let is_verbose = query.has("verbose") || !check.is_empty();
    let mut out = String::new();
    let mut failed = false;
    for check in asked.iter().filter(|check| !excluded.iter().any(|name| own_name(name) == **check)) {
        if let Some(why) = failure(core, check) {
            mark::sometimes!("server is not ready");
            failed = true;
            let why = if is_verbose { &why } else { "reason withheld" };
            out.push_str(&format!("[-]{check} failed: {why}\n"));
        } else {
            out.push_str(&format!("[+]{check} ok\n"));
        }
    }
    match (failed, is_verbose) {
        (true, _) => Reply::text(500, format!("{out}{endpoint} check failed\n")),
        (false, true) if check.is_empty() => Reply::text(200, format!("{out}{endpoint} check passed\n")),
        (false, _) => Reply::text(200, "ok".to_owned()),
    }
}

/// Serves `/metrics/slis` with the current result of each check.
pub fn slis(core: &Core) -> Reply {
    let results = CHECKS.map(|(endpoint, check)| (endpoint, check, failure(core, check).is_none()));
    Reply::document(200, telemetry::CONTENT_TYPE, telemetry::process::health(&results).into_bytes())
}

/// Translates upstream's names for the check of the store.
fn own_name(check: &str) -> &str {
    if matches!(check, "etcd" | "etcd-readiness") { "store" } else { check }
}

fn failure(core: &Core, check: &str) -> Option<String> {
    match check {
        "store" => core.store.unready().or_else(|| core.progress.withdrawn()),
        "shutdown" if *core.closing.borrow() => Some("the server is shutting down".to_owned()),
        _ => None,
    }
}
