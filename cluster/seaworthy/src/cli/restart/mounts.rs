//! Tells a data directory whose disk is missing from a new one, as far as the machine knows of that disk.

use roles::files;

/// The sign of a missing disk. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum Absent {
    #[error(
        "{link} is a symbolic link to {target}, which does not exist; mount its disk, or create that directory to \
         start without the former data"
    )]
    Link { link: String, target: String },
    #[error(
        "{dir} has no data, and /etc/fstab lists a disk for {point} that is not mounted; mount it, or remove that line \
         to start without the former data"
    )]
    Mount { dir: String, point: String },
}

/// Checks the place of a data directory that is empty or absent. Opening the directory reports any I/O error.
///
/// # Errors
/// Fails if the path leads through a dangling link, or to a file system that is configured and not mounted.
pub async fn check(dir: &str) -> Result<(), Absent> {
    let Ok(dir) = rt::process::absolute(dir) else { return Ok(()) };
    for link in dir.match_indices('/').map(|(at, _)| &dir[..at]).skip(1).chain([&*dir]) {
        if let Ok(target) = rt::fs::read_link(link).await
            && rt::fs::metadata(&format!("{link}/.")).await.is_err_and(|it| it.kind() == std::io::ErrorKind::NotFound)
        {
            return Err(Absent::Link { link: link.to_owned(), target });
        }
    }
    let table = async |path| String::from_utf8(files::peek(path).await.ok()??).ok();
    let (Some(configured), Some(mounted), Ok(resolved)) =
        (table("/etc/fstab").await, table("/proc/self/mounts").await, rt::fs::resolve(&dir).await)
    else {
        return Ok(());
    };
    for point in points(&configured) {
        if let Ok(real) = rt::fs::resolve(&point).await
            && is_hidden(&resolved, &real, &mounted)
        {
            return Err(Absent::Mount { dir, point });
        }
    }
    Ok(())
}

/// Returns whether a mount at `point` would hold `dir`, and neither it nor one below it does.
fn is_hidden(dir: &str, point: &str, mounted: &str) -> bool {
    let is_in = |path: &str, parent: &str| format!("{path}/").starts_with(&format!("{parent}/"));
    is_in(dir, point) && !points(mounted).any(|other| is_in(dir, &other) && is_in(&other, point))
}

/// Returns the mount points of a table in the format of fstab(5).
fn points(table: &str) -> impl Iterator<Item = String> {
    let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(|line| line.split_whitespace().nth(1)).map(|point| point.replace(r"\040", " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_needs_the_mounts_above_it() {
        let fstab = "# /dev/old /var ext4\nUUID=1 / ext4 defaults 0 1\n/dev/b  /my\\040disk xfs nofail\n";
        assert_eq!(Vec::from_iter(points(fstab)), ["/", "/my disk"]);
        let mounted = "/dev/a / ext4 rw 0 0\n/dev/c /srv ext4 rw 0 0\n/dev/d /mnt/d ext4 rw 0 0\n";
        let cases =
            [("/mnt", "/mnt"), ("/mnt/s1", "/mnt"), ("/mnt2", "/mnt"), ("/srv/s1", "/srv"), ("/mnt/d/s1", "/mnt")];
        assert_eq!(cases.map(|(dir, point)| is_hidden(dir, point, mounted)), [true, true, false, false, false]);
        assert!(!is_hidden("/s1", "/", mounted));
    }
}
