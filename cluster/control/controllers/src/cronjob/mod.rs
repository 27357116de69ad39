//! CronJob: creates a Job at each tick of a schedule. Of ticks that were missed, only the latest counts.
//!
//! **Invariant:** a tick starts at most one Job (`a_crash_before_the_status_starts_no_second_job`, C23). The Job's name
//! is derived from the tick, and this controller deletes it only after the tick is in the status. As upstream, a Job
//! that a user deletes before that is created again.
//!
//! A schedule without a time zone is in UTC. Upstream uses the zone of the process, which differs between servers.

#[cfg(test)]
mod tests;

use crate::fields::{annotate, size};
use crate::job::finished;
use crate::{owner, wall};
use api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use api::core::v1::ObjectReference;
use api::cron::{Schedule, TimeZone, time_zone};
use api::{ObjectExt, Time, Timestamp};
use client::plan::reference;
use client::{Caches, Controller, Key, Now, Plan, Propagation, Watch, Write};
use std::collections::BTreeMap;

/// The controller. It remembers when schedules were edited. As upstream, a new leader treats an earlier tick of an
/// edited schedule as missed.
#[derive(Default)]
pub struct CronJobs {
    followed: BTreeMap<Key, ScheduleState>,
}

/// The schedule of a CronJob that is not suspended, as of its last reconcile.
struct ScheduleState {
    uid: String,
    /// The schedule and its time zone.
    times: (String, Option<String>),
    /// Time of the last edit. Earlier ticks were never due.
    since: Timestamp,
    /// The next tick to start.
    awaited: Timestamp,
}

impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![Watch::own::<CronJob>(), Watch::controlled_by::<Job, CronJob>()]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let before = self.followed.remove(key);
        let cron = caches.get::<CronJob>(&key.namespace, &key.name).map(|cron| &**cron);
        let Some(cron @ CronJob { spec, .. }) = cron else { return Plan::nothing() };
        let times = (spec.schedule.clone(), spec.time_zone.clone());
        let since = match before.filter(|before| before.uid == cron.uid()) {
            // An edit does not cancel a run that is overdue.
            Some(before) if before.times != times && before.awaited > now.wall => now.wall,
            Some(before) => before.since.min(now.wall),
            None => Timestamp::MIN,
        };
        let mut followed = ScheduleState { uid: cron.uid().to_owned(), times, since, awaited: Timestamp::MAX };
        let plan = plan(caches, cron, spec, &mut followed, now);
        if spec.suspend != Some(true) {
            self.followed.insert(key.clone(), followed);
        }
        plan
    }

    fn restart(&mut self) {
        self.followed.clear();
    }
}

/// Annotation with the tick of a Job.
const TICK: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// Number of missed ticks beyond which the user is warned, as upstream.
const MISSED_WARNING_THRESHOLD: usize = 100;

/// A CronJob with everything that its plan depends on.
struct View<'a> {
    caches: &'a Caches,
    cron: &'a CronJob,
    spec: &'a CronJobSpec,
    /// Its Jobs, oldest first.
    jobs: Vec<&'a Job>,
    now: Timestamp,
}

fn plan(caches: &Caches, cron: &CronJob, spec: &CronJobSpec, followed: &mut ScheduleState, now: Now) -> Plan {
    let mut plan = Plan::nothing();
    let jobs = caches.controlled::<Job>(cron.uid()).filter(|job| job.namespace() == cron.namespace());
    let mut jobs: Vec<&Job> = jobs.map(|job| &**job).collect();
    jobs.sort_by_key(|job| job.created());
    let view = View { caches, cron, spec, jobs, now: now.wall };
    let old = cron.status.clone().unwrap_or_default();
    let status = view.status(&old, &mut plan);
    let last = status.last_schedule_time.as_ref().map_or(cron.created(), |time| time.0);
    if status != old {
        plan.writes.push(Write::update_status(&CronJob { status: Some(status), ..cron.clone() }));
    }
    if cron.is_terminating() {
        return plan;
    }
    for (result, limit) in
        [("Complete", spec.successful_jobs_history_limit), ("Failed", spec.failed_jobs_history_limit)]
    {
        let has_result = |job: &&&Job| !job.is_terminating() && finished(job).is_some_and(|it| it.type_ == result);
        view.jobs
            .iter()
            .rev()
            .filter(has_result)
            .skip(limit.map_or(usize::MAX, size))
            .for_each(|job| view.delete(job, &mut plan));
    }
    if spec.suspend != Some(true)
        && let Err((reason, message)) = view.follow_schedule(last, followed, &mut plan)
    {
        plan.warn(cron, reason, message);
    }
    plan
}

fn tick_of(job: &Job) -> Option<Timestamp> {
    job.annotations().get(TICK)?.parse().ok()
}

impl View<'_> {
    /// Returns the unfinished Jobs of ticks. As upstream, those of `kubectl create job --from` do not count.
    fn active(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().copied().filter(|job| finished(job).is_none() && tick_of(job).is_some())
    }

    fn status(&self, old: &CronJobStatus, plan: &mut Plan) -> CronJobStatus {
        let has_replaced = self.spec.concurrency_policy.as_deref() == Some("Replace")
            && self.jobs.iter().any(|job| tick_of(job).map(Time) > old.last_schedule_time);
        for listed in old.active.iter().flatten() {
            let name = listed.name.as_deref().unwrap_or_default();
            match self.jobs.iter().find(|job| job.metadata.uid == listed.uid).map(|job| finished(job)) {
                None if has_replaced => {}
                None => plan.note(self.cron, "MissingJob", format!("Active job went missing: {name}")),
                Some(Some(end)) => {
                    plan.note(
                        self.cron,
                        "SawCompletedJob",
                        format!("Saw completed job: {name}, condition: {}", end.type_),
                    );
                }
                Some(None) => {}
            }
        }
        let active: Vec<_> =
            self.active().map(|job| ObjectReference { resource_version: None, ..reference(job) }).collect();
        let ticks = self.jobs.iter().filter_map(|job| tick_of(job)).map(Time);
        let successes = self.jobs.iter().filter_map(|job| job.status.as_ref()?.completion_time.clone());
        CronJobStatus {
            active: Some(active).filter(|active| !active.is_empty()),
            last_schedule_time: ticks.chain(old.last_schedule_time.clone()).max(),
            last_successful_time: successes.chain(old.last_successful_time.clone()).max(),
        }
    }

    /// Starts the latest tick after `last`, if there is one, and requeues for the next.
    ///
    /// # Errors
    /// Reason and message of a warning that says why no Job starts.
    fn follow_schedule(
        &self,
        last: Timestamp,
        followed: &mut ScheduleState,
        plan: &mut Plan,
    ) -> Result<(), (&'static str, String)> {
        let (text, zone) = (&self.spec.schedule, self.spec.time_zone.as_deref().unwrap_or("UTC"));
        let zone = time_zone(zone).map_err(|why| ("UnknownTimeZone", format!("invalid timeZone: {zone:?}: {why}")))?;
        let schedule = Schedule::parse(text)
            .map_err(|why| ("UnparseableSchedule", format!("unparseable schedule: {text:?} : {why}")))?;
        let due = schedule.latest(&zone, last, self.now);
        let next = schedule.next(&zone, due.unwrap_or(last));
        let next = next.ok_or_else(|| ("InvalidSchedule", format!("invalid schedule: {text} : no date matches it")))?;
        plan.requeue(wall::wait(next, 0, self.now));
        let due = due.filter(|tick| *tick > followed.since);
        followed.awaited = due.unwrap_or(next);
        let Some(tick) = due else { return Ok(()) };
        let missed = || {
            std::iter::successors(Some(last.max(followed.since)), |at| schedule.next(&zone, *at))
                .take_while(|at| *at < tick)
        };
        match self.spec.starting_deadline_seconds {
            Some(deadline_s) if self.now.as_second() - tick.as_second() > deadline_s => {
                mark::sometimes!("a tick of a CronJob is too late to start");
                let time = tick.to_zoned(zone).strftime("%a, %d %b %Y %H:%M:%S %z").to_string();
                return Err(("MissSchedule", format!("Missed scheduled time to start a job: {time}")));
            }
            None if missed().nth(MISSED_WARNING_THRESHOLD).is_some() => {
                let message =
                    "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
                plan.warn(self.cron, "TooManyMissedTimes", message);
            }
            Some(_) | None => {}
        }
        self.start(&self.new_job(tick, &zone), plan);
        Ok(())
    }

    fn start(&self, job: &Job, plan: &mut Plan) {
        if self.caches.get::<Job>(job.namespace(), job.name()).is_some() {
            plan.wait(format!("job {} exists already", job.name()));
            return;
        }
        match self.spec.concurrency_policy.as_deref() {
            Some("Forbid") if self.active().next().is_some() => {
                mark::sometimes!("a tick of a CronJob waits for the previous Job");
                let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
                plan.note(self.cron, "JobAlreadyActive", message);
                return;
            }
            Some("Replace") => self.active().for_each(|job| self.delete(job, plan)),
            Some(_) | None => {}
        }
        plan.writes.push(Write::create(job));
        plan.note(self.cron, "SuccessfulCreate", format!("Created job {}", job.name()));
    }

    fn new_job(&self, tick: Timestamp, zone: &TimeZone) -> Job {
        let template = self.spec.job_template.clone();
        let name = format!("{}-{}", self.cron.name(), tick.as_second() / 60);
        let mut metadata = owner::dependent(self.cron, name, template.metadata.as_ref());
        let local = tick.display_with_offset(zone.to_offset(tick)).to_string();
        annotate(&mut metadata, TICK, local.replace("+00:00", "Z"));
        Job { metadata, spec: template.spec, status: None }
    }

    fn delete(&self, job: &Job, plan: &mut Plan) {
        plan.writes.push(Write::delete(job).with_propagation(Propagation::Background));
        plan.note(self.cron, "SuccessfulDelete", format!("Deleted job {}", job.name()));
    }
}
