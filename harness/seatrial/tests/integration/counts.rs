//! The work that a simulated cluster does, in counts that do not depend on the machine.

use crate::commands::Folder;
use serde_json::Value;
use std::fs;

/// Three servers and six nodes that start, and then serve only the probes. The probes create and delete pods.
const PROBED: &str = r#"
topology = { servers = 3, nodes = 6 }
steps = [{ at = "5s", fault = "kill", target = "n1", for = "1s" }]
"#;

/// The counts per simulated second, and per write. Raise one only if the work is needed.
const BUDGETS: [(&str, [f64; 2]); 9] = [
    ("steps", [3_230.0, 192.0]),
    ("messages", [501.0, 29.7]),
    ("sent bytes", [230_000.0, 13_700.0]),
    ("parses", [203.0, 12.1]),
    ("parsed bytes", [192_000.0, 11_400.0]),
    ("encodings", [97.1, 5.4]),
    ("encoded bytes", [85_200.0, 5_060.0]),
    ("allocations", [42_300.0, 2_510.0]),
    ("allocated bytes", [8_490_000.0, 504_000.0]),
];

/// Factor by which a count may differ from its budget, since any change of timing shifts it a little. A count that
/// falls further needs a lower budget, or the gain could be lost unnoticed.
const TOLERANCE: f64 = 1.15;

#[test]
fn the_work_of_a_cluster_stays_near_its_budget() {
    let folder = Folder::new("counts");
    fs::write(folder.0.join("probed.toml"), PROBED).unwrap();
    let ended = folder.run(&["bench", "--scenario", "probed.toml", "--seeds", "1", "--seconds", "40", "--json"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let result = &serde_json::from_str::<Value>(&ended.out).unwrap()[0];
    let mut wrong = Vec::new();
    for (name, budgets) in BUDGETS {
        for (per, budget) in ["work_per_simulated_s", "work_per_write"].into_iter().zip(budgets) {
            let count = result[per][name].as_f64().unwrap();
            if !(budget / TOLERANCE..=budget * TOLERANCE).contains(&count) {
                wrong.push(format!("{per}: {count:.1} {name}, with a budget of {budget}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
