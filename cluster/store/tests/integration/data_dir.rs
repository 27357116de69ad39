//! Tests of a member's directory on a real disk: its owner, and its lock.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use rt::disk::Dir;
use std::io;
use store::data_dir::{DataDir, DataDirError};
use store::wal::Identity;

type Files = Vec<(String, String)>;

const IDENTITY: Identity = Identity { cluster: 0xabc, member: 2 };
const VERSION_TEXT: &str = "format 1\ncluster 0000000000000abc\nmember 2\nname s2x\n";

/// Runs `test` with a path at which nothing exists, and removes it afterwards.
fn with_path<T>(test: impl FnOnce(&str) -> T) -> T {
    let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    test(&format!("{}/data", top.path().display()))
}

async fn fill(path: &str, files: &[(&str, &str)]) -> io::Result<()> {
    let dir = Dir::open(path).await?;
    for (name, content) in files {
        dir.create(name).await?.write_at(0, content.as_bytes().to_vec()).await?;
    }
    Ok(())
}

async fn content(path: &str) -> io::Result<Files> {
    let dir = Dir::open(path).await?;
    let mut files = Vec::new();
    for name in dir.list().await? {
        let bytes = dir.open_file(&name).await?.read_at(0, 1 << 20).await?;
        files.push((name, String::from_utf8(bytes).unwrap()));
    }
    Ok(files)
}

/// Opens a directory with these files. Returns the result and the directory's content afterwards.
fn open(files: &[(&str, &str)]) -> (Result<Option<Identity>, String>, Files) {
    with_path(|path| {
        rt::task::block_on(async {
            fill(path, files).await.unwrap();
            let opened = DataDir::open(path).await;
            let result = opened
                .map(|(_, owner)| owner.map(|owner| owner.identity))
                .map_err(|error| error.to_string().replace(path, "D"));
            (result, content(path).await.unwrap())
        })
    })
}

fn owned(files: &[(&str, &str)]) -> Files {
    files.iter().map(|(name, content)| (name.to_string(), content.to_string())).collect()
}

#[test]
fn a_directory_has_the_owner_that_its_version_names() {
    for left in [&[][..], &[("LOCK", ""), ("VERSION.tmp", "form")], &[("JOINING", "7"), ("wal-next.tmp", "")]] {
        assert_eq!(open(left).0, Ok(None));
    }
    let (owner, files) = open(&[("JOINING", "7"), ("VERSION", VERSION_TEXT), ("other", "")]);
    assert_eq!(owner, Ok(Some(IDENTITY)));
    assert_eq!(files, owned(&[("LOCK", ""), ("VERSION", VERSION_TEXT), ("other", "")]));
}

#[test]
fn refused_directory_is_left_unchanged() {
    let cases: [(&[(&str, &str)], &str); 4] = [
        (&[("VERSION", "format 3\nwhatever\n")], "D has format 3, but this version only supports 1 and 2"),
        (&[("diary.txt", "dear")], "D contains \"diary.txt\" and is not a member's directory"),
        (&[("VERSION", "")], "D/VERSION is damaged: it has no line that begins with \"format\""),
        (
            &[("VERSION", "format 1\ncluster x\nmember 3\n")],
            "D/VERSION is damaged: the value of \"cluster\" is not a number",
        ),
    ];
    for (files, says) in cases {
        let (result, left) = open(files);
        assert_eq!(result.unwrap_err().split(". ").next(), Some(says));
        assert_eq!(left, owned(files));
    }
}

#[test]
fn a_directory_in_use_is_refused_until_it_is_closed() {
    with_path(|path| {
        rt::task::block_on(async {
            let first = DataDir::open(path).await.unwrap();
            let second = DataDir::open(path).await;
            assert!(matches!(second, Err(DataDirError::InUse { .. })), "{second:?}");
            drop(first);
            DataDir::open(path).await.unwrap();
        });
    });
}
