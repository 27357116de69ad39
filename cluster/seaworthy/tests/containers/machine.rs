//! Machine requirements of tests with real containers.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Settings that disable evictions, because a machine that runs builds has little memory and disk space left.
pub const FULL_MACHINE: &str = "--node-setting evictionHard.memory.available=0% --node-setting \
                                evictionHard.nodefs.available=0% --node-setting evictionHard.nodefs.inodesFree=0% \
                                --node-setting evictionHard.imagefs.available=0%";

/// Panics unless this machine can run containers and has all these programs.
pub fn needs_containers(programs: &[&str]) {
    needs::root();
    needs::programs(&[&["containerd", "runc", "kubectl"], programs].concat());
}

/// Returns the directory with the examples' image archives, which are built once for all runs.
pub fn archives() -> &'static Path {
    static ARCHIVES: OnceLock<PathBuf> = OnceLock::new();
    ARCHIVES.get_or_init(|| {
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("images");
        if !folder.exists() {
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../workloads/examples/images.sh");
            let unfinished = folder.with_extension("new");
            let made = Command::new(script).arg(&unfinished).output().unwrap();
            assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
            std::fs::rename(&unfinished, &folder).unwrap();
        }
        folder
    })
}

/// Copies a kubeconfig as servers write it, for a user who works in `namespace`.
pub fn copy_kubeconfig(from: &Path, to: &Path, namespace: &str) {
    let text = std::fs::read_to_string(from).unwrap();
    let named = text.replacen("    user:", &format!("    namespace: {namespace}\n    user:"), 1);
    assert_ne!(named, text, "the kubeconfig has another form");
    std::fs::write(to, named).unwrap();
}
