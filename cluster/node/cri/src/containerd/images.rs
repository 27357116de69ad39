//! Imports the images that no registry may have, and pins them: the sandbox image, and those of archives.

use super::process::Supervisor;
use super::{ContainerdConfig, IMAGE, START_TIMEOUT, StartError, pause};
use crate::client::CriState;
use crate::files;
use linux::processes::{Processes, Program};
use rt::fs::{self, Kind};
use rt::time::{Instant, sleep};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of an import. Archives may have many gigabytes, and disks may be slow.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(1800);
/// Number of failed imports with one containerd process before giving up, and the pause between them. An import can
/// fail because containerd garbage-collects a part of the image at the same time.
const MAX_ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Timeout for the CRI service to list an imported image. It usually takes only a moment.
const LISTED_TIMEOUT: Duration = Duration::from_secs(10);
const LISTED_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval between checks of the sandbox image, without which no pod starts.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// File name extensions of the archives in a directory.
const EXTENSIONS: [&str; 10] =
    [".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst", ".tar.bz2", ".tbz", ".tar.xz", ".txz", ".tar.lz4"];
/// First bytes of compressed files, with their programs. Only some versions of `ctr` decompress by themselves.
const COMPRESSIONS: [(&[u8], &str); 6] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    // pzstd begins with a skippable frame.
    (b"\x50\x2a\x4d\x18", "zstd"),
    (b"BZh", "bzip2"),
    (b"\xfd7zX", "xz"),
    (b"\x04\x22\x4d\x18", "lz4"),
];
/// File with the [`Imported`] archives, and its size limit. If it is lost, they are imported again.
const RECORD: &str = "imported.json";
const RECORD_BYTES: usize = 16 << 20;

/// The inode, size and modification time of a file.
type Stamp = (u64, u64, i64);
/// The stamps of archives and the names of their images, by path.
type Imported = BTreeMap<String, (Stamp, Vec<String>)>;

/// Imports images into a node's containerd.
pub(super) struct Importer {
    pub(super) cri: Arc<CriState>,
    pub(super) containerd: Arc<Supervisor>,
    pub(super) config: ContainerdConfig,
    pub(super) processes: Arc<dyn Processes>,
    pub(super) architecture: String,
}

impl Importer {
    /// Imports the sandbox image if it is missing.
    pub(super) async fn import_sandbox(&self) -> Result<(), StartError> {
        self.cri.known().pinned.insert(IMAGE.to_owned());
        if self.has(IMAGE).await {
            return Ok(());
        }
        let architecture = &self.architecture;
        let image = pause::image(architecture).ok_or_else(|| {
            StartError::Needs(format!(
                "the architecture {architecture:?} is not supported yet: there is no sandbox image for it"
            ))
        })?;
        let path = format!("{}/pause.tar", self.config.dir);
        let failed = |error: io::Error| StartError::Images { path: path.clone(), error: error.to_string() };
        fs::write(&path, image.to_bytes(), 0o644).await.map_err(failed)?;
        self.import(&path).await.map_err(failed)?;
        let began = Instant::now();
        while !self.has(IMAGE).await {
            if began.elapsed() >= LISTED_TIMEOUT {
                return Err(failed(io::Error::other("containerd does not list it")));
            }
            sleep(LISTED_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Imports the sandbox image again whenever it is removed, for example by `crictl rmi --prune`.
    pub(super) async fn keep_sandbox(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.cri.image(IMAGE).await == Ok(None)
                && let Err(error) = self.import_sandbox().await
            {
                tracing::warn!(%error, "the sandbox image is missing");
            }
        }
    }

    /// Imports the archives that have changed, or whose images are missing. Skips bad ones with a warning.
    pub(super) async fn import_archives(&self) -> Result<(), StartError> {
        let record = fs::read(&format!("{}/{RECORD}", self.config.dir), RECORD_BYTES).await.unwrap_or_default();
        let recorded: Imported = serde_json::from_slice(&record).unwrap_or_default();
        let paths = archives(&self.config.image_archives).await?;
        // A dropped archive may have replaced images of the others.
        let (dropped, mut imported): (Imported, _) = recorded.into_iter().partition(|(path, _)| !paths.contains(path));
        let mut replaced: Vec<String> = dropped.into_values().flat_map(|(_, names)| names).collect();
        for path in paths {
            if let Err(error) = self.update(&path, &mut imported, &mut replaced).await {
                tracing::warn!(%error, path, "skipping an image archive; correct that, and restart to import it");
            }
        }
        self.cri.known().pinned.extend(imported.into_values().flat_map(|(_, names)| names));
        Ok(())
    }

    /// Imports an archive unless its images are in place. Of two archives with one name, the later wins.
    async fn update(&self, path: &str, imported: &mut Imported, replaced: &mut Vec<String>) -> io::Result<()> {
        let stamp = stamp(path).await?;
        if let Some((before, names)) = imported.get(path) {
            let mut is_current = *before == stamp;
            for name in names {
                is_current = is_current && !replaced.contains(name) && self.has(name).await;
            }
            if is_current {
                return Ok(());
            }
        }
        let names = self.import(path).await?;
        if names.is_empty() {
            return Err(io::Error::other("none of its images has a name; save them by name and tag, not by ID"));
        }
        tracing::info!(path, ?names, "imported images");
        replaced.extend_from_slice(&names);
        imported.insert(path.to_owned(), (stamp, names));
        files::replace(&self.config.dir, RECORD, &serde_json::to_string(imported)?).await
    }

    async fn has(&self, name: &str) -> bool {
        matches!(self.cri.image(name).await, Ok(Some(_)))
    }

    /// Imports an archive, and returns the names of its images. Failures of a killed containerd do not count.
    async fn import(&self, path: &str) -> io::Result<Vec<String>> {
        let program = self.command(path, &fs::read_at(path, 0, 4).await?);
        let (began, mut failures) = (Instant::now(), 0);
        loop {
            let process = self.containerd.process();
            let error = match self.processes.run(&program, b"", IMPORT_TIMEOUT).await?.success("ctr") {
                Ok(output) => return Ok(unpacked(&String::from_utf8_lossy(&output))),
                Err(error) => error,
            };
            // A killed process closes its connections a moment before it counts as exited.
            sleep(RETRY_DELAY).await;
            failures += u32::from(self.containerd.is_still(process).await || began.elapsed() >= START_TIMEOUT);
            if failures == MAX_ATTEMPTS {
                return Err(error);
            }
        }
    }

    /// Returns the command that imports a file, which begins with `head`.
    fn command(&self, path: &str, head: &[u8]) -> Program {
        let socket = self.config.socket();
        let mut ctr = vec!["ctr", "--address", &socket, "--namespace", "k8s.io", "images", "import"];
        // Without this flag, which 1.6 lacks, containerd 2 prints progress bars instead of names.
        if !self.cri.known().version.trim_start_matches(|it: char| !it.is_ascii_digit()).starts_with("1.") {
            ctr.push("--local");
        }
        let words = match COMPRESSIONS.into_iter().find(|(magic, _)| head.starts_with(magic)) {
            Some((_, tool)) => {
                let pipe = r#"tool=$1 file=$2; shift 2; "$tool" -dc <"$file" | "$@" -"#;
                [vec!["sh", "-c", pipe, "sh", tool, path], ctr].concat()
            }
            None => [ctr, vec![path]].concat(),
        };
        let arguments = words[1..].iter().map(|word| (*word).to_owned()).collect();
        Program { name: words[0].to_owned(), arguments, ..Program::default() }
    }
}

/// Returns the files among the paths, and the archives in those that are directories.
async fn archives(paths: &[String]) -> Result<Vec<String>, StartError> {
    let is_archive = |entry: &fs::Entry| EXTENSIONS.iter().any(|ending| entry.name.ends_with(ending));
    let mut all = Vec::new();
    for path in paths {
        match fs::read_dir(path).await {
            Ok(entries) => all.extend(entries.into_iter().filter(is_archive).map(|it| format!("{path}/{}", it.name))),
            Err(error) if error.kind() == ErrorKind::NotADirectory => all.push(path.clone()),
            Err(error) => return Err(StartError::Io { path: path.clone(), error }),
        }
    }
    Ok(all)
}

/// Returns the stamp of a file, or of the target of a link.
async fn stamp(path: &str) -> io::Result<Stamp> {
    let found = fs::metadata(&fs::resolve(path).await?).await?;
    if found.kind != Kind::File {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok((found.inode, found.length, found.mtime.unix_ns))
}

/// Returns the names in `ctr`'s lines `unpacking NAME (DIGEST)...done`.
fn unpacked(output: &str) -> Vec<String> {
    output.lines().filter_map(|line| line.strip_prefix("unpacking ")?.split(' ').next()).map(str::to_owned).collect()
}
