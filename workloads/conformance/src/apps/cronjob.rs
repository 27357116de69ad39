//! CronJobs.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_annotated, is_gone_or_held, shows_annotation, version};
use crate::context::{Context, timestamp};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::BUSYBOX;
use crate::objects::Patch;
use crate::values::list;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "CronJob should support CronJob API operations" => the_api_has_all_operations,
    "CronJob should schedule multiple jobs concurrently" => jobs_overlap,
    "CronJob should not schedule jobs when suspended [Slow]" => a_suspended_cron_job_starts_no_jobs,
    "CronJob should not schedule new jobs when ForbidConcurrent [Slow]" => a_running_job_blocks_the_next,
    "CronJob should replace jobs when ReplaceConcurrent" => a_running_job_is_replaced,
}

const MINUTELY: &str = "minutely";
/// Time to wait for a Job to start, or to confirm that none does.
const SCHEDULE_TIMEOUT: Duration = Duration::from_secs(300);

fn cron_job(name: &str, labels: &Value) -> Value {
    let pod = json!({
        "restartPolicy": "OnFailure",
        "volumes": [{"name": "data", "emptyDir": {}}],
        "containers": [{
            "name": "c",
            "image": BUSYBOX,
            "command": ["/bin/true"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }],
    });
    json!({
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "schedule": "* */1 * * ?",
            "concurrencyPolicy": "Allow",
            "successfulJobsHistoryLimit": 1,
            "failedJobsHistoryLimit": 0,
            "jobTemplate": {"spec": {"parallelism": 1, "completions": 1, "backoffLimit": 1, "template": {"spec": pod}}},
        },
    })
}

async fn the_api_has_all_operations(context: &Context) -> Outcome {
    let (jobs, everywhere) = (context.objects("batch/v1", "cronjobs"), context.cluster("batch/v1", "cronjobs"));
    let value = context.name("api");
    let (labels, selector) = (json!({"special-label": value}), format!("labelSelector=special-label={value}"));
    let query = format!("?{selector}");
    let created = jobs.create(&cron_job("test-api", &labels)).await?;
    has_version(&created)?;
    equal("the UID", &jobs.get("test-api").await?["metadata"]["uid"], created["metadata"]["uid"].clone())?;

    let listed = jobs.read(&query).await?;
    count("jobs are listed", listed["items"].as_array().ok_or("no items")?, 1)?;
    let since = format!("{selector}&resourceVersion={}", version(&listed));
    let mut watch = jobs.watch(&since).await?;
    count("jobs are listed in all namespaces", &everywhere.list(&query).await?, 1)?;
    drop(everywhere.watch(&since).await?);
    is_annotated(&jobs, &created).await?;
    shows_annotation(&mut watch).await?;

    let now = timestamp();
    let patch = json!({"metadata": {"annotations": {"patchedstatus": "true"}}, "status": {"lastScheduleTime": now}});
    let patched = jobs.patch("test-api/status", Patch::Merge, &patch).await?;
    equal("the patched time", &patched["status"]["lastScheduleTime"], now)?;
    equal("the patched annotation", &patched["metadata"]["annotations"]["patchedstatus"], "true")?;
    let now = timestamp();
    let updated = jobs.change_sub("test-api", "status", |job| job["status"]["lastScheduleTime"] = now.clone().into());
    equal("the updated time", &updated.await?["status"]["lastScheduleTime"], now.clone())?;
    let read = jobs.read("/test-api/status").await?;
    equal("the UID in the status", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;

    jobs.create(&cron_job("for-removal", &labels)).await?;
    jobs.delete("for-removal").await?;
    is_gone_or_held(jobs.get("for-removal").await)?;
    jobs.delete_all(&query).await?;
    let left = jobs.list(&query).await?;
    ensure(left.len() <= 2, "there are more jobs than were created")?;
    left.into_iter().try_for_each(|job| is_gone_or_held(Ok(job)))
}

/// Creates a CronJob that starts a long Job every minute, and returns its Jobs when `active` of them run.
async fn launch(context: &Context, policy: &str, active: usize) -> Outcome<Vec<Value>> {
    let (crons, mut cron) = (context.objects("batch/v1", "cronjobs"), cron_job(MINUTELY, &json!({})));
    cron["spec"]["concurrencyPolicy"] = policy.into();
    cron["spec"]["suspend"] = (active == 0).into();
    cron["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["sleep", "3600"]);
    crons.create(&cron).await?;
    crons
        .wait_for(MINUTELY, "has its active Jobs", SCHEDULE_TIMEOUT, |cron| {
            list(&cron["status"]["active"]).len() >= active
        })
        .await?;
    Ok(context.objects("batch/v1", "jobs").list("").await?)
}

async fn stays_at(context: &Context, policy: &str, jobs: usize) -> Outcome {
    count("Jobs exist", &launch(context, policy, jobs).await?, jobs)?;
    rt::time::sleep(SCHEDULE_TIMEOUT).await;
    count("Jobs exist after several ticks", &context.objects("batch/v1", "jobs").list("").await?, jobs)
}

async fn jobs_overlap(context: &Context) -> Outcome {
    ensure(launch(context, "Allow", 2).await?.len() >= 2, "the active Jobs do not exist")
}

async fn a_suspended_cron_job_starts_no_jobs(context: &Context) -> Outcome {
    stays_at(context, "Allow", 0).await
}

async fn a_running_job_blocks_the_next(context: &Context) -> Outcome {
    stays_at(context, "Forbid", 1).await
}

async fn a_running_job_is_replaced(context: &Context) -> Outcome {
    let first = launch(context, "Replace", 1).await?;
    let is_new = |job: &Value| first.iter().all(|old| old["metadata"]["uid"] != job["metadata"]["uid"]);
    let jobs = context.objects("batch/v1", "jobs");
    count(
        "Jobs exist",
        &jobs.wait_for_list("", "the next Job starts", SCHEDULE_TIMEOUT, |all| all.iter().any(is_new)).await?,
        1,
    )
}
