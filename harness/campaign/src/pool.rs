//! Runs several jobs at a time.

use crate::exit::Interrupted;
use crate::interrupt::is_interrupted;
use crate::progress::Progress;
use crate::worker::{self, Job, Outcome};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

/// Returns the value of `--jobs`, or else the number of cores.
pub fn jobs(flag: Option<u16>) -> usize {
    flag.map_or_else(|| std::thread::available_parallelism().map_or(1, usize::from), usize::from)
}

/// The number of jobs that run at a time, and where they run.
#[derive(Clone, Copy, Debug)]
pub struct Workers {
    pub count: usize,
    /// True to run jobs on threads of this process, for tests, whose programs cannot [`crate::serve`]. Such jobs have
    /// no timeout or CPU time, and cannot be cancelled.
    pub in_process: bool,
}

impl Workers {
    /// Returns the worker processes that `--jobs` asks for.
    pub fn new(flag: Option<u16>) -> Self {
        Self { count: jobs(flag), in_process: false }
    }

    /// Runs jobs, and yields their outcomes in the order of the jobs. Dropping the iterator cancels the rest.
    ///
    /// An item is an error if a worker cannot start, and [`Interrupted`] after Ctrl-C.
    pub fn map<J: Job>(self, jobs: impl IntoIterator<Item = J>) -> impl Iterator<Item = anyhow::Result<Outcome<J>>> {
        let mut jobs = jobs.into_iter().enumerate().fuse();
        let mut pool = Pool::<J>::new(self);
        let mut finished = BTreeMap::new();
        (0..).map_while(move |wanted: usize| {
            while !finished.contains_key(&wanted) {
                while pool.has_room()
                    && let Some((number, job)) = jobs.next()
                {
                    pool.start(number, job);
                }
                match pool.wait().transpose()? {
                    Ok((number, outcome)) => finished.insert(number, outcome),
                    Err(error) => return Some(Err(error)),
                };
            }
            finished.remove(&wanted).map(Ok)
        })
    }

    /// Runs all jobs with a progress bar that calls them `what`, and returns their outcomes in order.
    ///
    /// # Errors
    /// Fails if a worker cannot start, and with [`Interrupted`] after Ctrl-C.
    pub fn all<J: Job>(self, what: &'static str, jobs: Vec<J>) -> anyhow::Result<Vec<Outcome<J>>> {
        let mut progress = Progress::of(jobs.len() as u64, what);
        self.map(jobs).inspect(|_| progress.step()).collect()
    }
}

/// The number of a job, with its outcome and CPU time.
type Finished<J> = (usize, anyhow::Result<(Outcome<J>, Duration)>);

/// The jobs that are running. Dropping the pool cancels them, and waits until their workers are gone.
pub(crate) struct Pool<J: Job> {
    workers: Workers,
    running: usize,
    is_cancelled: Arc<AtomicBool>,
    sender: Sender<Finished<J>>,
    receiver: Receiver<Finished<J>>,
    /// CPU time of all finished jobs, including those whose workers died.
    pub cpu: Duration,
}

impl<J: Job> Pool<J> {
    /// Returns a pool in which no job is running.
    pub fn new(workers: Workers) -> Self {
        let (sender, receiver) = mpsc::channel();
        Self { workers, running: 0, is_cancelled: Arc::default(), sender, receiver, cpu: Duration::ZERO }
    }

    /// Returns whether a worker is free.
    pub fn has_room(&self) -> bool {
        self.running < self.workers.count.max(1)
    }

    /// Starts a job. [`Pool::wait`] returns its outcome with `number`.
    pub fn start(&mut self, number: usize, job: J) {
        self.running += 1;
        let in_process = self.workers.in_process;
        let is_cancelled = Arc::clone(&self.is_cancelled);
        let sender = self.sender.clone();
        std::thread::spawn(move || {
            let run = || {
                if in_process {
                    return Ok((job.run().map_err(|error| format!("{error:#}")), Duration::ZERO));
                }
                let is_cancelled = || is_cancelled.load(Ordering::Relaxed) || is_interrupted();
                worker::supervise(worker::command::<J>()?, &job, &is_cancelled)
            };
            let result = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(anyhow::anyhow!("a job panicked")));
            // The pool outlives its jobs.
            let _ = sender.send((number, result));
        });
    }

    /// Waits for the next job to finish. Returns `None` if none is running.
    pub fn wait(&mut self) -> anyhow::Result<Option<(usize, Outcome<J>)>> {
        if self.running == 0 {
            return Ok(None);
        }
        let (number, result) = self.receiver.recv()?;
        self.running -= 1;
        if is_interrupted() {
            return Err(Interrupted.into());
        }
        let (outcome, cpu) = result?;
        self.cpu += cpu;
        Ok(Some((number, outcome)))
    }
}

impl<J: Job> Drop for Pool<J> {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        self.receiver.iter().take(self.running).for_each(drop);
    }
}
