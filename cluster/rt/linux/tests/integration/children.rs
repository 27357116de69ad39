//! Tests of what real children inherit.

use linux::processes::{Processes, Program, Real};
use std::process::Command;
use std::time::Duration;

const TOKEN: &str = "SEAWORTHY_TOKEN";
const SECRET: &str = "secret-of-the-parent";

/// Starts itself again with a token, a key of a cloud, a proxy, and a file on descriptor 7.
#[test]
fn a_child_inherits_no_credential() {
    if std::env::var(TOKEN).ok().as_deref() != Some(SECRET) {
        let mut parent = Command::new("sh");
        parent.args(["-c", r#"exec "$@" 7</dev/null"#, "sh"]).arg(std::env::current_exe().unwrap());
        parent.args(["children::a_child_inherits_no_credential", "--exact"]);
        parent.envs([(TOKEN, SECRET), ("AWS_SECRET_ACCESS_KEY", SECRET), ("HTTPS_PROXY", "http://proxy")]);
        let printed = String::from_utf8(parent.output().unwrap().stdout).unwrap();
        assert!(printed.contains(" 1 passed"), "{printed}");
    } else {
        assert!(std::fs::exists("/proc/self/fd/7").unwrap());
        let child = Program {
            name: "sh".to_owned(),
            arguments: vec!["-c".to_owned(), "env && test ! -e /proc/self/fd/7".to_owned()],
            environment: [("OWN".to_owned(), "1".to_owned())].into(),
            ..Program::default()
        };
        let output = rt::task::block_on(Real::default().run(&child, b"", Duration::from_secs(60))).unwrap();
        let variables = String::from_utf8(output.success("sh").unwrap()).unwrap();
        assert!(!variables.contains(SECRET), "{variables}");
        for kept in ["PATH=", "HTTPS_PROXY=http://proxy", "OWN=1"] {
            assert!(variables.lines().any(|line| line.starts_with(kept)), "{kept}: {variables}");
        }
    }
}
