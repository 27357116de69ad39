//! Directory handles. One script must give the same results on the real and the simulated backend.

use crate::common::{config, kind, remove_tree, with_two};
use rt::folder::{Folder, Sharing};
use rt::fs::{self, Kind};
use rt::ownership::Ownership;
use std::ffi::OsStr;
use std::io::ErrorKind::{
    CrossesDevices, InvalidInput, IsADirectory, NotADirectory, NotFound, ResourceBusy, Unsupported,
};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const ELOOP: i32 = 40;

/// Calls every method in the new directory `base`, and removes it.
async fn script(base: String) {
    fs::create_dir_all(&format!("{base}/volume"), 0o700).await.unwrap();
    fs::write(&format!("{base}/marker"), "marker", 0o600).await.unwrap();
    let volume = Folder::open(&format!("{base}/volume")).await.unwrap();
    assert_eq!(kind(Folder::open(&format!("{base}/marker")).await), Some(NotADirectory));

    // The handle follows its directory through a rename, and names may be arbitrary bytes.
    fs::rename(&format!("{base}/volume"), &format!("{base}/moved")).await.unwrap();
    let odd = Path::new(OsStr::from_bytes(b"caf\xe9 \xc3\xa9"));
    volume.create_dir(odd, 0o700).await.unwrap();
    volume.write(odd.join("f"), "one", 0o400).await.unwrap();
    volume.chmod(odd.join("f"), 0o600).await.unwrap();
    volume.append(odd.join("f"), " two").await.unwrap();
    let (bytes, found) = volume.read_at(odd.join("f"), 4, 9).await.unwrap();
    assert_eq!((bytes.as_slice(), found.length, found.mode), (&b"two"[..], 7, 0o600));
    assert_eq!(volume.entries("").await.unwrap(), [fs::Entry { name: odd.into(), kind: Kind::Dir }]);
    assert_eq!(fs::read_dir(&format!("{base}/moved")).await.unwrap(), []);
    assert_eq!(kind(volume.append("no", "x").await), Some(NotFound));
    assert_eq!(kind(volume.read_at(odd, 0, 1).await), Some(IsADirectory));
    volume.rename(odd, "d").await.unwrap();

    // Links are not followed, and no path escapes to the parent directory.
    for (target, link) in [("..", "up"), (base.as_str(), "far"), ("../marker", "m"), ("d", "in"), ("../d", "d/back")] {
        volume.symlink(target, link).await.unwrap();
    }
    assert_eq!(volume.read_link("in").await.unwrap(), Path::new("d"));
    let refused =
        [("up/marker", NotADirectory), ("in/f", NotADirectory), ("../marker", InvalidInput), ("/", InvalidInput)];
    for (path, error) in refused {
        assert_eq!(kind(volume.read_at(path, 0, 9).await), Some(error), "{path}");
        assert_eq!(kind(volume.write(path, "", 0o600).await), Some(error), "{path}");
        assert_eq!(kind(volume.rename("d/f", path).await), Some(error), "{path}");
        assert_eq!(kind(volume.remove_file(path).await), Some(error), "{path}");
    }
    assert_eq!(volume.read_at("m", 0, 9).await.unwrap_err().raw_os_error(), Some(ELOOP));
    assert_eq!(volume.write("m", "", 0o600).await.unwrap_err().raw_os_error(), Some(ELOOP));
    assert_eq!(kind(volume.chmod("m", 0o777).await), Some(Unsupported));
    assert_eq!(kind(volume.entries("up").await), Some(NotADirectory));
    let ownership = Ownership::new(&format!("{base}/marker"), "marker", &[&base]);
    assert_eq!(kind(volume.remove_tree("up", &ownership).await), Some(NotADirectory));
    assert_eq!(kind(volume.remove_tree("", &ownership).await), Some(ResourceBusy));

    // `hold` follows only links that stay inside the directory.
    for path in ["up", "far", "m", "up/new", "..", "/"] {
        assert_eq!(kind(volume.hold(path, Some(0o750)).await), Some(CrossesDevices), "{path}");
    }
    assert_eq!(kind(volume.hold("in/x/y", None).await), Some(NotFound));
    assert_eq!(volume.hold("in/back/f", None).await.unwrap().kind, Kind::File);
    let held = volume.hold("in/x/y", Some(0o2750)).await.unwrap();
    volume.rename("d/x", "x").await.unwrap();
    fs::write(&format!("{}/new", held.path), "", 0o600).await.unwrap();
    assert_eq!(volume.metadata("x").await.unwrap().mode, 0o2750);
    assert_eq!(volume.metadata("x/y/new").await.unwrap().kind, Kind::File);

    assert_eq!(volume.usage("").await.unwrap().inodes, 11);
    let own = volume.metadata("").await.unwrap();
    let gid = if own.uid == 0 { 4242 } else { own.gid };
    volume.share(Sharing { gid, dir_bits: 0o2770, file_bits: 0o660 }).await.unwrap();
    for (path, mode) in [("", 0o2770), ("d", 0o2770), ("d/f", 0o660), ("m", 0o777)] {
        let found = volume.metadata(path).await.unwrap();
        assert_eq!((found.gid, found.mode), (gid, mode), "{path}");
    }
    if own.uid == 0 {
        volume.chown("m", 1000, 2000).await.unwrap();
        assert_eq!(volume.metadata("m").await.map(|it| (it.uid, it.gid)).unwrap(), (1000, 2000));
    }

    Folder::open(&base).await.unwrap().remove_tree("moved", &ownership).await.unwrap();
    assert_eq!(kind(volume.metadata("d").await), Some(NotFound));
    let marker = fs::metadata(&format!("{base}/marker")).await.unwrap();
    assert_eq!((marker.length, marker.mode, marker.gid), (6, 0o600, own.gid));
    remove_tree(&base).await.unwrap();
}

#[test]
fn real_directory_handles_return_the_expected_results() {
    let name = rt::random::stream("test").next_u64();
    rt::task::block_on(script(format!("{}/folders-{name:016x}", env!("CARGO_TARGET_TMPDIR"))));
}

#[test]
fn simulated_directory_handles_match_real_ones() {
    with_two(config(), |scene| async move { scene.on(scene.a, script("/var/x".to_owned())).await }).unwrap();
}
