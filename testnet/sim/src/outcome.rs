//! Results of a simulation: statistics, violations and the trace.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::fmt::{self, Write};

use cresset_protocol::log::writer::GateOpenReason;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::event::Millis;
use super::founding::HubNo;
use super::observation::HubObservation;

/// Lines of the trace that a failure shows unless told otherwise.
pub(crate) const SHOWN_DEFAULT: usize = 60;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InvariantViolation {
    /// An honest hub reported something that must never happen.
    Fact { hub: u32, what: String },
    /// Acknowledged leaves are missing from the log.
    Lost { hub: u32, leaves: usize },
    /// A HEADS leaf does not bind the heads that the log has named.
    Unbound { hub: u32, index: u64 },
    /// HEADS leaves keep triggering each other in an idle network.
    Restless { hub: u32, heads: u32, allowed: u32 },
    /// The hubs did not converge.
    Unequal(String),
}

impl fmt::Display for InvariantViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fact { hub, what } => write!(f, "honest hub {hub} {what}"),
            Self::Lost { hub, leaves } => write!(f, "hub {hub} lost {leaves} leaves that it had acknowledged"),
            Self::Unbound { hub, index } => {
                write!(f, "HEADS leaf {index} of hub {hub} binds other heads than it named")
            }
            Self::Restless { hub, heads, allowed } => {
                write!(f, "hub {hub} wrote {heads} HEADS leaves while idle, expected at most {allowed}")
            }
            Self::Unequal(what) => write!(f, "hubs did not converge in time: {what}"),
        }
    }
}

/// Statistics of a successful run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SimulationStats {
    /// Leaves in all honest logs together.
    pub(crate) leaves: u64,
    /// Leaves acknowledged to publishers.
    pub(crate) promised: u64,
    /// Events processed.
    pub(crate) events: u64,
    /// Gossip messages lost.
    pub(crate) lost: u64,
    /// Simulated time from the last fault until convergence.
    pub(crate) settled_ms: Millis,
    /// Power failures by moment.
    pub(crate) crashes: BTreeMap<String, u64>,
    /// Databases replaced by old copies, without and with the fence.
    pub(crate) restores: [u64; 2],
    /// Logs pulled back from peers.
    pub(crate) pulled_back: u64,
    /// Start-up gates that only operators could open.
    pub(crate) opened_by_operators: u64,
    /// Duplicate writers started.
    pub(crate) twins: u64,
    /// Writers stopped by their fence.
    pub(crate) halted: u64,
    /// Hubs that lied.
    pub(crate) liars: u64,
    /// Fork detections, summed over all hubs.
    pub(crate) convictions: u64,
    /// Digest over everything that happened: equal for equal plans.
    pub(crate) trace: String,
}

impl SimulationStats {
    pub(super) fn count_observation(&mut self, fact: &HubObservation) {
        match fact {
            HubObservation::Promised { leaves, .. } => self.promised += leaves.len() as u64,
            HubObservation::Crashed(point) => *self.crashes.entry(point.to_string()).or_default() += 1,
            HubObservation::Restored { with_fence, .. } => self.restores[usize::from(*with_fence)] += 1,
            HubObservation::PulledBack { .. } => self.pulled_back += 1,
            HubObservation::GateOpened(GateOpenReason::Override) => self.opened_by_operators += 1,
            HubObservation::TwinStarted => self.twins += 1,
            HubObservation::Halted => self.halted += 1,
            HubObservation::Lies(_) => self.liars += 1,
            HubObservation::Convicted { .. } => self.convictions += 1,
            _ => {}
        }
    }
}

/// A run that broke an invariant.
#[derive(Clone, Debug)]
pub(crate) struct SimulationFailure {
    pub(crate) violation: InvariantViolation,
    /// What happened before, a line each.
    pub(crate) trace: String,
}

/// The most recent trace lines, and a digest of the whole trace.
pub(super) struct Trace {
    shown_max: usize,
    last: VecDeque<(Millis, Option<HubNo>, String)>,
    digest: Sha256,
}

impl Trace {
    pub(super) fn new(shown_max: usize) -> Self {
        Self { shown_max, last: VecDeque::new(), digest: Sha256::new() }
    }

    pub(super) fn record(&mut self, at: Millis, hub: Option<HubNo>, what: String) {
        self.digest.update(at.to_be_bytes());
        self.digest.update(hub.map_or(u32::MAX, |hub| hub.0).to_be_bytes());
        self.digest.update(&what);
        self.last.push_back((at, hub, what));
        if self.last.len() > self.shown_max {
            self.last.pop_front();
        }
    }

    pub(super) fn render(&self) -> String {
        let mut out = String::new();
        for (at, hub, what) in &self.last {
            let who = hub.map_or_else(|| "all".to_owned(), |hub| hub.to_string());
            // Writing to a string cannot fail.
            let _ = writeln!(out, "{:>10.3} s  {who:<8} {what}", *at as f64 / 1_000.0);
        }
        out
    }

    /// Combines the trace digest with the hubs' event digests.
    pub(super) fn finish(mut self, hubs: impl Iterator<Item = u64>) -> String {
        hubs.for_each(|digest| self.digest.update(digest.to_be_bytes()));
        data_encoding::HEXLOWER.encode(&self.digest.finalize())
    }
}
