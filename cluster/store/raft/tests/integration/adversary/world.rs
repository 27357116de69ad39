//! A cluster whose network, disks and clocks the adversary controls. Every step checks the invariants.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::{Body, Config, Entry, HardState, Message, NodeId, Raft, Ready, Restored, Role, SnapshotMeta};

use super::invariants::Witness;

pub const ELECTION_TICKS: u32 = 5;
/// Room for one or two entries, so that replication takes many appends.
const MAX_APPEND_BYTES: usize = 70;

/// The state that survives a crash.
#[derive(Clone, Default)]
pub struct Disk {
    pub hard_state: HardState,
    pub snapshot: SnapshotMeta,
    /// May begin at or before the snapshot's index.
    pub entries: Vec<Entry>,
}

impl Disk {
    /// Returns whether it has the entry (`index`, `term`), either itself or in the snapshot.
    pub fn has(&self, index: u64, term: u64) -> bool {
        index <= self.snapshot.index || self.entries.iter().any(|e| (e.index, e.term) == (index, term))
    }

    fn write(&mut self, write: Write) {
        if let Some(snapshot) = write.snapshot {
            self.snapshot = snapshot;
            self.entries.clear();
        }
        if let Some(first) = write.entries.first() {
            self.entries.retain(|e| e.index < first.index);
            let last = self.entries.last().map_or(self.snapshot.index, |e| e.index);
            assert_eq!(first.index, last + 1, "what is written is contiguous with what is on disk");
        }
        self.entries.extend(write.entries);
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
    }
}

/// A Ready that is being written to the disk.
pub struct Write {
    number: u64,
    hard_state: Option<HardState>,
    snapshot: Option<SnapshotMeta>,
    entries: Vec<Entry>,
    messages: Vec<Message>,
}

/// Fault that one member may keep while the others have to make progress.
#[derive(Clone, Copy, Debug)]
pub enum LastingFault {
    Down,
    /// Receives nothing, but its own messages arrive.
    Deaf,
    /// Receives messages, but its own are lost.
    Mute,
}

pub struct Node {
    pub id: NodeId,
    pub raft: Option<Raft>,
    pub disk: Disk,
    pub writes: VecDeque<Write>,
    /// A hard state that need not be durable yet, and is written with the next Ready.
    lazy: Option<HardState>,
    /// Last index applied. The applied entries are the same prefix of the witness's committed ones.
    pub applied: u64,
    pub incarnation: u64,
}

pub struct World {
    pub nodes: Vec<Node>,
    pub net: Vec<Message>,
    /// Directed links on which all messages are lost.
    cut: Vec<(NodeId, NodeId)>,
    /// Members whose clocks are frozen, as bits.
    frozen: u64,
    pub witness: Witness,
    random: u64,
    proposals: u64,
    contexts: u64,
}

impl World {
    pub fn new(size: u64, seed: u64) -> World {
        let node = |id| Node {
            id,
            raft: None,
            disk: Disk::default(),
            writes: VecDeque::new(),
            lazy: None,
            applied: 0,
            incarnation: 0,
        };
        let mut world = World {
            nodes: (1..=size).map(node).collect(),
            net: Vec::new(),
            cut: Vec::new(),
            frozen: 0,
            witness: Witness::default(),
            random: seed | 1,
            proposals: 0,
            contexts: 0,
        };
        for id in 1..=size {
            world.restart(id);
        }
        world
    }

    pub fn random(&mut self) -> u64 {
        // xorshift64*
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        self.random.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }

    fn chance(&mut self, permille: u64) -> bool {
        self.random() >> 32 & 1023 < permille * 1024 / 1000
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    pub fn ids(&self) -> std::ops::RangeInclusive<NodeId> {
        1..=self.nodes.len() as u64
    }

    /// Calls `act` with a running member, then handles the work that the member hands out.
    fn with<T>(&mut self, id: NodeId, act: impl FnOnce(&mut Raft) -> T) -> Option<T> {
        let raft = self.node(id).raft.as_mut()?;
        let result = act(raft);
        self.drain(id);
        Some(result)
    }

    fn drain(&mut self, id: NodeId) {
        while let Some(ready) = self.node(id).raft.as_mut().and_then(Raft::ready) {
            self.handle_ready(id, ready);
        }
        let World { nodes, witness, .. } = self;
        witness.check_node(&nodes[id as usize - 1]);
    }

    fn handle_ready(&mut self, id: NodeId, ready: Ready) {
        let World { nodes, witness, .. } = self;
        witness.on_ready(id, &ready, nodes);
        let node = &mut nodes[id as usize - 1];
        if let Some(snapshot) = &ready.snapshot {
            node.applied = snapshot.index;
        }
        if let Some(last) = ready.committed.last() {
            node.applied = last.index;
        }
        let applied = node.applied;
        if let Some(raft) = &mut node.raft {
            raft.applied(applied);
        }
        let Ready { number, hard_state, snapshot, entries, messages, messages_after_persist, must_persist, .. } = ready;
        if must_persist || !messages_after_persist.is_empty() {
            let hard_state = hard_state.or(node.lazy.take());
            node.lazy = None;
            node.writes.push_back(Write { number, hard_state, snapshot, entries, messages: messages_after_persist });
        } else {
            node.lazy = hard_state.or(node.lazy);
        }
        for message in messages {
            self.post(message);
        }
    }

    fn post(&mut self, message: Message) {
        let World { nodes, witness, .. } = self;
        witness.check_message(&message, &nodes[message.from as usize - 1].disk, MAX_APPEND_BYTES);
        if self.cut.contains(&(message.from, message.to)) {
            self.lose(message);
        } else {
            self.net.push(message);
        }
    }

    /// Drops a message. If it is a snapshot, reports the failure to its sender, as a transport does.
    fn lose(&mut self, message: Message) {
        if let Body::Snapshot { .. } = message.body {
            self.with(message.from, |raft| raft.report_snapshot(message.to, false));
        }
    }

    pub fn lose_at(&mut self, pick: usize) {
        if !self.net.is_empty() {
            let message = self.net.swap_remove(pick % self.net.len());
            self.lose(message);
        }
    }

    pub fn repeat_at(&mut self, pick: usize) {
        if !self.net.is_empty() {
            let message = self.net[pick % self.net.len()].clone();
            self.net.push(message);
        }
    }

    /// Delivers the message at position `pick`, modulo their number. Position 0 has waited longest.
    pub fn deliver_at(&mut self, pick: usize) {
        if self.net.is_empty() {
            return;
        }
        let message = self.net.remove(pick % self.net.len());
        if self.cut.contains(&(message.from, message.to)) || self.node(message.to).raft.is_none() {
            return self.lose(message);
        }
        let (from, to) = (message.from, message.to);
        let is_snapshot = matches!(message.body, Body::Snapshot { .. });
        self.with(to, |raft| raft.step(message));
        if is_snapshot {
            self.with(from, |raft| raft.report_snapshot(to, true));
        }
    }

    /// Makes `id` campaign: the election timeout expires on it and on the members with a bit in `reach`, while the
    /// other clocks do not advance. Then delivers only the messages of this campaign among them.
    pub fn elect(&mut self, id: NodeId, reach: u8) {
        let in_it = |other: &NodeId| *other == id || reach >> other & 1 == 1;
        for other in self.ids().filter(in_it) {
            self.persist(other, usize::MAX);
            (0..ELECTION_TICKS).for_each(|_| self.tick(other));
        }
        for _ in 0..ELECTION_TICKS {
            let raft = &self.node(id).raft;
            if raft.as_ref().is_some_and(|r| r.role() == Role::Follower) {
                self.tick(id);
            }
        }
        let concerns = |m: &Message| {
            let from_or_to = (m.from == id && in_it(&m.to)) || (m.to == id && in_it(&m.from));
            from_or_to && is_election_message(&m.body)
        };
        // Pre-votes, their replies, votes, and their replies.
        for _ in 0..4 {
            while let Some(at) = self.net.iter().position(concerns) {
                self.deliver_at(at);
            }
            for other in self.ids().filter(in_it) {
                self.persist(other, usize::MAX);
            }
        }
    }

    /// Delivers the `count` oldest messages to `id`.
    pub fn deliver_to(&mut self, id: NodeId, count: usize) {
        for _ in 0..count {
            if let Some(at) = self.net.iter().position(|m| m.to == id) {
                self.deliver_at(at);
            }
        }
    }

    pub fn tick(&mut self, id: NodeId) {
        if self.frozen >> id & 1 == 1 {
            return;
        }
        let random = self.random();
        self.with(id, |raft| raft.tick(random));
    }

    /// Completes the oldest `count` writes of a disk, all at once.
    pub fn persist(&mut self, id: NodeId, count: usize) {
        let mut last = None;
        let mut messages = Vec::new();
        for _ in 0..count {
            let node = self.node(id);
            let Some(mut write) = node.writes.pop_front() else {
                break;
            };
            last = Some(write.number);
            messages.append(&mut write.messages);
            node.disk.write(write);
        }
        for message in messages {
            self.post(message);
        }
        if let Some(number) = last {
            self.with(id, |raft| raft.persisted(number));
        }
    }

    pub fn propose(&mut self, id: NodeId) -> bool {
        self.proposals += 1;
        let data = Bytes::from(format!("p{}", self.proposals));
        self.with(id, |raft| raft.propose(data).is_ok()).unwrap_or(false)
    }

    /// Requests a read. Returns its context, if the request was accepted.
    pub fn read(&mut self, id: NodeId) -> Option<u64> {
        self.contexts += 1;
        let context = self.contexts;
        let World { nodes, witness, .. } = self;
        witness.on_read_requested(context, nodes);
        let asked = self.with(id, |raft| raft.read_index(context).is_ok());
        asked.unwrap_or(false).then_some(context)
    }

    pub fn transfer(&mut self, to: NodeId) {
        if let Some(leader) = self.leader() {
            self.with(leader, |raft| raft.transfer_leadership(to));
        }
    }

    /// Makes every self-declared leader add `member` to the voters, or remove it.
    pub fn toggle_voter(&mut self, member: NodeId) {
        for id in self.ids().filter(|id| *id != member) {
            self.with(id, |raft| {
                if raft.can_change_voters() {
                    let bits = raft.voters().iter().fold(1 << member, |bits, voter| bits ^ (1 << voter));
                    raft.change_voters(vec![b'v', bits].into());
                }
            });
        }
    }

    /// Runs the cluster until every member is a voter again.
    fn restore_voters(&mut self) {
        for _ in 0..200 {
            let leader = self.leader().and_then(|id| self.nodes[id as usize - 1].raft.as_ref());
            let newest = self.nodes.iter().filter_map(|node| node.raft.as_ref()).map(Raft::term).max();
            if let Some(leader) = leader.filter(|leader| leader.can_change_voters() && Some(leader.term()) == newest) {
                let Some(missing) = self.ids().find(|id| !leader.voters().contains(id)) else { return };
                self.toggle_voter(missing);
            }
            self.run(1, 0);
            // A removed member may be in a later term, which the others learn only by sending to it.
            let all: Vec<NodeId> = self.ids().collect();
            if let Some(id) = self.leader() {
                self.with(id, |raft| raft.set_learners(all));
            }
        }
        panic!("no leader adds the voters again");
    }

    pub fn unreachable(&mut self, id: NodeId, to: NodeId) {
        self.with(id, |raft| raft.report_unreachable(to));
    }

    /// Takes a snapshot of the applied state, keeping `tail` entries before it.
    pub fn compact(&mut self, id: NodeId, tail: u64) {
        let applied = self.node(id).applied;
        let voters = self.witness.voters_at(applied).unwrap_or_else(|| self.ids().collect());
        let node = self.node(id);
        // Until an installed snapshot is durable, its state is not either.
        if node.raft.is_none() || node.writes.iter().any(|w| w.snapshot.is_some()) {
            return;
        }
        let index = node.applied;
        let Some(term) = node.raft.as_ref().and_then(|raft| raft.entry_term(index)) else {
            return;
        };
        if index <= node.disk.snapshot.index {
            return;
        }
        let meta = SnapshotMeta { index, term, voters };
        node.disk.snapshot = meta.clone();
        node.disk.entries.retain(|e| e.index + tail > index);
        self.with(id, |raft| assert_eq!(raft.voters_at(index), meta.voters));
        self.with(id, |raft| raft.compact(meta, tail));
    }

    /// Crashes a member: everything that was not durable is lost. With `torn`, a snapshot that is being installed is
    /// durable, but the log's record of it is not.
    pub fn crash(&mut self, id: NodeId, torn: bool) {
        let node = self.node(id);
        if node.raft.take().is_none() {
            return;
        }
        let installing = node.writes.pop_front().and_then(|w| w.snapshot).filter(|_| torn);
        if let Some(snapshot) = installing {
            node.disk.snapshot = snapshot;
        }
        node.writes.clear();
        node.lazy = None;
    }

    pub fn restart(&mut self, id: NodeId) {
        let voters: Vec<NodeId> = self.ids().collect();
        let node = self.node(id);
        if node.raft.is_some() {
            return;
        }
        let config = Config {
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: 1,
            max_append_bytes: MAX_APPEND_BYTES,
            max_inflight_appends: 3,
            max_uncommitted_bytes: 600,
            max_committed_bytes: 200,
            voters_in,
            ..Config::new(id, voters)
        };
        if node.disk.snapshot.supersedes(&node.disk.entries) {
            node.disk.entries.clear();
        }
        let Disk { hard_state, snapshot, entries } = node.disk.clone();
        node.applied = snapshot.index;
        node.incarnation += 1;
        let raft = Raft::new(config, Restored { hard_state, applied: snapshot.index, snapshot, entries });
        assert!(raft.commit() >= hard_state.commit, "a durable commit index is kept over a restart");
        node.raft = Some(raft);
        let World { nodes, witness, .. } = self;
        witness.on_restart(&nodes[id as usize - 1]);
        self.drain(id);
    }

    /// Cuts all links between members whose bits in `side` differ.
    pub fn partition(&mut self, side: u8) {
        let in_it = |id: NodeId| side >> id & 1;
        for from in self.ids() {
            for to in self.ids().filter(|to| in_it(from) != in_it(*to)) {
                self.cut_link(from, to);
            }
        }
    }

    pub fn cut_link(&mut self, from: NodeId, to: NodeId) {
        if !self.cut.contains(&(from, to)) {
            self.cut.push((from, to));
        }
    }

    /// Cuts all links of `id` and freezes its clock: a leader continues to believe that it leads.
    pub fn freeze(&mut self, id: NodeId) {
        self.frozen |= 1 << id;
        for other in self.ids().filter(|other| *other != id) {
            self.cut_link(id, other);
            self.cut_link(other, id);
        }
    }

    pub fn heal(&mut self) {
        self.frozen = 0;
        self.cut.clear();
    }

    /// Returns the self-declared leader with the newest term.
    pub fn leader(&self) -> Option<NodeId> {
        let leads = |node: &&Node| node.raft.as_ref().is_some_and(|r| r.role() == Role::Leader);
        let term = |node: &&Node| node.raft.as_ref().map(|r| r.term());
        self.nodes.iter().filter(leads).max_by_key(term).map(|n| n.id)
    }

    /// Runs the cluster normally for `ticks`: messages arrive in order, except for `loss` in a thousand, and disks
    /// write.
    pub fn run(&mut self, ticks: u32, loss: u64) {
        for _ in 0..ticks {
            for id in self.ids() {
                self.tick(id);
            }
            self.settle(loss);
        }
    }

    fn settle(&mut self, loss: u64) {
        // Several rounds of an append, its response, and the new commit index.
        for _ in 0..12 {
            for id in self.ids() {
                self.persist(id, usize::MAX);
            }
            for _ in 0..self.net.len() {
                if loss > 0 && self.chance(loss) {
                    self.lose_at(0);
                } else {
                    self.deliver_at(0);
                }
            }
        }
    }

    /// Clears all faults except `lasting_fault` on one member. Then checks that, within a bounded time, all other
    /// members apply a proposal of any of them, and that their reads complete.
    pub fn must_recover(&mut self, lasting_fault: Option<(NodeId, LastingFault)>) {
        self.heal();
        for id in self.ids() {
            self.restart(id);
        }
        if self.witness.voters_changed {
            self.restore_voters();
        }
        if let Some((id, how)) = lasting_fault {
            self.apply_lasting_fault(id, how);
        }
        let healthy: Vec<NodeId> =
            self.ids().filter(|id| lasting_fault.is_none_or(|(faulty, _)| faulty != *id)).collect();
        let goal = self.witness.committed.len() as u64 + 1;
        let mut reads = Vec::new();
        // Time for three split elections, a successful one, and for a member that is far behind to catch up.
        let bound = 2 * ELECTION_TICKS * 4 + 60;
        for _ in 0..bound {
            self.run(1, 0);
            for id in &healthy {
                self.propose(*id);
                reads.extend(self.read(*id));
            }
            let applied = healthy.iter().all(|id| self.node(*id).applied >= goal);
            if applied && reads.iter().any(|context| self.witness.answered.contains(context)) {
                return;
            }
        }
        let state: Vec<_> = self.nodes.iter().map(|n| n.raft.as_ref().map(Raft::status)).collect();
        panic!("no recovery to {goal} within {bound} ticks with {lasting_fault:?}: {state:#?}");
    }

    fn apply_lasting_fault(&mut self, id: NodeId, how: LastingFault) {
        for other in self.ids().filter(|other| *other != id) {
            match how {
                LastingFault::Down => self.crash(id, false),
                LastingFault::Deaf => self.cut_link(other, id),
                LastingFault::Mute => self.cut_link(id, other),
            }
        }
    }
}

/// Decodes a change of the voters: `v`, and a bit for each.
pub fn voters_in(data: &[u8]) -> Option<Vec<NodeId>> {
    let [b'v', bits] = data else { return None };
    Some((1..8).filter(|id| bits >> id & 1 == 1).collect())
}

fn is_election_message(body: &Body) -> bool {
    matches!(body, Body::PreVote { .. } | Body::PreVoteReply { .. } | Body::Vote { .. } | Body::VoteReply { .. })
}
