//! Builds the archive of a release: `cargo run -p xtask -- dist`.
//!
//! ```text
//! cargo build ─▶ static program ─▶ its manual pages and completions ─▶ tar
//! ```
//!
//! The same commit gives the same bytes with the same tools, wherever it is built: paths in it are relative, and every
//! file has the commit's date.

use crate::cargo;
use anyhow::{Context, bail};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Directory of the files that are packed with the program.
const PACKAGING: &str = "cluster/seaworthy/packaging";

/// Shells, with the path where each looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/seaworthy"),
    ("zsh", "share/zsh/site-functions/_seaworthy"),
    ("fish", "share/fish/vendor_completions.d/seaworthy.fish"),
];

/// Builds and packs the programs, and returns the path of the archive. With `quickly`, the program is built faster but
/// runs slower than a release, and the testbed is left out.
///
/// # Errors
/// Fails if the program cannot be built, depends on libraries, or cannot be packed.
pub fn make(root: &Path, quickly: bool) -> anyhow::Result<PathBuf> {
    let arch = std::env::consts::ARCH;
    let program = if quickly {
        build_quickly(root)?
    } else {
        build(root, "seaworthy", "release", &target(arch)?, "-Ctarget-feature=+crt-static")?
    };
    if needs_libraries(&fs::read(&program)?)? {
        bail!("{} is not statically linked", program.display());
    }
    let testbed = (!quickly).then(|| build_testbed(root, arch)).transpose()?;
    archive(root, &program, testbed.as_deref(), &root.join("target/dist"), quickly)
}

/// Packs the programs into an archive in the directory `dist`, and returns the archive's path.
///
/// # Errors
/// Fails if the program does not run, or cannot be packed.
pub fn archive(
    root: &Path,
    program: &Path,
    testbed: Option<&Path>,
    dist: &Path,
    quickly: bool,
) -> anyhow::Result<PathBuf> {
    let name = name();
    let tree = dist.join(&name);
    match fs::remove_dir_all(&tree) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        Ok(()) | Err(_) => fill(root, &tree, program)?,
    }
    if let Some(testbed) = testbed {
        copy(testbed, &tree.join("bin/seatrial"))?;
    }
    let archive = dist.join(format!("{name}.tar.gz"));
    pack(root, &tree, &archive, if quickly { 1 } else { 9 })?;
    println!("{}: {:.1} MB", archive.display(), megabytes(&archive)?);
    println!("{}: {:.1} MB", tree.join("bin/seaworthy").display(), megabytes(program)?);
    Ok(archive)
}

/// Returns the name of the archive without its suffix, which is also that of its top-level directory.
pub fn name() -> String {
    format!("seaworthy-{}-{}", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH)
}

/// Returns the target to build for: musl's if the toolchain and a C compiler have it, otherwise glibc's, linked
/// statically.
fn target(arch: &str) -> anyhow::Result<String> {
    let musl = format!("{arch}-unknown-linux-musl");
    let output = |program: &str, argument: &[&str]| Command::new(program).args(argument).output();
    let installed = output("rustup", &["target", "list", "--installed"])
        .is_ok_and(|output| String::from_utf8_lossy(&output.stdout).lines().any(|line| line == musl));
    let compiles = output("musl-gcc", &["--version"]).is_ok_and(|output| output.status.success());
    if installed && compiles {
        return Ok(musl);
    }
    let glibc = output("getconf", &["GNU_LIBC_VERSION"]).context("cannot run getconf")?;
    let glibc = String::from_utf8_lossy(&glibc.stdout);
    if !resolves_without_modules(&glibc) {
        bail!(
            "a static program needs glibc 2.34 or later to resolve names by itself, and this machine has {:?}; \
             build on a newer system, or install musl-gcc and run `rustup target add {musl}`",
            glibc.trim()
        );
    }
    Ok(format!("{arch}-unknown-linux-gnu"))
}

/// Returns whether a version such as `glibc 2.36` can resolve names through `/etc/hosts` and DNS without loading
/// modules.
fn resolves_without_modules(glibc: &str) -> bool {
    let numbers = glibc.trim().trim_start_matches("glibc ").split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.ge([2, 34])
}

/// Builds the testbed. It cannot be static: its simulator replaces functions of glibc, and finds the originals with
/// `dlsym`.
fn build_testbed(root: &Path, arch: &str) -> anyhow::Result<PathBuf> {
    build(root, "seatrial", "trial", &format!("{arch}-unknown-linux-gnu"), "--cfg=madsim")
}

fn build(root: &Path, package: &str, profile: &str, target: &str, flag: &str) -> anyhow::Result<PathBuf> {
    println!("building {package} for {target}");
    let mut flags = vec![flag.to_owned(), format!("--remap-path-prefix={}=.", root.display())];
    if let Some(home) =
        std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".cargo")))
    {
        flags.push(format!("--remap-path-prefix={}=cargo", home.display()));
    }
    let mut command = cargo(root);
    command.args(["build", "--profile", profile, "--locked", "--package", package, "--target", target]);
    // Set only for the target, so that build scripts and procedural macros are built as usual. Symbol names are kept
    // for backtraces; line numbers would be three quarters of the archive.
    command.args(["--config", &format!("target.{target}.rustflags={flags:?}")]);
    command.args(["--config", "profile.release.strip=\"debuginfo\""]);
    run(&mut command)?;
    Ok(root.join("target").join(target).join(profile).join(package))
}

/// Builds the program with the profile `dev`. Only its own crate is compiled with the flag for static linking.
///
/// # Errors
/// Fails if the program cannot be built.
pub fn build_quickly(root: &Path) -> anyhow::Result<PathBuf> {
    // Avoids cargo's usual output path, where tests may be using a dynamically linked program.
    let program = root.join("target/dist/seaworthy-quick");
    fs::create_dir_all(root.join("target/dist"))?;
    let mut command = cargo(root);
    command.args(["rustc", "--locked", "--package", "seaworthy", "--bin", "seaworthy", "--"]);
    command.args(["-C", "target-feature=+crt-static", "--emit"]).arg(format!("link={}", program.display()));
    run(&mut command)?;
    Ok(program)
}

/// Copies the files to their installation paths below a prefix.
fn fill(root: &Path, tree: &Path, program: &Path) -> anyhow::Result<()> {
    let man = tree.join("share/man/man1");
    fs::create_dir_all(&man)?;
    copy(program, &tree.join("bin/seaworthy"))?;
    run(Command::new(program).arg("man").arg(&man))?;
    for (shell, place) in COMPLETIONS {
        let output = Command::new(program).args(["completion", shell]).output()?;
        write(&tree.join(place), &output.stdout)?;
    }
    for entry in fs::read_dir(root.join(PACKAGING)).with_context(|| format!("cannot read {PACKAGING}"))? {
        let path = entry?.path();
        let folder = match path.extension().and_then(|extension| extension.to_str()) {
            Some("service") => "lib/systemd/system",
            Some("conf") => "lib/sysctl.d",
            Some(_) => "share/doc/seaworthy/examples",
            None => "lib/seaworthy",
        };
        copy(&path, &tree.join(folder).join(path.file_name().unwrap_or_default()))?;
    }
    for name in ["LICENSE", "README.md"] {
        copy(&root.join(name), &tree.join("share/doc/seaworthy").join(name))?;
    }
    Ok(())
}

/// Copies a file, creating the destination directory if needed.
///
/// # Errors
/// Fails if the file cannot be copied.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    fs::copy(from, to).with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))?;
    Ok(())
}

fn write(to: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    fs::write(to, bytes).with_context(|| format!("cannot write {}", to.display()))
}

fn pack(root: &Path, tree: &Path, archive: &Path, gzip_level: u8) -> anyhow::Result<()> {
    let mut command = Command::new("tar");
    command.arg("--directory").arg(tree.parent().unwrap_or(tree));
    command.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=go+rX,go-w"]);
    command.arg(format!("--mtime=@{}", date(root)));
    // Without `-n`, gzip would store the time of packing.
    command.args(["--use-compress-program", &format!("gzip -n{gzip_level}"), "--create", "--file"]).arg(archive);
    command.arg(tree.file_name().unwrap_or_default());
    run(&mut command)
}

/// Returns the date of the archive's files, in seconds since 1970: `SOURCE_DATE_EPOCH`, or else the commit's date.
fn date(root: &Path) -> u64 {
    let of_commit = || {
        let shown = Command::new("git").args(["show", "--no-patch", "--format=%ct", "HEAD"]).current_dir(root).output();
        Some(String::from_utf8_lossy(&shown.ok()?.stdout).trim().to_owned())
    };
    let text = std::env::var("SOURCE_DATE_EPOCH").ok().or_else(of_commit);
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Runs a command and waits for it to exit.
///
/// # Errors
/// Fails if the command cannot be run or does not succeed.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("cannot run {command:?}"))?;
    if !status.success() {
        bail!("{command:?} failed ({status})");
    }
    Ok(())
}

fn megabytes(file: &Path) -> anyhow::Result<f64> {
    let bytes = u32::try_from(fs::metadata(file)?.len() / 1_024)?;
    Ok(f64::from(bytes) / 1_024.0)
}

/// Returns whether a 64-bit ELF program has an interpreter, which loads libraries.
fn needs_libraries(program: &[u8]) -> anyhow::Result<bool> {
    /// Type of the program header that names the interpreter.
    const INTERPRETER: u32 = 3;
    let number = |at: usize, bytes: usize| -> anyhow::Result<u64> {
        let part = program.get(at..at + bytes).context("the binary is truncated")?;
        Ok(part.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    };
    if !program.starts_with(b"\x7fELF\x02\x01") {
        bail!("the binary is not a 64-bit little-endian ELF file");
    }
    let (first, size, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    for place in 0..count {
        let at = usize::try_from(first + place * size)?;
        if number(at, 4)? == u64::from(INTERPRETER) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs tar and gzip"]
    fn an_archive_has_both_programs() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let directory = tempfile::tempdir().unwrap();
        let dist = directory.path().join("dist");
        let packed = archive(&root, Path::new("/bin/true"), Some(Path::new("/bin/false")), &dist, true).unwrap();
        run(Command::new("tar").args(["--strip-components=1", "-xf"]).arg(packed).current_dir(&dist)).unwrap();
        let succeeds = |name| Command::new(dist.join("bin").join(name)).status().unwrap().success();
        assert_eq!(["seaworthy", "seatrial"].map(succeeds), [true, false]);
    }

    #[test]
    fn an_old_glibc_is_refused() {
        let versions = ["glibc 2.34\n", "glibc 2.41\n", "glibc 2.31\n", "glibc 2.4\n", ""];
        assert_eq!(versions.map(resolves_without_modules), [true, true, false, false, false]);
    }

    #[test]
    fn dynamic_and_static_programs_are_distinguished() {
        let mut program = vec![0_u8; 64 + 2 * 56];
        program[..6].copy_from_slice(b"\x7fELF\x02\x01");
        (program[32], program[54], program[56]) = (64, 56, 2);
        assert!(!needs_libraries(&program).expect("it is a program"));
        program[64 + 56] = 3;
        assert!(needs_libraries(&program).expect("it is a program"));
        assert!(needs_libraries(&program[..100]).is_err());
        assert!(needs_libraries(b"#!/bin/sh").is_err());
    }
}
