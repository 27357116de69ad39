//! Extracts the descriptions of built-in types from the sources of `k8s-openapi`, for `kubectl explain`.
//!
//! That crate offers them only through its feature `schemars`, which adds a function for each of its types to the
//! build. Reading the text of those functions costs almost nothing.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

const WORKSPACE: &str = "../..";
/// Names the directory of `k8s-openapi`, for builds in which cargo cannot be asked.
const OVERRIDE: &str = "SEAWORTHY_K8S_OPENAPI";

/// String literals by type and field. The field is empty for the type itself.
type Descriptions = BTreeMap<(String, String), String>;

fn main() -> Result<(), Box<dyn Error>> {
    let mut descriptions = Descriptions::new();
    let remedy = format!("set {OVERRIDE} to the absolute path of the directory with its Cargo.toml");
    let workspace = fs::read_to_string(format!("{WORKSPACE}/Cargo.toml"))?;
    let dependency = workspace.lines().find(|line| line.starts_with("k8s-openapi =")).ok_or("no k8s-openapi")?;
    let feature = dependency.split('"').find(|word| word.starts_with("v1_")).ok_or("k8s-openapi has no version")?;
    let module = format!("src/{feature}");
    let sources =
        sources(dependency, &module).map_err(|error| format!("cannot find k8s-openapi: {error}; {remedy}"))?;
    let module = sources.join(module);
    collect(&module, &mut descriptions)
        .map_err(|error| format!("cannot read k8s-openapi's {}: {error}; {remedy}", module.display()))?;
    println!("cargo::rerun-if-env-changed={OVERRIDE}");
    let rows: Vec<_> = descriptions.iter().map(|(key, literal)| format!("({key:?}, {literal})")).collect();
    fs::write(Path::new(&env::var("OUT_DIR")?).join("descriptions.rs"), format!("&[{}]", rows.join(",\n")))?;
    // The text belongs to the release of Kubernetes.
    println!("cargo::rerun-if-changed=../api/src/release.rs");
    println!("cargo::rerun-if-changed=build.rs");
    Ok(())
}

/// Asks cargo for the directory of `k8s-openapi`, by way of a package with that one dependency. For the workspace, it
/// would need the dependencies of all other crates and tests too.
fn sources(dependency: &str, module: &str) -> Result<PathBuf, Box<dyn Error>> {
    if let Some(directory) = env::var_os(OVERRIDE) {
        return Ok(directory.into());
    }
    let manifest = Path::new(&env::var("OUT_DIR")?).join("Cargo.toml");
    let package = "package.name = 'query'\nlib.path = 'descriptions.rs'\n[workspace]";
    fs::write(&manifest, format!("{package}\n[dependencies]\n{dependency}\n"))?;
    let lock = manifest.with_extension("lock");
    fs::write(&lock, fs::read(format!("{WORKSPACE}/Cargo.lock"))?)?;

    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args(["metadata", "--offline", "--format-version=1", "--filter-platform", &env::var("TARGET")?]);
    let mut output = cargo.arg("--manifest-path").arg(manifest).output()?;
    if !output.status.success() {
        // `cargo install` without `--locked` has downloaded other versions.
        fs::remove_file(lock)?;
        output = cargo.output()?;
    }
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    let metadata = String::from_utf8(output.stdout)?;
    let manifests = metadata.split("\"manifest_path\":\"").skip(1).filter_map(|rest| rest.split('"').next());
    let found = manifests.filter_map(|path| Path::new(path).parent()).find(|it| it.join(module).is_dir());
    Ok(found.ok_or("cargo does not list it")?.to_owned())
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
