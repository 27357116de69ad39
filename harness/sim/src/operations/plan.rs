//! Draws the steps of a trial from its seed.

use record::{Mistake, Step, StepFault, Task};
use rt::random::Random;

/// The tasks after the founding, with their weights.
const TASKS: [(Task, usize); 15] = [
    (Task::AddServer, 3),
    (Task::RemoveServer, 2),
    (Task::ReplaceServer, 3),
    (Task::RestartServer, 3),
    (Task::Upgrade, 1),
    (Task::AddNode, 2),
    (Task::RevokeNode, 1),
    (Task::BackUp, 3),
    (Task::TryBackup, 2),
    (Task::Restore, 4),
    (Task::Recover, 3),
    (Task::RotateAtOnce, 3),
    (Task::RotateInSteps, 3),
    (Task::Wait, 2),
    (Task::Audit, 1),
];

const MISTAKES: [Mistake; 11] = {
    use Mistake::*;
    [
        WrongHost,
        EveryHost,
        Twice,
        KilledHalfway,
        StepLeftOut,
        FlagLeftOut,
        FlagDiffers,
        OldFile,
        ForeignFile,
        ClonedDirectory,
        WrongClock,
    ]
};

/// Separates the plan from the other random choices that follow from a trial's seed.
const PLAN: u64 = 0x706c_616e;

/// Returns the founding, and three to seven tasks. After half of the steps that may have done harm, the administrator
/// repairs the cluster; after the others, the next task meets it as it is.
pub(crate) fn draw(seed: u64) -> Vec<Step> {
    let mut random = Random::from_seed(seed ^ PLAN);
    let weighted: Vec<Task> = TASKS.iter().flat_map(|(task, weight)| [*task].repeat(*weight)).collect();
    let mut steps = Vec::new();
    for number in 0..random.range(4..9) {
        let task = if number == 0 { Task::Found } else { pick(&mut random, &weighted).unwrap_or(Task::Wait) };
        let has_commands = !matches!(task, Task::Wait | Task::Audit);
        let odds = if number == 0 { 200 } else { 500 };
        let mistake = pick(&mut random, &MISTAKES).filter(|_| has_commands && random.chance(odds));
        let faults = [StepFault::Partition, StepFault::PowerLoss, StepFault::Kill];
        let fault = pick(&mut random, &faults).filter(|_| has_commands && random.chance(odds / 2));
        steps.push(Step { task, seed: random.next_u64() as u32, mistake, fault });
        if (mistake.is_some() || fault.is_some()) && random.chance(500) {
            steps.push(REPAIR);
        }
    }
    steps
}

pub(super) const REPAIR: Step = Step { task: Task::Repair, seed: 0, mistake: None, fault: None };

/// Returns one of `items`, unless there are none.
pub(super) fn pick<T: Copy>(random: &mut Random, items: &[T]) -> Option<T> {
    (!items.is_empty()).then(|| items[random.below(items.len() as u64) as usize])
}
