//! Counts the copies of serde's code for `PodSpec` in the program. Each copy adds many seconds to every build.
//!
//! Below optimisation level 2, crates share identical instances. The count then shows only copies for other inputs or
//! outputs, such as those of `serde_json::from_slice`, `from_value` and `json!`.

use std::process::Command;

#[test]
#[ignore = "needs nm"]
fn pod_spec_has_one_codec() {
    needs::programs(&["nm"]);
    let nm = Command::new("nm").args(["--demangle", "--defined-only", env!("CARGO_BIN_EXE_seaworthy")]).output();
    let nm = nm.unwrap();
    assert!(nm.status.success(), "{}", String::from_utf8_lossy(&nm.stderr));
    let symbols = String::from_utf8_lossy(&nm.stdout);
    let symbols = symbols.lines().filter(|line| !line.contains("{closure"));
    for function in ["::Visitor>::visit_map", "::Serialize>::serialize"] {
        // The generic arguments that follow a function's name can name other types.
        let types: Vec<_> = symbols.clone().filter_map(|line| Some(line.split_once(function)?.0)).collect();
        assert!(types.iter().any(|it| it.contains("k8s_openapi::")), "no symbol matches {function}");
        // An optimised build may inline the only copy.
        let copies = types.iter().filter(|it| it.contains("::pod_spec::PodSpec as ")).count();
        assert!(copies <= 1, "PodSpec has {copies} copies of {function}; use api::codec instead of serde_json");
    }
}
