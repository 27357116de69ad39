//! Continues one simulation in several ways, so that what they have in common is simulated once.
//!
//! The state of a simulation includes its tasks, which cannot be copied. So the process forks, and each child sends its
//! results through a pipe. A branch that gets no child, or whose child dies, is simulated again from the start. That
//! gives the same results, or else the error that ended the child.
//!
//! **Invariant:** forks and replays give the same report (`a_worker_that_forks_finds_what_replays_find`).

use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, fork};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::{self, PipeReader, PipeWriter, Read, Write};

/// The branch that was taken at each split.
type Path = Vec<usize>;

/// Returns the results of all branches, in no particular order. `simulate` runs a simulation from its start, and
/// returns what [`Branches::finish`] has returned in it.
///
/// Up to `processes` branches run at a time. With 0 nothing forks, as a process with other busy threads requires.
pub(crate) fn explore<T, E>(
    processes: usize,
    mut simulate: impl FnMut(Branches<T>) -> Result<Explored<T>, E>,
) -> Result<Vec<T>, E> {
    let mut results = Vec::new();
    let mut open = vec![Path::new()];
    while let Some(replayed) = open.pop() {
        let explored = simulate(Branches {
            processes,
            replayed,
            taken: Path::new(),
            explored: Explored::default(),
            children: VecDeque::new(),
            parent: None,
        })?;
        results.extend(explored.results);
        open.extend(explored.open);
    }
    Ok(results)
}

/// The position of a simulation among its branches.
pub(crate) struct Branches<T> {
    processes: usize,
    /// The branches that lead to the one that this simulation was started for.
    replayed: Path,
    taken: Path,
    explored: Explored<T>,
    /// The oldest first.
    children: VecDeque<Child>,
    parent: Option<PipeWriter>,
}

/// The yield of a simulation and of its children.
#[derive(Serialize, Deserialize)]
pub(crate) struct Explored<T> {
    results: Vec<T>,
    /// The branches that need a replay.
    open: Vec<Path>,
}

impl<T> Default for Explored<T> {
    fn default() -> Self {
        Self { results: Vec::new(), open: Vec::new() }
    }
}

struct Child {
    pid: Pid,
    pipe: PipeReader,
    path: Path,
}

impl<T: Serialize + DeserializeOwned> Branches<T> {
    /// Returns each of the options in a branch of its own, or `None` if there is none.
    pub(crate) fn split<O>(&mut self, mut options: Vec<O>) -> Option<O> {
        let last = options.len().checked_sub(1)?;
        let replayed = self.replayed.get(self.taken.len()).copied();
        let index = replayed.or_else(|| (0..last).find(|index| self.branch_off(*index))).unwrap_or(last);
        self.await_room();
        self.taken.push(index);
        Some(options.swap_remove(index))
    }

    /// Adds a result, unless an earlier simulation has already come this way.
    pub(crate) fn record(&mut self, result: T) {
        if self.taken.len() >= self.replayed.len() {
            self.explored.results.push(result);
        }
    }

    /// Ends this branch. In a child it does not return.
    pub(crate) fn finish(mut self) -> Explored<T> {
        while let Some(child) = self.children.pop_front() {
            self.collect(child);
        }
        let Some(mut parent) = self.parent else { return self.explored };
        let sent = serde_json::to_vec(&self.explored).is_ok_and(|bytes| parent.write_all(&bytes).is_ok());
        std::process::exit(i32::from(!sent))
    }

    /// Leaves a branch to a child or to a replay. Returns true in the child.
    fn branch_off(&mut self, index: usize) -> bool {
        let path = [&self.taken[..], &[index]].concat();
        self.await_room();
        match (self.processes > 0).then(fork_with_pipe).flatten() {
            Some((ForkResult::Child, _, pipe)) => {
                self.processes = 1;
                self.explored = Explored::default();
                self.children.clear();
                self.parent = Some(pipe);
                return true;
            }
            Some((ForkResult::Parent { child }, pipe, _)) => self.children.push_back(Child { pid: child, pipe, path }),
            None => self.explored.open.push(path),
        }
        false
    }

    fn await_room(&mut self) {
        while self.children.len() >= self.processes
            && let Some(child) = self.children.pop_front()
        {
            self.collect(child);
        }
    }

    fn collect(&mut self, Child { pid, mut pipe, path }: Child) {
        let mut bytes = Vec::new();
        let received = pipe.read_to_end(&mut bytes).ok().and_then(|_| serde_json::from_slice(&bytes).ok());
        // A complete message shows success, so the status adds nothing.
        let _ = waitpid(pid, None);
        let Explored { results, open } = received.unwrap_or_else(|| Explored { results: Vec::new(), open: vec![path] });
        self.explored.results.extend(results);
        self.explored.open.extend(open);
    }
}

#[expect(unsafe_code, reason = "nothing else can copy the tasks of a simulation")]
fn fork_with_pipe() -> Option<(ForkResult, PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe().ok()?;
    // SAFETY: the child has only this thread, so no other may hold a lock. A simulation runs on one thread, and the two
    // others of a worker are blocked until it ends: one joins it, and one reads the runner's socket.
    let forked = unsafe { fork() }.ok()?;
    Some((forked, reader, writer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replays_record_each_result_once() {
        let mut simulations = 0;
        let results = explore(0, |mut branches| {
            simulations += 1;
            branches.record("installed".to_owned());
            if let Some((drill, losses)) = branches.split(vec![("drain", vec![1, 2]), ("storm", vec![])]) {
                branches.record(drill.to_owned());
                branches.split(losses).into_iter().for_each(|loss| branches.record(format!("{drill} {loss}")));
            }
            Ok::<_, ()>(branches.finish())
        });
        assert_eq!(results.unwrap(), ["installed", "storm", "drain", "drain 2", "drain 1"]);
        assert_eq!(simulations, 3);
    }
}
