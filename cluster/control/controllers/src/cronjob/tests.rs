use super::*;
use crate::fake::{Fake, workload};
use serde_json::{Value, json};

/// Creates a CronJob at the epoch, so that the names of its Jobs count minutes.
fn created(fields: &Value) -> Fake {
    let job = workload("v1", &json!({"selector": null, "template": {"spec": {"restartPolicy": "Never"}}}));
    let mut spec = json!({"schedule": "* * * * *", "jobTemplate": job});
    api::patch::merge(&mut spec, fields.clone());
    let mut fake = Fake { now: Timestamp::UNIX_EPOCH, ..Fake::new() };
    fake.create::<CronJob>("c", json!({"spec": spec}));
    fake
}

fn jobs_after(fake: &mut Fake, seconds: u64) -> String {
    fake.wait(seconds);
    fake.run::<CronJob>(&mut CronJobs::default(), "c");
    fake.names::<Job>().join(" ")
}

fn complete(fake: &mut Fake, job: &str) {
    fake.patch::<Job>(job, &json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}));
}

#[test]
fn the_concurrency_policy_applies_while_a_job_runs() {
    for (policy, expected) in [("Allow", "c-1 c-2"), ("Forbid", "c-1"), ("Replace", "c-2")] {
        let mut fake = created(&json!({"concurrencyPolicy": policy}));
        assert_eq!([59, 1, 60].map(|seconds| jobs_after(&mut fake, seconds)), ["", "c-1", expected]);
    }
}

#[test]
fn only_the_latest_missed_tick_starts_and_only_within_the_deadline() {
    assert_eq!(jobs_after(&mut created(&json!({})), 60_000_030), "c-1000000");
    let mut fake = created(&json!({"startingDeadlineSeconds": 10}));
    assert_eq!(jobs_after(&mut fake, 191), "");
    let plan = fake.plan::<CronJob>(&mut CronJobs::default(), "c");
    assert_eq!(plan.notes[0].message, "Missed scheduled time to start a job: Thu, 01 Jan 1970 00:03:00 +0000");
    assert_eq!(jobs_after(&mut fake, plan.requeue_after.unwrap().as_secs()), "c-4");
}

#[test]
fn a_crash_before_the_status_starts_no_second_job() {
    let mut fake = created(&json!({"successfulJobsHistoryLimit": 0}));
    fake.wait(60);
    fake.perform(&fake.plan::<CronJob>(&mut CronJobs::default(), "c")).unwrap();
    complete(&mut fake, "c-1");
    assert_eq!(jobs_after(&mut fake, 1), "");
}

#[test]
fn a_schedule_follows_its_time_zone_and_keeps_the_newest_jobs() {
    let mut fake =
        created(&json!({"schedule": "0 10 * * *", "timeZone": "Asia/Tokyo", "successfulJobsHistoryLimit": 1}));
    assert_eq!(jobs_after(&mut fake, 3_600), "c-60");
    assert_eq!(fake.read::<Job>("c-60")["metadata"]["annotations"][TICK], "1970-01-01T10:00:00+09:00");
    jobs_after(&mut fake, 86_400);
    ["c-60", "c-1500"].iter().for_each(|job| complete(&mut fake, job));
    assert_eq!(jobs_after(&mut fake, 0), "c-1500");
}

#[test]
fn an_edited_schedule_starts_with_its_next_tick() {
    for edit in [json!({"schedule": "0 3 * * *"}), json!({"timeZone": "Etc/GMT+1"})] {
        let (mut fake, mut controller) = (created(&json!({"schedule": "0 2 * * *"})), CronJobs::default());
        for (hours, spec, jobs) in [(2, json!({}), "c-120"), (13, edit, "c-120"), (12, json!({}), "c-120 c-1620")] {
            fake.wait(hours * 3_600);
            fake.patch::<CronJob>("c", &json!({"spec": spec}));
            fake.run::<CronJob>(&mut controller, "c");
            assert_eq!(fake.names::<Job>().join(" "), jobs);
        }
    }
}

#[test]
fn only_an_externally_deleted_job_is_missing() {
    let plan = |fake: &Fake| fake.plan::<CronJob>(&mut CronJobs::default(), "c");
    let mut fake = created(&json!({"concurrencyPolicy": "Replace"}));
    jobs_after(&mut fake, 60);
    fake.wait(60);
    fake.perform(&plan(&fake)).unwrap();
    assert_eq!(plan(&fake).notes, []);
    jobs_after(&mut fake, 0);
    fake.remove::<Job>("d", "c-2");
    assert_eq!(plan(&fake).notes[0].reason, "MissingJob");
}
