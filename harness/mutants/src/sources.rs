//! The source files of this program, and one hash over all of them.
//!
//! The build script embeds the hash. A mutation run computes it again from the copy that it has built, and refuses a
//! program that was built from anything else. Cargo decides by modification times whether to rebuild, so only the
//! content is reliable.
//!
//! **Invariant:** the hash depends on the names and bytes of the files alone, not on their place or order on disk
//! (`hash_sees_names_and_contents_and_nothing_else`).

use std::io;
use std::path::Path;

/// The directories with crates.
const DIRECTORIES: [&str; 5] = ["cluster", "faults", "harness", "reports", "workloads"];

/// The files of the workspace itself that determine how it is built.
const ROOT_FILES: [&str; 3] = [".cargo/config.toml", "Cargo.lock", "Cargo.toml"];

/// Directories below [`DIRECTORIES`] from which no trial is built: tests beside the sources, the project's own check,
/// planted bugs, and scenarios, which are read when they are tried.
const NO_SOURCES: [&str; 8] =
    ["target", "tests", "benches", "examples", "xtask", "patches", "scenarios", "proptest-regressions"];

/// Lists every source file below `root`, as a path from there with `/` between its parts, in order.
///
/// # Errors
/// Fails if a directory cannot be read.
pub fn list(root: &Path) -> io::Result<Vec<String>> {
    let mut files: Vec<String> =
        ROOT_FILES.iter().filter(|name| root.join(name).is_file()).map(|name| String::from(*name)).collect();
    for directory in DIRECTORIES.iter().filter(|directory| root.join(directory).is_dir()) {
        walk(root, directory, &mut files)?;
    }
    files.sort();
    Ok(files)
}

fn walk(root: &Path, directory: &str, files: &mut Vec<String>) -> io::Result<()> {
    for entry in std::fs::read_dir(root.join(directory))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Editors create such files beside the one that is open.
        if name.starts_with('.') || name.ends_with('~') {
            continue;
        }
        let path = format!("{directory}/{name}");
        if !entry.file_type()?.is_dir() {
            files.push(path);
        } else if !NO_SOURCES.contains(&name.as_str()) {
            walk(root, &path, files)?;
        }
    }
    Ok(())
}

/// Returns the hash of these files below `root`, in hexadecimal.
///
/// # Errors
/// Fails if a file cannot be read.
pub fn hash(root: &Path, files: &[String]) -> io::Result<String> {
    let mut hash = Fnv::new();
    for name in files {
        let content = std::fs::read(root.join(name))?;
        hash.part(name.as_bytes());
        hash.part(&content);
    }
    Ok(format!("{:032x}", hash.0))
}

/// FNV-1a with 128 bits. It adds no dependency to the build script, and protects against mistakes, not attacks.
struct Fnv(u128);

impl Fnv {
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

    fn new() -> Self {
        Self(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d)
    }

    /// Adds the length and the bytes, so that two different lists of parts never give the same input.
    fn part(&mut self, bytes: &[u8]) {
        let length = (bytes.len() as u64).to_le_bytes();
        for byte in length.iter().chain(bytes) {
            self.0 = (self.0 ^ u128::from(*byte)).wrapping_mul(Self::PRIME);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn hash_sees_names_and_contents_and_nothing_else() {
        let hash_of = |files: &[(&str, &str)]| {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path();
            for (name, content) in files {
                fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
                fs::write(root.join(name), content).unwrap();
            }
            hash(root, &list(root).unwrap()).unwrap()
        };
        let (a, b, lock) = (("cluster/a.rs", "1"), ("cluster/b.rs", "2"), ("Cargo.lock", "3"));
        let original = hash_of(&[a, b, lock]);
        assert_eq!(hash_of(&[lock, b, a]), original);
        for ignored in ["README.md", "cluster/tests/a.rs", "cluster/.a.rs.swp", "cluster/a.rs~"] {
            assert_eq!(hash_of(&[a, b, lock, (ignored, "4")]), original, "{ignored}");
        }
        for changed in [("cluster/b.rs", "4"), ("cluster/c.rs", "2"), ("cluster/b.r", "s2")] {
            assert_ne!(hash_of(&[a, changed, lock]), original, "{changed:?}");
        }
        assert_ne!(hash_of(&[a, b]), original);
    }
}
