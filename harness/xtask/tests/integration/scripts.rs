//! Tests of the scripts that build images and disks for other tests.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "needs bash"]
fn the_parent_of_the_output_directory_need_not_exist() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("scripts-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    // Stops each script before it downloads or mounts anything.
    let apt = folder.join("apt-get");
    fs::write(&apt, "#!/bin/sh\necho reached apt-get >&2\nexit 1\n").unwrap();
    fs::set_permissions(&apt, Permissions::from_mode(0o755)).unwrap();
    let errors = ["harness/tools/guest/disk.sh", "workloads/examples/images.sh"].map(|script| {
        let mut command = Command::new(crate::root().join(script));
        command.arg(folder.join(script)).env_clear().env("PATH", format!("{}:/usr/bin:/bin", folder.display()));
        String::from_utf8(command.output().unwrap().stderr).unwrap()
    });
    fs::remove_dir_all(&folder).unwrap();
    assert_eq!(errors, ["reached apt-get\n"; 2]);
}
