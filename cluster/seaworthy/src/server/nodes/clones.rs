//! Detects several running agents with one node's credentials, and decides which of them runs the node. Does no I/O.
//!
//! An agent that restarts or moves never checks in again with its former process ID, so only copies alternate.
//! Check-ins are counted instead of timed, because they reach different servers.
//!
//! **Invariant:** the record of a single agent converges (`an_agent_that_moves_is_not_a_copy`).

use crate::pki::join::Clones;
use apiserver::machines::{Presence, Sighting};

/// Number of alternations that prove a copy. One delayed request from a stopped agent causes two.
const MIN_ALTERNATIONS: u32 = 3;

/// Number of check-ins by each other agent after which a silent one counts as stopped: about 15 s.
const MAX_MISSED: usize = 5;

/// Maximum number of listed agents. More come from a crash loop, or from an image on many machines.
const MAX_AGENTS: usize = 8;

/// Age at which all agents of a record count as stopped. It allows for clock skew between servers.
const MAX_AGE_SECONDS: u64 = 240;

/// Returns the record after a check-in.
pub(super) fn observe(before: &Presence, process: &str, address: &str, seconds: i64) -> Presence {
    let mut agents = before.agents.clone();
    let own = Sighting { process: process.to_owned(), address: address.to_owned(), missed: 0 };
    let known = agents.iter().position(|agent| agent.process == process && agent.address == address);
    let is_turn = known.is_some_and(|at| agents[at].missed > 0);
    agents.iter_mut().for_each(|agent| agent.missed += 1);
    match known {
        Some(at) => agents[at] = own,
        // An agent that restarts keeps its rank.
        None => match agents.iter().rposition(|agent| agent.address == address) {
            Some(at) => agents.insert(at + 1, own),
            None => agents.push(own),
        },
    }
    let limit = MAX_MISSED * (agents.len() - 1);
    agents.retain(|agent| agent.missed <= limit);
    if agents.len() > MAX_AGENTS
        && let Some(silent) = (0..agents.len()).max_by_key(|at| agents[*at].missed)
    {
        agents.remove(silent);
    }
    if agents.len() == 1 {
        return Presence { agents, ..Presence::default() };
    }
    Presence { agents, turns: before.turns.saturating_add(is_turn.into()), seconds }
}

/// Returns the copies that run at `seconds`, if there are any.
pub(super) fn find(presence: &Presence, seconds: i64) -> Option<Clones> {
    let original = original(presence).filter(|_| seconds.abs_diff(presence.seconds) < MAX_AGE_SECONDS)?;
    let copies = presence.agents.iter().filter(|agent| *agent != original);
    Some(Clones { original: original.address.clone(), copies: copies.map(|agent| agent.address.clone()).collect() })
}

/// Returns whether a process has to leave the node to another.
pub(super) fn must_stand_by(presence: &Presence, process: &str) -> bool {
    original(presence).is_some_and(|original| original.process != process)
}

/// Returns the agent that runs the node, if there are copies. An older agent cannot stand by, so it comes first.
fn original(presence: &Presence) -> Option<&Sighting> {
    let older = presence.agents.iter().find(|agent| agent.process.is_empty());
    older.or(presence.agents.first()).filter(|_| presence.turns >= MIN_ALTERNATIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a check-in. An uppercase letter is a later process at the same address, and `o` is an older
    /// agent.
    fn play(letters: &str) -> (Presence, String) {
        let (mut presence, mut shown) = (Presence::default(), String::new());
        for letter in letters.chars() {
            let process = if letter == 'o' { String::new() } else { letter.to_string() };
            presence = observe(&presence, &process, &letter.to_ascii_lowercase().to_string(), 0);
            shown.push(match find(&presence, 0) {
                None => '.',
                Some(_) if must_stand_by(&presence, &process) => '-',
                Some(_) => '+',
            });
        }
        (presence, shown)
    }

    /// Returns for each check-in `.` without copies, `+` if the agent runs the node, and `-` if it stands by.
    fn check(letters: &str, expected: &str) {
        assert_eq!(play(letters).1, expected, "{letters}");
    }

    #[test]
    fn an_agent_that_moves_is_not_a_copy() {
        check("aabbbbbbb", ".........");
        check("aAaAAAAAA", ".........");
        assert_eq!(play("aabbbbbb").0, play("b").0);
        assert_eq!(play("abcdefghijklm").0.agents.len(), MAX_AGENTS);
    }

    #[test]
    fn the_later_machine_stands_by_until_the_first_is_gone() {
        check("aababab", ".....+-");
        check("aAaAaA", "....+-");
        check("ababaaaaaa", "....+++++.");
        check("abababbbbbb", "....+-----.");
        check("abcabcabc", ".....-+--");
    }

    #[test]
    fn an_older_agent_keeps_the_node() {
        check("aoaoao", "....-+");
    }

    #[test]
    fn copies_that_have_all_stopped_are_forgotten() {
        assert_eq!([239, 240].map(|seconds| find(&play("ababab").0, seconds).is_some()), [true, false]);
    }
}
