//! Jobs and a CronJob.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, POLICIES, Routine, change, create, delete};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use rt::random::Random;
use serde_json::{Value, json};

const JOBS: [&str; 3] = ["import", "export", "report"];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(routine);
}

fn routine(random: &mut Random) -> Routine {
    let cron = json!({
        "schedule": "* * * * *",
        "concurrencyPolicy": one_of(random, &["Allow", "Forbid", "Replace"]),
        "startingDeadlineSeconds": random.chance(400).then_some(10),
        "successfulJobsHistoryLimit": random.below(2),
        // With the long run time, the two sequential pods are still running at the next scheduled time.
        "jobTemplate": {"spec": {"completions": 2, "template": template(one_of(random, &[200, 200, 35_000]), 0)}},
    });
    let resumed = JOBS.iter().map(|name| change("jobs", name, &json!({"suspend": false})));
    let last = resumed.chain(random.chance(400).then(|| delete("cronjobs", "tick", "Background"))).collect();
    Routine { first: vec![create("cronjobs", "tick", &cron)], action, pause_ms: 500..5_000, last }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &JOBS);
    let deletion = |random: &mut Random| delete("jobs", name, one_of(random, &POLICIES));
    match random.below(13) {
        0..=5 => vec![create("jobs", name, &job(random))],
        6..=8 => vec![change("jobs", name, &json!({"suspend": random.chance(400), "parallelism": random.range(1..4)}))],
        9 => vec![deletion(random)],
        10 => vec![ApiWrite::delete_pods(NAMESPACE, "job-name", name)],
        11 => vec![change("cronjobs", "tick", &json!({"suspend": random.chance(400)}))],
        _ => vec![ApiWrite::delete_pods(NAMESPACE, "job-name", name), deletion(random)],
    }
}

fn job(random: &mut Random) -> Value {
    let is_indexed = random.chance(400);
    let mut job = json!({
        "completions": random.range(1..5),
        "parallelism": random.range(1..4),
        "completionMode": if is_indexed { "Indexed" } else { "NonIndexed" },
        "backoffLimit": random.below(3),
        "backoffLimitPerIndex": (is_indexed && random.chance(500)).then_some(1),
        "podReplacementPolicy": one_of(random, &["Failed", "TerminatingOrFailed"]),
        "activeDeadlineSeconds": random.chance(150).then_some(8),
        "ttlSecondsAfterFinished": random.chance(600).then_some(2),
        "template": template(random.range(100..6_000), u8::from(random.chance(400))),
    });
    match random.below(5) {
        0 | 2 if !is_indexed => job["template"]["spec"]["restartPolicy"] = "OnFailure".into(),
        1 => {
            let codes = json!({"operator": "In", "values": [1]});
            let on_code = json!({"action": one_of(random, &["FailJob", "Count"]), "onExitCodes": codes});
            let on_disruption = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
            job["podFailurePolicy"] = json!({"rules": [on_disruption, on_code]});
            job["podReplacementPolicy"] = "Failed".into();
        }
        2 => job["successPolicy"] = json!({"rules": [{"succeededCount": 1}]}),
        // The pods share a work queue, and the first success means that it is empty.
        3 if !is_indexed => job["completions"] = Value::Null,
        3 => (job["backoffLimitPerIndex"], job["maxFailedIndexes"]) = (0.into(), random.below(2).into()),
        _ => {}
    }
    job
}

fn template(run_ms: u64, code: u8) -> Value {
    let env = json!([
        {"name": "HOLLOW_RUN_MS", "value": run_ms.to_string()},
        {"name": "HOLLOW_EXIT_CODE", "value": code.to_string()},
    ]);
    let container = json!({"name": "main", "image": "hollow/job:1", "env": env});
    json!({"spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 2, "containers": [container]}})
}
