//! The invariants, checked on every observation and again at the end of a run.

use std::collections::BTreeSet;

use cresset_protocol::ids::NodeHash;
use cresset_protocol::log::heads::HeadsTable;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::sync::engine::ProtocolViolation;
use cresset_protocol::sync::heartbeat::{DueLeaf, HEADS_INTERVAL_S};
use rayon::iter::{IntoParallelIterator, ParallelIterator};

use super::archive::BranchNo;
use super::environment::SimEnvironment;
use super::event::Millis;
use super::founding::{self, HubNo};
use super::heartbeat::apply_heads_leaf;
use super::observation::HubObservation;
use super::outcome::{InvariantViolation, SimulationStats};

pub(super) struct InvariantChecker {
    /// Hubs that lie, or will.
    pub(super) liars: BTreeSet<HubNo>,
    promised: Vec<(HubNo, NodeHash)>,
    /// Number of HEADS leaves that each hub wrote during the idle phase.
    heads: Option<Vec<u32>>,
    /// Logs proven forked during the idle phase. The resulting EVIDENCE leaves trigger extra HEADS leaves.
    forked_while_idle: BTreeSet<HubNo>,
}

impl InvariantChecker {
    pub(super) const fn new() -> Self {
        Self { liars: BTreeSet::new(), promised: Vec::new(), heads: None, forked_while_idle: BTreeSet::new() }
    }

    /// Checks one observation.
    ///
    /// # Errors
    /// The violated invariant.
    pub(super) fn check_and_record_observation(
        &mut self,
        hub: HubNo,
        observation: &HubObservation,
        stats: &mut SimulationStats,
    ) -> Result<(), InvariantViolation> {
        if self.is_violation(hub, observation) {
            return Err(InvariantViolation::Fact { hub: hub.0, what: observation.to_string() });
        }

        stats.count_observation(observation);
        self.record_for_final_check(hub, observation);
        Ok(())
    }

    /// Whether an observation breaks an invariant. The invariants bind only honest hubs.
    fn is_violation(&self, hub: HubNo, observation: &HubObservation) -> bool {
        let is_honest = |hub: &HubNo| !self.liars.contains(hub);
        match observation {
            HubObservation::Released { forks: true, .. }
            | HubObservation::Misplaced { .. }
            | HubObservation::Disjoint { .. }
            | HubObservation::Invented(_)
            | HubObservation::Contradicted { .. } => is_honest(&hub),
            // Honest peers can send late packages: the fetch was abandoned, or an announcement arrived first.
            HubObservation::Accused { peer, what } => {
                is_honest(&hub)
                    && is_honest(peer)
                    && !matches!(what, ProtocolViolation::Unsolicited | ProtocolViolation::Package)
            }
            HubObservation::Convicted { log, .. } => is_honest(&hub) && is_honest(log),
            _ => false,
        }
    }

    /// Records what the checks at the end of the run need.
    fn record_for_final_check(&mut self, hub: HubNo, observation: &HubObservation) {
        match observation {
            HubObservation::Promised { leaves, .. } if !self.liars.contains(&hub) => {
                self.promised.extend(leaves.iter().map(|leaf| (hub, *leaf)));
            }
            HubObservation::Convicted { log, .. } if self.heads.is_some() => {
                self.forked_while_idle.insert(*log);
            }
            HubObservation::Beat(DueLeaf::Heads) => {
                if let Some(heads) = &mut self.heads {
                    heads[hub.index()] += 1;
                }
            }
            _ => {}
        }
    }

    /// Starts the idle phase, in which nobody publishes.
    pub(super) fn start_idle_phase(&mut self, hubs: usize) {
        self.heads = Some(vec![0; hubs]);
    }

    /// Checks the final state after convergence. `slot_times` is the number of distinct clock offsets.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub(super) fn check_final_state(
        &self,
        environment: &SimEnvironment,
        quiet_ms: Millis,
        slot_times: u32,
    ) -> Result<(), InvariantViolation> {
        // Every slot of others makes a HEADS due, and so does the interval. EVIDENCE of one log may come in two minutes.
        let intervals = (quiet_ms / 1_000 / HEADS_INTERVAL_S) as u32 + 1;
        let allowed = intervals * (1 + slot_times) + 2 * self.forked_while_idle.len() as u32;
        let heads = self.heads.iter().flatten();
        if let Some((hub, heads)) = (0..).zip(heads).find(|(_, heads)| **heads > allowed) {
            return Err(InvariantViolation::Restless { hub, heads: *heads, allowed });
        }

        let honest: Vec<HubNo> =
            founding::hub_numbers(environment.hubs).filter(|hub| !self.liars.contains(hub)).collect();
        // `find_map_first` makes the reported violation deterministic.
        honest
            .into_par_iter()
            .find_map_first(|hub| self.check_bindings_and_acknowledged_leaves(environment, hub).err())
            .map_or(Ok(()), Err)
    }

    fn check_bindings_and_acknowledged_leaves(
        &self,
        environment: &SimEnvironment,
        hub: HubNo,
    ) -> Result<(), InvariantViolation> {
        let archive = environment.read_archive(hub);
        let mut leaves = BTreeSet::new();
        let mut table = HeadsTable::new();
        for (index, entry) in (0..).zip(archive.entries(BranchNo::default())) {
            leaves.insert(entry.leaf.hash());
            apply_heads_leaf(&mut table, hub, entry);
            if entry.leaf.kind == LeafKind::Heads && table.root() != entry.leaf.binding {
                return Err(InvariantViolation::Unbound { hub: hub.0, index });
            }
        }

        let lost = self.promised.iter().filter(|(owner, leaf)| *owner == hub && !leaves.contains(leaf)).count();
        if lost > 0 { Err(InvariantViolation::Lost { hub: hub.0, leaves: lost }) } else { Ok(()) }
    }
}
