//! Checks a departing hub's public declaration against its logged statements about each object that it received.

use std::collections::BTreeSet;

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotStatement};
use serde::Serialize;

use crate::verdict::Verdict;

pub use self::{DepartureDeclaration as Departure, DisposalCounts as Account}; // former names

/// Maximum number of objects tracked in each set.
const OBJECTS_MAX: usize = 1 << 20;

/// The declaration that a hub logged when it left the consortium.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DepartureDeclaration {
    /// Index of the CLOSE leaf.
    pub index: u64,
    /// Whether the hub declares that it keeps some objects of other hubs on legal grounds.
    pub some_kept: bool,
    /// Totals of the hub's logged statements, if the bundle contains them.
    pub account: Option<DisposalCounts>,
}

/// Counts of what a departing hub did with the objects that it had received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DisposalCounts {
    /// Objects reported as destroyed.
    pub destroyed: u64,
    /// Objects reported as kept on a legal ground.
    pub kept: u64,
    /// Objects that were received, but reported as neither destroyed nor kept.
    pub unaccounted: u64,
}

/// Collects a log's statements about objects received from other hubs.
#[derive(Default)]
pub(crate) struct DisposalTracker {
    received: BTreeSet<(LogId, LeafIndex)>,
    destroyed: BTreeSet<(LogId, LeafIndex)>,
    kept: BTreeSet<(LogId, LeafIndex)>,
}

impl DisposalTracker {
    pub(crate) fn record_statement(&mut self, statement: &SlotStatement) {
        let target = (statement.target().log, statement.target().index);
        let list = match statement {
            SlotStatement::Receive { outcome: ReceiptOutcome::Admitted | ReceiptOutcome::Held, .. } => {
                &mut self.received
            }
            SlotStatement::Erase { kept_on: None, .. } => &mut self.destroyed,
            SlotStatement::Erase { kept_on: Some(_), .. } => &mut self.kept,
            _ => return,
        };
        if list.len() < OBJECTS_MAX {
            list.insert(target);
        }
    }

    /// Returns the received objects that the hub has declared neither destroyed nor kept.
    fn unaccounted_objects(&self) -> impl Iterator<Item = &(LogId, LeafIndex)> {
        self.received.iter().filter(|object| !self.destroyed.contains(object) && !self.kept.contains(object))
    }

    /// Counts the objects by their fate. One that was kept and later destroyed counts as destroyed.
    fn count_disposals(&self) -> DisposalCounts {
        DisposalCounts {
            destroyed: self.destroyed.len() as u64,
            kept: self.kept.difference(&self.destroyed).count() as u64,
            unaccounted: self.unaccounted_objects().count() as u64,
        }
    }

    /// Checks what a hub that leaves the consortium says about the objects that it received from others. Its
    /// overall declaration must agree with the statements that it logged for each object. `has_gaps` is true if the
    /// auditor lacks some of these. Returns how many objects were destroyed, kept or never accounted for, and each
    /// fault with its severity.
    pub(crate) fn check_declaration(
        &self,
        declared: DestructionStatus,
        has_gaps: bool,
    ) -> (DisposalCounts, Vec<(Verdict, String)>) {
        let counts = self.count_disposals();
        let kept = counts.kept;
        let mut faults = Vec::new();

        // A departing hub must say of every object that it received whether it destroyed or kept it.
        if let Some((log, index)) = self.unaccounted_objects().next() {
            let count = counts.unaccounted;
            let message = format!(
                "the hub left without accounting for {count} objects that it received; the first is leaf {index} of log {log}"
            );
            // The missing statements may exist if the bundle has gaps, or if the tracker was full.
            let is_partial = has_gaps || self.received.len() == OBJECTS_MAX;
            let verdict = if is_partial { Verdict::Incomplete } else { Verdict::Invalid };
            faults.push((verdict, message));
        }

        // A contradiction, such as declaring everything destroyed after keeping a copy, is reported only if all
        // statements are at hand.
        if !has_gaps && let Some(message) = describe_destruction_claim_mismatch(declared, kept) {
            faults.push((Verdict::Invalid, message));
        }

        (counts, faults)
    }
}

/// Describes how the declaration contradicts the number of objects that the hub has `kept`, if it does.
fn describe_destruction_claim_mismatch(declared: DestructionStatus, kept: u64) -> Option<String> {
    let declares_kept = declared == DestructionStatus::SomeKept;
    if declares_kept == (kept > 0) {
        return None;
    }

    let declaration = if declares_kept { "keeps some objects of other hubs" } else { "keeps no objects of other hubs" };
    Some(format!("CLOSE declares that the hub {declaration}, but its statements show that it keeps {kept}"))
}

impl DepartureDeclaration {
    pub(crate) fn describe(&self) -> String {
        let declares = if self.some_kept {
            "declares that it destroyed the objects of other hubs, except some that it keeps on a legal ground"
        } else {
            "declares that it destroyed all objects of other hubs"
        };
        let account = self.account.as_ref().map_or("its statements are not in this bundle".to_owned(), |account| {
            let DisposalCounts { destroyed, kept, unaccounted } = account;
            format!("its log states {destroyed} objects destroyed, {kept} kept, {unaccounted} unaccounted for")
        });
        format!("left with leaf {}: {declares}; {account}", self.index)
    }
}
