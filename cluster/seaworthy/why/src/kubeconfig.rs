//! Merges kubeconfigs and selects a context, as kubectl does.

use crate::Error;
use crate::view::{items, text};
use client::ClientConfig;
use serde_json::{Value, json};
use std::path::Path;

/// Maximum size of a file, the same as in `client::kubeconfig`.
const MAX_BYTES: usize = 4 << 20;

/// The fields of entries that name files, relative to their kubeconfig.
const FILES: [&str; 3] = ["/cluster/certificate-authority", "/user/client-certificate", "/user/client-key"];

/// Returns the settings and the namespace of a context, by default the current one. The first file that has an entry
/// decides. Files that cannot be read are skipped if another one can.
///
/// # Errors
/// No file can be read, or the context is missing or unusable.
pub fn load(
    paths: &[&str],
    context: Option<&str>,
    read: &dyn Fn(&str) -> Result<String, String>,
) -> Result<(ClientConfig, String), Error> {
    let unusable = |path: &str, why: String| Error::Usage(format!("{path} is not a usable kubeconfig: {why}"));
    let mut files = Vec::new();
    let mut failure = String::new();
    for path in paths {
        match read(path).map(|text| api::yaml::parse(text.as_bytes(), MAX_BYTES)) {
            Ok(parsed) => files.push((*path, parsed.map_err(|error| unusable(path, error.to_string()))?.0)),
            Err(error) => failure = format!(" ({error})"),
        }
    }
    if files.is_empty() {
        return Err(Error::Usage(format!("found no kubeconfig{failure}; set --kubeconfig or KUBECONFIG")));
    }
    let merged = |list: &str| -> Vec<Value> {
        files.iter().flat_map(|(path, file)| items(&file[list]).map(|entry| with_full_paths(entry, path))).collect()
    };
    let contexts = merged("contexts");
    let mut currents = files.iter().map(|(_, file)| text(&file["current-context"]));
    let name = context.or_else(|| currents.find(|name| !name.is_empty())).unwrap_or_default();
    let chosen = contexts.iter().find(|it| it["name"] == name);
    if chosen.is_none() && !contexts.is_empty() {
        let names: Vec<&str> = contexts.iter().map(|it| text(&it["name"])).collect();
        let lacking = if name.is_empty() { "current context".to_owned() } else { format!("context {name:?}") };
        return Err(Error::Usage(format!("there is no {lacking}; set --context to one of: {}", names.join(", "))));
    }
    let namespace = chosen.map(|it| text(&it["context"]["namespace"])).filter(|it| !it.is_empty());
    let all = json!({
        "current-context": name, "contexts": contexts, "clusters": merged("clusters"), "users": merged("users"),
    });
    let config = client::kubeconfig::parse(all.to_string().as_bytes(), read);
    Ok((config.map_err(|why| unusable(&paths.join(":"), why))?, namespace.unwrap_or("default").to_owned()))
}

fn with_full_paths(entry: &Value, kubeconfig: &str) -> Value {
    let mut entry = entry.clone();
    for field in FILES {
        if let Some(Value::String(file)) = entry.pointer_mut(field) {
            *file = Path::new(kubeconfig).with_file_name(&*file).to_string_lossy().into_owned();
        }
    }
    entry
}
