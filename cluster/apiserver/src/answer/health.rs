//! Health checks: whether the server is alive, and whether it is ready.

use crate::core::Core;
use crate::reply::Reply;
use crate::request::query::Query;

/// Names of the checks. `/livez` runs only the first, the others run both.
const CHECKS: [&str; 2] = ["ping", "store"];

/// Answers `/healthz`, `/livez` and `/readyz`, as a whole or for a single check.
pub fn answer(core: &Core, endpoint: &str, check: &str, query: &Query) -> Reply {
    let asked: Vec<&str> = match check {
        "" if endpoint == "livez" => vec!["ping"],
        "" => CHECKS.to_vec(),
        one => match CHECKS.into_iter().find(|known| *known == one) {
            Some(known) => vec![known],
            None => return Reply::text(404, "404 page not found\n".to_owned()),
        },
    };
    let excluded = query.all("exclude");
    let is_verbose = query.has("verbose") || !check.is_empty();
    let mut out = String::new();
    let mut failed = false;
    for check in asked.iter().filter(|check| !excluded.iter().any(|name| name == *check)) {
        if let Some(why) = core.store.unready().filter(|_| *check == "store") {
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
