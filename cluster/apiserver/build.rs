//! Extracts the descriptions of built-in types from the sources of `k8s-openapi`, for `kubectl explain`.
//!
//! That crate offers them only through its feature `schemars`, which adds a function for each of its types to the
//! build. Reading the text of those functions costs almost nothing.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

const LOCK_FILE: &str = "../../Cargo.lock";
/// The module of the feature that the workspace enables.
const MODULE: &str = "src/v1_35";

/// String literals by type and field. The field is empty for the type itself.
type Descriptions = BTreeMap<(String, String), String>;

fn main() -> Result<(), Box<dyn Error>> {
    let mut descriptions = Descriptions::new();
    match sources() {
        Some(directory) => collect(&directory, &mut descriptions)?,
        None => println!(
            "cargo::warning=no sources of k8s-openapi in CARGO_HOME or vendor/: kubectl explain will lack descriptions"
        ),
    }
    let rows: Vec<_> = descriptions.iter().map(|(key, literal)| format!("({key:?}, {literal})")).collect();
    fs::write(Path::new(&env::var("OUT_DIR")?).join("descriptions.rs"), format!("&[{}]", rows.join(",\n")))?;
    // The text belongs to the version of Kubernetes, which changes only with MODULE.
    println!("cargo::rerun-if-changed=build.rs");
    Ok(())
}

/// Finds the locked version. `cargo metadata` would download the dependencies of all other crates and platforms.
fn sources() -> Option<PathBuf> {
    let lock = fs::read_to_string(LOCK_FILE).ok()?;
    let (version, _) = lock.split_once("name = \"k8s-openapi\"\nversion = \"")?.1.split_once('"')?;
    let home = env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".cargo")))?;
    let registries = fs::read_dir(home.join("registry/src")).into_iter().flatten().flatten();
    let packages = registries.map(|registry| registry.path().join(format!("k8s-openapi-{version}")));
    packages.chain([PathBuf::from("../../vendor/k8s-openapi")]).map(|it| it.join(MODULE)).find(|it| it.is_dir())
}

fn collect(directory: &Path, descriptions: &mut Descriptions) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if !path.is_dir() {
            extract(&fs::read_to_string(path)?, descriptions);
        } else if !path.file_name().and_then(|name| name.to_str()).is_some_and(is_unstable) {
            collect(&path, descriptions)?;
        }
    }
    Ok(())
}

fn is_unstable(version: &str) -> bool {
    version.contains("alpha") || version.contains("beta")
}

/// Reads a generated `JsonSchema` implementation, in which each description follows the name of its type or field.
fn extract(source: &str, descriptions: &mut Descriptions) {
    let Some((_, schema)) = source.split_once("fn schema_name()") else { return };
    let (name, mut field) = (schema.split('"').nth(1).unwrap_or_default(), "");
    for line in schema.lines().map(str::trim) {
        let Some((key, rest)) = line.split_once('"').and_then(|(_, rest)| rest.split_once('"')) else { continue };
        if line.ends_with('{') {
            field = key;
        } else if let ("description", Some(start), Some(end)) = (key, rest.find('"'), rest.rfind('"')) {
            descriptions.entry((name.to_owned(), field.to_owned())).or_insert_with(|| rest[start..=end].to_owned());
        }
    }
}
