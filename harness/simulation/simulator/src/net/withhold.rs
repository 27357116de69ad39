//! Withholding: data that the acceptor of a connection sends is delayed, so that only one client lags behind.
//!
//! ```text
//! transmit of the acceptor -> waits: not yet -> deliver: all of it at once, and a reset behind it if there was one
//! ```
//!
//! This imitates a stuck proxy, which accepts the data and does not forward it. Depending on its timeout, the other end
//! sees a delay or gives up first. It never sees a gap in the data, because TCP does not allow one.
//!
//! Connections are chosen by timing, not by content: an acceptor that sends without a recent request is pushing data,
//! such as a watch event. The simulator does not need to know the protocol.

use std::cmp::Reverse;

use crate::{Ns, Withheld};

use super::Network;
use super::event::{CLIENT, SERVER};

/// Data that the acceptor sends this long after the client's last write counts as a push, not a response. Without
/// faults, responses are faster than this.
const PUSH_THRESHOLD_NS: Ns = 1_000_000_000;

/// Withheld packets of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waiting {
    /// True if bytes or the end of the stream are pending.
    has_data: bool,
    reset: bool,
}

impl Network {
    /// Withholds the acceptor's data on one of the open connections that were accepted on `host` at `port` and have
    /// pushed data. `nth` indexes these candidates, most recent push first, and wraps around. Returns `None` if there
    /// is no candidate.
    pub(crate) fn withhold(&mut self, host: u32, port: u16, nth: u32, spared: Option<u32>) -> Option<Withheld> {
        let mut open: Vec<(Reverse<Ns>, u32)> = Vec::new();
        for (c, connection) in (0..).zip(&self.connections) {
            let server = &connection.ends[SERVER];
            let accepted = server.host == host && server.address.port() == port && server.alive && server.open;
            let accepted = accepted && Some(connection.ends[CLIENT].host) != spared;
            let [asked_ns, said_ns] = [CLIENT, SERVER].map(|side| connection.pipes[side].wrote_ns);
            if connection.in_use && accepted && connection.withheld.is_none() && said_ns >= asked_ns + PUSH_THRESHOLD_NS
            {
                open.push((Reverse(said_ns), c));
            }
        }
        open.sort_unstable();
        let (_, chosen) = *open.get((nth as usize).checked_rem(open.len())?)?;
        if self.lies.all_is_withheld {
            for (_, c) in open {
                self.connections[c as usize].withheld = Some(Waiting::default());
            }
        }
        let connection = &mut self.connections[chosen as usize];
        connection.withheld = Some(Waiting::default());
        Some(Withheld { connection: chosen, generation: connection.generation })
    }

    /// Delivers the withheld data and stops withholding. Does nothing if the connection is gone.
    pub(crate) fn deliver(&mut self, Withheld { connection: c, generation }: Withheld) {
        let connection = &mut self.connections[c as usize];
        if connection.generation != generation {
            return;
        }
        let Some(Waiting { has_data, reset }) = connection.withheld.take() else { return };
        let now = self.now();
        if has_data {
            self.pipe(c, SERVER).stop_retrying();
            self.retransmit(c, SERVER, now);
        }
        if reset {
            self.send_reset(c, CLIENT, now);
        }
    }

    /// Returns how many times data was withheld on connections accepted on `host`.
    pub(crate) fn withheld(&self, host: u32) -> u64 {
        self.hosts[host as usize].withheld
    }

    /// Returns whether data that the acceptor is about to send has to wait.
    pub(super) fn waits(&mut self, c: u32) -> bool {
        let connection = &mut self.connections[c as usize];
        let Some(waiting) = connection.withheld.as_mut().filter(|_| !self.lies.what_is_withheld_arrives) else {
            return false;
        };
        waiting.has_data = true;
        self.hosts[connection.ends[SERVER].host as usize].withheld += 1;
        true
    }

    /// Returns whether a reset from the acceptor's host must be withheld too.
    pub(super) fn reset_waits(&mut self, c: u32) -> bool {
        let waiting = &mut self.connections[c as usize].withheld;
        waiting.as_mut().map(|waiting| waiting.reset = true).is_some()
    }
}
