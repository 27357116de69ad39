//! Tests of snapshot files on a real disk: loading returns what was saved, or an error.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use bytes::Bytes;
use raft::SnapshotMeta;
use rt::disk::Dir;
use store::snapshot_file::{SnapshotDir, SnapshotError};

/// Runs `test` in an empty directory.
fn with_dir<Fut: Future<Output = ()>>(test: impl FnOnce(Dir) -> Fut) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    rt::task::block_on(async { test(Dir::open(dir.path().to_str().unwrap()).await.unwrap()).await });
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta { index, term: 7, voters: vec![1, 2, 3] }
}

fn data(len: usize) -> Bytes {
    (0..len).map(|i| (i % 251) as u8).collect()
}

/// Returns the same data in chunks of different sizes.
fn chunks(len: usize) -> Vec<Bytes> {
    let mut rest = data(len);
    (0..).map_while(|i| (!rest.is_empty()).then(|| rest.split_to((i * 10_007 % 70_000).min(rest.len())))).collect()
}

async fn load(snapshots: &SnapshotDir) -> Result<Option<(SnapshotMeta, Vec<Bytes>)>, SnapshotError> {
    let mut chunks = Vec::new();
    let meta = snapshots.load_newest(&mut |chunk| chunks.push(Bytes::copy_from_slice(chunk))).await?;
    Ok(meta.map(|meta| (meta, chunks)))
}

#[test]
fn snapshot_of_any_size_round_trips() {
    with_dir(|dir| async move {
        let snapshots = SnapshotDir::open(dir).await.unwrap();
        assert_eq!(load(&snapshots).await.unwrap(), None);
        let block = 64 << 10;
        for (i, len) in [0, 1, block - 1, block, block + 1, 16 * block, 40 * block + 5].into_iter().enumerate() {
            let meta = meta(i as u64 + 1);
            snapshots.save(&meta, len, chunks(len)).await.unwrap();
            let (loaded, chunks) = load(&snapshots).await.unwrap().unwrap();
            assert_eq!((loaded, chunks.concat()), (meta, data(len).to_vec()));
        }
    });
}

#[test]
fn only_the_newest_snapshot_is_kept() {
    with_dir(|dir| async move {
        let snapshots = SnapshotDir::open(dir.clone()).await.unwrap();
        for index in [3, 5, 4] {
            snapshots.save(&meta(index), 10, chunks(10)).await.unwrap();
        }
        assert_eq!(dir.list().await.unwrap(), ["snap-0000000000000005.db"]);
        dir.create("snap-next-1.tmp").await.unwrap();
        let snapshots = SnapshotDir::open(dir.clone()).await.unwrap();
        assert_eq!(dir.list().await.unwrap(), ["snap-0000000000000005.db"]);
        assert_eq!(load(&snapshots).await.unwrap().unwrap().0.index, 5);
    });
}

#[test]
fn the_snapshots_of_another_member_are_left_alone() {
    with_dir(|dir| async move {
        dir.replace("VERSION", "tmp", "member 1").await.unwrap();
        let snapshots = SnapshotDir::open(dir.clone()).await.unwrap();
        snapshots.save(&meta(3), 10, chunks(10)).await.unwrap();
        dir.replace("VERSION", "tmp", "member 2").await.unwrap();
        snapshots.save(&meta(5), 10, chunks(10)).await.unwrap_err();
        assert_eq!(dir.list().await.unwrap(), ["VERSION", "snap-0000000000000003.db"]);
    });
}

#[test]
fn every_bit_flip_and_truncation_is_detected() {
    with_dir(|dir| async move {
        let snapshots = SnapshotDir::open(dir.clone()).await.unwrap();
        snapshots.save(&meta(1), 20, chunks(20)).await.unwrap();
        let file = dir.open_file("snap-0000000000000001.db").await.unwrap();
        let good = file.read_at(0, 1 << 20).await.unwrap();
        for (at, byte) in good.iter().enumerate() {
            for bit in [0, 7] {
                file.write_at(at as u64, vec![byte ^ 1 << bit]).await.unwrap();
                let error = load(&snapshots).await.unwrap_err();
                let is_version = (8..12).contains(&at);
                assert_eq!(matches!(error, SnapshotError::Version { .. }), is_version, "{at}: {error}");
                assert_eq!(matches!(error, SnapshotError::Corrupt { .. }), !is_version, "{at}: {error}");
            }
            file.write_at(at as u64, vec![*byte]).await.unwrap();
        }
        for len in (0..good.len() as u64).rev() {
            file.set_len(len).await.unwrap();
            assert!(load(&snapshots).await.is_err(), "cut to {len}");
        }
        file.write_at(0, good).await.unwrap();
        dir.rename("snap-0000000000000001.db", "snap-0000000000000002.db").await.unwrap();
        let error = load(&snapshots).await.unwrap_err().to_string();
        assert!(error.contains("snap-0000000000000002.db: its name does not match the snapshot's index"), "{error}");
    });
}
