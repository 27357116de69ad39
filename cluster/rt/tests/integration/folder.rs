//! Tests directory handles against a container that swaps its files, nests them deeply, and gives them arbitrary names.

use rt::folder::{Folder, Sharing};
use rt::fs::Kind;
use rt::ownership::Ownership;
use rt::random::Random;
use rt::task::block_on;
use rustix::fs::{CWD, Mode, OFlags, RenameFlags};
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// Upper bound on the disk usage of any file or directory of a volume in these tests.
const FILE_BYTES: u64 = 8 << 10;
/// Size of the marker file, far above `FILE_BYTES`.
const MARKER_BYTES: usize = 8 << 20;
/// Maximum concurrent changes during one round of calls. Without a limit, they outpace the walks on a busy machine.
const DISTURBANCES: u32 = 400;

/// A temporary directory with the subdirectories `volume` and `outside`.
struct TestDir(PathBuf);

impl TestDir {
    fn new() -> TestDir {
        let path = format!("{}/folder-{:016x}", env!("CARGO_TARGET_TMPDIR"), rt::random::stream("test").next_u64());
        let place = TestDir(path.into());
        for name in ["volume", "outside/d"] {
            fs::create_dir_all(place.0.join(name)).unwrap();
        }
        fs::write(place.0.join("owner"), "test").unwrap();
        place
    }

    fn ownership(&self) -> Ownership {
        let path = self.0.to_str().unwrap();
        Ownership::new(&format!("{path}/owner"), "test", &[path])
    }

    async fn open(&self, name: &str) -> Folder {
        Folder::open(self.0.join(name).to_str().unwrap()).await.unwrap()
    }

    /// Returns the metadata of the files in `outside`. Any change to a file updates its `ctime`.
    fn markers(&self) -> Vec<(u32, u32, u64, i64, i64)> {
        let found = ["", "f", "d", "d/f"].map(|name| fs::metadata(self.0.join("outside").join(name)).unwrap());
        found.iter().map(|it| (it.mode(), it.gid(), it.len(), it.ctime(), it.ctime_nsec())).collect()
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        // The standard library needs a descriptor for each level of a deep tree.
        block_on(async { self.open("").await.remove_tree("volume", &self.ownership()).await }).unwrap();
        fs::remove_dir_all(&self.0).unwrap();
    }
}

/// Kubernetes' bits for an fsGroup. Only root may choose a foreign group.
fn sharing() -> Sharing {
    let gid = if rustix::process::geteuid().is_root() { 4242 } else { rustix::process::getegid().as_raw() };
    Sharing { gid, dir_bits: 0o2770, file_bits: 0o660 }
}

/// Creates `depth` nested directories with a file in each, and returns the last.
fn nest(top: &Path, depth: usize) -> OwnedFd {
    let mut dir = rustix::fs::open(top, OFlags::PATH, Mode::empty()).unwrap();
    for level in 0..depth {
        // The names vary, so that the file is sometimes listed before the directory and sometimes after it.
        let (file, below) = (format!("f{level}"), format!("d{level}"));
        rustix::fs::openat(&dir, file, OFlags::CREATE | OFlags::WRONLY, Mode::RUSR).unwrap();
        rustix::fs::mkdirat(&dir, &below, Mode::RWXU).unwrap();
        dir = rustix::fs::openat(&dir, below, OFlags::PATH, Mode::empty()).unwrap();
    }
    dir
}

/// Makes one random change, as a container might. Uses handles, so that it does not follow its own links.
fn disturb(volume: &OwnedFd, outside: &Path, random: &mut Random) -> Option<()> {
    let mut pick = |names: &[&'static str]| names[random.below(names.len() as u64) as usize];
    let mut dir = || {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW;
        rustix::fs::openat(volume, pick(&[".", ".", "a", "d"]), flags, Mode::empty()).ok()
    };
    let (one, other) = (dir()?, dir()?);
    let (name, second) = (pick(&["a", "d", "f", "l"]), pick(&["a", "d", "f", "l"]));
    let new = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY;
    match pick(&["swap", "swap", "swap", "rename", "delete", "link", "dir", "file"]) {
        "swap" => rustix::fs::renameat_with(one, name, other, second, RenameFlags::EXCHANGE),
        "rename" => rustix::fs::renameat(one, name, other, second),
        "delete" => rustix::fs::unlinkat(one, name, rustix::fs::AtFlags::empty()),
        "link" => {
            let top = if pick(&["absolute", "relative"]) == "absolute" { outside } else { Path::new("../outside") };
            rustix::fs::symlinkat(top.join(pick(&["", "", "f", "d"])), one, name)
        }
        "dir" => rustix::fs::mkdirat(one, name, Mode::RWXU),
        _ => rustix::fs::openat(one, name, new, Mode::RUSR | Mode::WUSR).map(drop),
    }
    .ok()
}

/// Makes every kind of call once. Walks must succeed; the other calls may find their file gone.
async fn call_everything(volume: &Folder, ownership: &Ownership, outside: &[u64], random: &mut Random) {
    let paths = ["a", "d", "f", "l", "a/f", "d/f", "a/d", "l/f", "l/d", "a/d/f", "a/new"];
    let mut path = || paths[random.below(paths.len() as u64) as usize];
    volume.share(sharing()).await.unwrap();
    let usage = volume.usage("").await.unwrap();
    assert!(usage.bytes <= usage.inodes * FILE_BYTES, "the marker was measured: {usage:?}");
    if let Ok(held) = volume.hold(path(), Some(0o777)).await {
        assert!(!outside.contains(&fs::metadata(&held.path).unwrap().ino()), "a marker is held");
    }
    if let Ok((bytes, _)) = volume.read_at(path(), 0, 1).await {
        assert_ne!(bytes, b"M", "the marker was read");
    }
    if let Ok(found) = volume.metadata(path()).await {
        assert!(!outside.contains(&found.inode), "a marker was described");
    }
    assert!(volume.entries(path()).await.unwrap_or_default().iter().all(|entry| entry.name != "marker"));
    drop(volume.write(path(), "w", 0o666).await);
    drop(volume.append(path(), "a").await);
    drop(volume.create_dir(path(), 0o777).await);
    drop(volume.symlink("a", path()).await);
    drop(volume.chmod(path(), 0o777).await);
    drop(volume.chown(path(), rustix::process::geteuid().as_raw(), sharing().gid).await);
    drop(volume.rename(path(), path()).await);
    drop(volume.remove_file(path()).await);
    // Also keeps the tree small, since the swaps keep nesting it deeper.
    for name in [path(), "a", "d", "f", "l"] {
        drop(volume.remove_tree(name, ownership).await);
    }
}

/// Stops the other thread, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn concurrent_file_swaps_cannot_escape_the_directory() {
    for seed in 1..=4 {
        println!("seed {seed}");
        let place = TestDir::new();
        let outside = place.0.join("outside");
        fs::write(outside.join("f"), vec![b'M'; MARKER_BYTES]).unwrap();
        for name in ["d/f", "marker", "d/marker"] {
            fs::write(outside.join(name), "M").unwrap();
        }
        let inodes = ["", "f", "d", "d/f"].map(|name| fs::metadata(outside.join(name)).unwrap().ino());
        let (before, stop, left) = (place.markers(), AtomicBool::new(false), AtomicU32::new(0));
        std::thread::scope(|scope| {
            let process = scope.spawn(|| {
                let volume = rustix::fs::open(place.0.join("volume"), OFlags::PATH, Mode::empty()).unwrap();
                let (mut random, mut done) = (Random::from_seed(seed), 0);
                while !stop.load(Ordering::Relaxed) {
                    match left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)) {
                        Ok(_) => done += disturb(&volume, &outside, &mut random).iter().count(),
                        Err(_) => std::thread::yield_now(),
                    }
                }
                done
            });
            let stop = Stop(&stop);
            block_on(async {
                let (volume, mut random) = (place.open("volume").await, Random::from_seed(!seed));
                for _ in 0..300 {
                    left.store(DISTURBANCES, Ordering::Relaxed);
                    call_everything(&volume, &place.ownership(), &inodes, &mut random).await;
                }
                left.store(DISTURBANCES, Ordering::Relaxed);
                place.open("").await.remove_tree("volume", &place.ownership()).await.unwrap();
            });
            drop(stop);
            assert!(process.join().unwrap() > 100, "the process hardly ran");
        });
        assert_eq!(place.markers(), before);
    }
}

#[test]
fn walk_stays_inside_when_an_ancestor_is_moved() {
    let place = TestDir::new();
    let volume = place.0.join("volume");
    fs::write(place.0.join("outside/f"), vec![b'M'; MARKER_BYTES]).unwrap();
    nest(&volume, 120);
    let deep: PathBuf = (0..80).map(|level| format!("d{level}")).collect();
    let (deep, high, stop) = (volume.join(deep), volume.join("high"), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                fs::rename(&deep, &high).unwrap();
                fs::rename(&high, &deep).unwrap();
            }
        });
        let _stop = Stop(&stop);
        block_on(async {
            let volume = place.open("volume").await;
            for _ in 0..300 {
                let usage = volume.usage("").await.unwrap();
                assert!(usage.bytes <= usage.inodes * FILE_BYTES, "the marker was measured: {usage:?}");
            }
        });
    });
}

#[test]
fn a_tree_deeper_than_any_path_is_measured_shared_and_removed() {
    const DEPTH: usize = 2100;
    let place = TestDir::new();
    // A container may take the names under which an earlier release moved deep directories aside.
    let top = place.0.join("volume/.removed-1");
    fs::create_dir(&top).unwrap();
    let deepest = nest(&top, DEPTH);
    block_on(async {
        let volume = place.open("volume").await;
        assert_eq!(volume.usage("").await.unwrap().inodes, 2 + 2 * DEPTH as u64);
        volume.share(sharing()).await.unwrap();
        assert_eq!(rustix::fs::fstat(&deepest).unwrap().st_mode & 0o7777, 0o2770);
        drop(deepest);
        place.open("").await.remove_tree("volume", &place.ownership()).await.unwrap();
    });
    assert!(!place.0.join("volume").exists());
}

#[test]
fn share_covers_files_of_any_name_and_kind() {
    let place = TestDir::new();
    let dir = place.0.join("volume").join(OsStr::from_bytes(b"caf\xe9"));
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("program"), "").unwrap();
    rustix::fs::mkfifoat(CWD, dir.join("pipe"), Mode::RUSR).unwrap();
    symlink("../../outside", dir.join("link")).unwrap();
    for (path, mode) in [(dir.clone(), 0o700), (dir.join("program"), 0o4500), (place.0.join("outside"), 0o700)] {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
    block_on(async {
        let volume = place.open("volume").await;
        volume.share(sharing()).await.unwrap();
        let listed = volume.entries("").await.unwrap();
        assert_eq!((listed[0].name.as_bytes(), listed[0].kind), (&b"caf\xe9"[..], Kind::Dir));
        let read = volume.read_at(Path::new(&listed[0].name).join("pipe"), 0, 1).await;
        assert_eq!(read.unwrap_err().kind(), ErrorKind::InvalidInput);
    });
    let found = ["", "program", "pipe", "link"].map(|name| fs::symlink_metadata(dir.join(name)).unwrap());
    assert!(found.iter().all(|it| it.gid() == sharing().gid));
    assert_eq!(found.map(|it| it.mode() & 0o7777), [0o2770, 0o4760, 0o660, 0o777]);
    assert_eq!(fs::metadata(place.0.join("outside")).unwrap().mode() & 0o7777, 0o700);
}

#[test]
fn hard_links_count_once_as_with_du() {
    let place = TestDir::new();
    let volume = place.0.join("volume");
    fs::write(volume.join("f"), vec![1; 1 << 20]).unwrap();
    for name in ["g", "h", "i"] {
        fs::hard_link(volume.join("f"), volume.join(name)).unwrap();
    }
    let blocks = ["", "f"].map(|name| fs::metadata(volume.join(name)).unwrap().blocks());
    let usage = block_on(async { place.open("volume").await.usage("").await.unwrap() });
    assert_eq!(usage.bytes, (blocks[0] + blocks[1]) * 512);
}

#[test]
fn a_tree_is_removed_only_while_the_mark_names_its_owner() {
    let place = TestDir::new();
    let path = |name: &str| format!("{}/{name}", place.0.to_str().unwrap());
    block_on(async {
        let refused = [
            ("outside", Ownership::new(&path("owner"), "other", &[&path("")])),
            ("outside", Ownership::new(&path("owner"), "tes", &[&path("")])),
            ("outside", Ownership::new(&path("missing"), "test", &[&path("")])),
            ("outside", Ownership::new(&path("owner"), "test", &[&path("volume"), &path("out")])),
            ("volume/../outside", Ownership::new(&path("owner"), "test", &[&path("volume")])),
        ];
        for (folder, ownership) in refused {
            let error = place.open(folder).await.remove_tree("d", &ownership).await.unwrap_err();
            assert!(error.kind() == ErrorKind::PermissionDenied && place.0.join("outside/d").exists(), "{error}");
        }
        for _ in 0..2 {
            place.open("outside").await.remove_tree("d", &place.ownership()).await.unwrap();
            assert!(!place.0.join("outside/d").exists());
        }
    });
}

#[test]
fn a_path_resolves_as_in_the_standard_library() {
    let place = TestDir::new();
    symlink("outside/d", place.0.join("relative")).unwrap();
    symlink(place.0.join("relative"), place.0.join("absolute")).unwrap();
    symlink("loop", place.0.join("loop")).unwrap();
    let resolve = |name: &str| block_on(rt::fs::resolve(place.0.join(name).to_str().unwrap())).map(PathBuf::from);
    for name in ["volume/", "relative", "absolute/..", "./absolute//../../volume"] {
        assert_eq!(resolve(name).unwrap(), place.0.join(name).canonicalize().unwrap());
    }
    assert_eq!(resolve("absolute/new/er").unwrap(), resolve("outside").unwrap().join("d/new/er"));
    assert!(resolve("loop").is_err());
}
