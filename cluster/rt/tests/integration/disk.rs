//! The real disk: the guarantees that it shares with the simulated one, as far as they can be tested without cutting
//! the power.

use rt::disk::{Dir, File};
use std::io::{self, ErrorKind};

/// Calls `work` with a new directory.
fn with<T, Fut>(work: impl FnOnce(Dir) -> Fut) -> T
where
    Fut: Future<Output = io::Result<T>>,
{
    let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = format!("{}/a/b", top.path().display());
    rt::task::block_on(async { work(Dir::open(&path).await?).await }).unwrap()
}

fn kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

#[test]
fn reads_return_what_was_written() {
    with(|dir| async move {
        let file = dir.create("f").await?;
        file.write_at(3, "abc").await?;
        file.write_at(4, "X").await?;
        file.set_len(7).await?;
        assert_eq!(file.read_at(0, 100).await?, b"\0\0\0aXc\0");
        assert_eq!(file.read_at(5, 1).await?, b"c");
        assert_eq!(file.read_at(7, 1).await?, b"");
        file.sync_data().await?;
        dir.sync().await?;
        assert_eq!(dir.open_file("f").await?.len().await?, 7);
        Ok(())
    });
}

#[test]
fn allocate_fills_with_zeros_and_keeps_existing_data() {
    with(|dir| async move {
        let file = dir.create("f").await?;
        file.write_at(0, "abc").await?;
        let len = (600 << 10) + 5;
        file.allocate(len).await?;
        let content = file.read_at(0, 1 << 20).await?;
        assert_eq!((content.len() as u64, &content[..3]), (len, &b"abc"[..]));
        assert!(content[3..].iter().all(|&byte| byte == 0));
        file.allocate(1).await?;
        assert_eq!(file.len().await?, len);
        Ok(())
    });
}

#[test]
fn replace_succeeds_despite_a_leftover_temporary_file() {
    with(|dir| async move {
        dir.replace("f", "f.tmp", "the first text").await?;
        dir.create("f.tmp").await?.write_at(0, "half of a long").await?;
        dir.replace("f", "f.tmp", "new").await?;
        assert_eq!(dir.open_file("f").await?.read_at(0, 100).await?, b"new");
        assert_eq!(dir.list().await?, ["f"]);
        Ok(())
    });
}

#[test]
fn a_replacement_whose_caller_was_dropped_does_not_disturb_the_next() {
    with(|dir| async move {
        for _ in 0..50 {
            tokio::select! {
                biased;
                done = dir.replace("f", "f.tmp", "old") => done?,
                () = std::future::ready(()) => {}
            }
            dir.replace("f", "f.tmp", "new").await?;
            assert_eq!(dir.open_file("f").await?.read_at(0, 100).await?, b"new");
        }
        Ok(())
    });
}

#[test]
fn names_must_be_single_components_and_unique() {
    with(|dir| async move {
        dir.create("f").await?;
        dir.sub("d").await?;
        dir.sub("d").await?;
        assert!(dir.exists("f").await? && dir.exists("d").await? && !dir.exists("g").await?);
        assert_eq!(kind(dir.create("f").await), Some(ErrorKind::AlreadyExists));
        assert_eq!(kind(dir.open_file("g").await), Some(ErrorKind::NotFound));
        assert_eq!(kind(dir.remove("g").await), Some(ErrorKind::NotFound));
        assert_eq!(kind(dir.sub("f").await), Some(ErrorKind::AlreadyExists));
        assert_eq!(kind(dir.create("../f").await), Some(ErrorKind::InvalidInput));
        assert_eq!(dir.list().await?, ["d", "f"]);
        dir.rename("f", "g").await?;
        dir.remove("g").await?;
        assert_eq!(dir.list().await?, ["d"]);
        Ok(())
    });
}

#[test]
fn removed_file_stays_usable_through_open_handles() {
    with(|dir| async move {
        let file: File = dir.create("f").await?;
        file.write_at(0, "abc").await?;
        dir.remove("f").await?;
        assert_eq!(file.clone().read_at(0, 9).await?, b"abc");
        Ok(())
    });
}

#[test]
fn a_lock_has_one_holder() {
    with(|dir| async move {
        let first = dir.lock("LOCK").await?;
        assert_eq!(kind(dir.lock("LOCK").await), Some(ErrorKind::WouldBlock));
        drop(first);
        drop(dir.lock("LOCK").await?);
        assert_eq!(dir.list().await?, ["LOCK"]);
        Ok(())
    });
}
