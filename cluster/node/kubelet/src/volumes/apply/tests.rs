//! Tests of volumes on a real file system: everywhere with simulated mounts, and as root with real ones.

use super::*;
use crate::volumes::host_path;
use crate::volumes::payload::Payload;
use api::core::v1::HostPathVolumeSource;
use bytes::Bytes;
use linux::Linux;
use rt::task::block_on;
use simulator::kernel::{Config, Kernel};

const MEMORY: Medium = Medium::Memory { size_bytes: 1 << 20 };

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_769_853_600 + seconds).unwrap()
}

fn payload(files: &[(&str, &'static str)]) -> Payload {
    let mut payload = Payload::new(None);
    files.iter().for_each(|(path, text)| payload.put(path, Bytes::from(*text), 0o640, 0).unwrap());
    payload
}

async fn text(path: &str) -> String {
    fs::read(path, 100).await.map_or_else(|error| error.kind().to_string(), |it| String::from_utf8(it).unwrap())
}

async fn inode(path: &str) -> u64 {
    fs::metadata(path).await.unwrap().inode
}

fn ownership(top: &str) -> Ownership {
    Ownership::new(&format!("{top}/owner"), "test", &[top])
}

/// Sets up, changes and removes the volumes of a pod in the empty directory `top`.
async fn script(mounts: &dyn Mounts, top: &str) {
    let (layout, own) = (Layout { pod: format!("{top}/pods/u") }, &ownership(top));
    let folder = |name: &str| format!("{}/kind/{name}", layout.volumes());
    let (map, secret, scratch) = (folder("map"), folder("secret"), folder("scratch"));
    let files = |medium, files: &[(&str, &'static str)]| Plan::Files { medium, payload: payload(files) };
    let set =
        async |plan: &Plan, folder: &str, seconds| set_up(mounts, plan, Some(folder), at(seconds), own).await.unwrap();

    // Files are updated, and left alone when nothing changes.
    set(&files(Medium::Disk, &[("a", "1"), ("b/c", "2")]), &map, 0).await;
    let before = inode(&format!("{map}/..data/a")).await;
    set(&files(Medium::Disk, &[("a", "1"), ("b/c", "2")]), &map, 1).await;
    assert_eq!((text(&format!("{map}/b/c")).await.as_str(), inode(&format!("{map}/..data/a")).await), ("2", before));
    set(&files(Medium::Disk, &[("a", "3")]), &map, 2).await;
    assert_eq!(text(&format!("{map}/a")).await, "3");
    let names: Vec<String> = fs::read_dir(&map).await.unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["..2026_01_31_10_00_02.000000000", "..data", "a"]);
    assert_eq!(fs::metadata(&format!("{map}/..data/a")).await.unwrap().mode, 0o640);

    // A volume in memory is mounted only once.
    for seconds in 3..5 {
        set(&files(MEMORY, &[("key", "secret")]), &secret, seconds).await;
        let known_to_kernel = PathBuf::from(fs::resolve(&secret).await.unwrap());
        assert_eq!(mounted(mounts, &layout.pod).await.unwrap(), [known_to_kernel]);
    }

    // Files and modes that containers changed stay.
    let empty = Plan::EmptyDir { medium: Medium::Disk, group: None };
    set(&empty, &scratch, 5).await;
    assert_eq!(fs::metadata(&scratch).await.unwrap().mode, 0o777);
    fs::write(&format!("{scratch}/data"), "kept", 0o600).await.unwrap();
    Folder::open(&scratch).await.unwrap().chmod("", 0o700).await.unwrap();
    set(&empty, &scratch, 6).await;
    assert_eq!(fs::metadata(&scratch).await.unwrap().mode, 0o700);

    // A part of a volume is mounted for a first container, and for the next one.
    let target = layout.sub_path("map", "web", 0);
    for _ in 0..2 {
        bind(mounts, &map, "a", &target).await.unwrap();
        assert_eq!(mounted(mounts, &target).await.unwrap().len(), 1);
        assert_eq!(fs::metadata(&target).await.unwrap().kind, Kind::File);
    }
    let target = layout.sub_path("scratch", "web", 1);
    bind(mounts, &scratch, "new/folder", &target).await.unwrap();
    assert_eq!(fs::metadata(&format!("{scratch}/new")).await.unwrap().mode, 0o700);

    // Files outside of the pod's directory survive its removal.
    let (outside, host) = (format!("{top}/outside"), format!("{top}/host/new"));
    fs::create_dir(&outside, 0o700).await.unwrap();
    fs::write(&format!("{outside}/data"), "mine", 0o600).await.unwrap();
    fs::symlink(&outside, &format!("{scratch}/link")).await.unwrap();
    let source = |path: &str, kind: &str| HostPathVolumeSource { path: path.to_owned(), type_: Some(kind.to_owned()) };
    let host_path = |path: &str, kind: &str| Plan::HostPath(host_path::plan(source(path, kind)).unwrap());
    set_up(mounts, &host_path(&host, "DirectoryOrCreate"), None, at(7), own).await.unwrap();
    set_up(mounts, &host_path(&format!("{scratch}/link"), "Directory"), None, at(7), own).await.unwrap();
    let error = set_up(mounts, &host_path(&host, "File"), None, at(7), own).await.unwrap_err();
    assert_eq!(error, format!("hostPath type check failed: {host} is not a file"));
    remove(mounts, &layout, own).await.unwrap();
    assert_eq!(mounted(mounts, &layout.pod).await.unwrap(), Vec::<PathBuf>::new());
    assert_eq!(fs::read_dir(&layout.pod).await.unwrap(), []);
    assert_eq!((text(&format!("{outside}/data")).await.as_str(), exists(&host).await.unwrap()), ("mine", true));
    remove(mounts, &layout, own).await.unwrap();
}

/// Runs a test in a directory of its own.
async fn in_temp_dir(test: impl AsyncFnOnce(&str)) {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().to_str().unwrap();
    fs::write(&format!("{folder}/owner"), "test", 0o600).await.unwrap();
    test(folder).await;
}

#[test]
fn volumes_are_set_up_changed_and_removed() {
    let mounts = Kernel::new(Config::default()).agent().mounts;
    block_on(in_temp_dir(async |top| script(&*mounts, top).await));
}

#[test]
fn links_in_place_of_projected_files_lead_nowhere() {
    let mounts = Kernel::new(Config::default()).agent().mounts;
    block_on(in_temp_dir(async |top| {
        let (volume, outside) = (format!("{top}/volume"), format!("{top}/outside"));
        let plan = Plan::Files { medium: Medium::Disk, payload: payload(&[("a", "same")]) };
        set_up(&*mounts, &plan, Some(&volume), at(0), &ownership(top)).await.unwrap();
        // If the link were followed, the volume would reveal whether a guess of the file's content is right.
        fs::write(&outside, "same", 0o600).await.unwrap();
        fs::remove_file(&format!("{volume}/..data/a")).await.unwrap();
        fs::symlink(&outside, &format!("{volume}/..data/a")).await.unwrap();
        set_up(&*mounts, &plan, Some(&volume), at(1), &ownership(top)).await.unwrap();
        assert_eq!(fs::metadata(&format!("{volume}/..data/a")).await.unwrap().kind, Kind::File);
        assert_eq!(text(&outside).await, "same");
    }));
}

#[test]
#[ignore = "needs root"]
fn secrets_reach_no_disk() {
    needs::root();
    block_on(in_temp_dir(async |top| {
        let mounts = Linux::real().mounts;
        // The kernel lists the mounts under another name.
        fs::create_dir(&format!("{top}/disk"), 0o700).await.unwrap();
        fs::symlink("disk", &format!("{top}/pods")).await.unwrap();
        script(&*mounts, top).await;

        let folder = format!("{top}/secret");
        let mut payload = Payload::new(Some(2000));
        payload.put("key", Bytes::from("secret"), 0o400, 1000).unwrap();
        let plan = Plan::Files { medium: MEMORY, payload };
        set_up(&*mounts, &plan, Some(&folder), at(0), &ownership(top)).await.unwrap();
        let (root, file) = (fs::metadata(&folder).await.unwrap(), fs::metadata(&format!("{folder}/..data/key")).await);
        let file = file.unwrap();
        assert_eq!((root.mode, root.gid), (0o3777, 2000));
        assert_eq!((file.mode, file.uid, file.gid), (0o440, 1000, 2000));
        // Without the mount, the directory is empty, as after a reboot. Then its content is restored.
        mounts.unmount(folder.as_ref(), false).await.unwrap();
        assert_eq!(fs::read_dir(&folder).await.unwrap(), []);
        set_up(&*mounts, &plan, Some(&folder), at(1), &ownership(top)).await.unwrap();
        assert_eq!(text(&format!("{folder}/key")).await, "secret");
        assert!(remove_dir(&folder, &ownership(top)).await.is_err(), "something is mounted there");
        mounts.unmount(folder.as_ref(), false).await.unwrap();
    }));
}
