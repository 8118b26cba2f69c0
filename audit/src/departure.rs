//! Checks a departing hub's public declaration against its logged statements about each object that it received.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotStatement};
use serde::Serialize;

use crate::verdict::Verdict;

/// The number of leaves in a [`LeafBits`].
const LEAVES_PER_WORD: u64 = u64::BITS as u64;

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
    /// By log and first leaf. With three bits for each leaf, even the statements of many years need no limit.
    words: BTreeMap<(LogId, u64), LeafBits>,
}

/// What was stated about consecutive leaves, with the first in the lowest bit.
#[derive(Default)]
struct LeafBits {
    received: u64,
    destroyed: u64,
    kept: u64,
}

impl LeafBits {
    /// The received objects that the hub has declared neither destroyed nor kept.
    const fn unaccounted(&self) -> u64 {
        self.received & !self.destroyed & !self.kept
    }
}

impl DisposalTracker {
    pub(crate) fn record_statement(&mut self, statement: &SlotStatement) {
        let target = statement.target();
        let position = target.index.0 % LEAVES_PER_WORD;
        let bits = self.words.entry((target.log, target.index.0 - position)).or_default();

        let word = match statement {
            SlotStatement::Receive { outcome: ReceiptOutcome::Admitted | ReceiptOutcome::Held, .. } => {
                &mut bits.received
            }
            SlotStatement::Erase { kept_on: None, .. } => &mut bits.destroyed,
            SlotStatement::Erase { kept_on: Some(_), .. } => &mut bits.kept,
            _ => return,
        };
        *word |= 1_u64 << position;
    }

    fn find_first_unaccounted(&self) -> Option<(LogId, LeafIndex)> {
        let ((log, first), bits) = self.words.iter().find(|(_, bits)| bits.unaccounted() != 0)?;
        Some((*log, LeafIndex(first + u64::from(bits.unaccounted().trailing_zeros()))))
    }

    /// Counts the objects by their fate. One that was kept and later destroyed counts as destroyed.
    fn count_disposals(&self) -> DisposalCounts {
        let mut counts = DisposalCounts { destroyed: 0, kept: 0, unaccounted: 0 };
        for bits in self.words.values() {
            counts.destroyed += u64::from(bits.destroyed.count_ones());
            counts.kept += u64::from((bits.kept & !bits.destroyed).count_ones());
            counts.unaccounted += u64::from(bits.unaccounted().count_ones());
        }
        counts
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
        if let Some((log, index)) = self.find_first_unaccounted() {
            let count = counts.unaccounted;
            let message = format!(
                "the hub left without accounting for {count} objects that it received; the first is leaf {index} of log {log}"
            );
            // The missing statements may exist if the bundle has gaps.
            let verdict = if has_gaps { Verdict::Incomplete } else { Verdict::Invalid };
            faults.push((verdict, message));
        }

        // A contradiction, such as declaring everything destroyed after keeping a copy, is reported only if all
        // statements are at hand.
        let declares_kept = declared == DestructionStatus::SomeKept;
        if !has_gaps && declares_kept != (kept > 0) {
            let declaration =
                if declares_kept { "keeps some objects of other hubs" } else { "keeps no objects of other hubs" };
            let message =
                format!("CLOSE declares that the hub {declaration}, but its statements show that it keeps {kept}");
            faults.push((Verdict::Invalid, message));
        }

        (counts, faults)
    }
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

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{NodeHash, UnixSeconds};
    use cresset_protocol::log::public::{EraseCause, ErasedExtent};
    use cresset_protocol::log::slot::LeafRef;

    use super::*;

    #[test]
    fn an_object_after_the_first_million_must_be_accounted_for() {
        let last = 1 << 20;
        let at = UnixSeconds(0);
        let mut tracker = DisposalTracker::default();
        for index in 0..=last {
            let target = LeafRef { log: LogId([1; 32]), index: LeafIndex(index), leaf: NodeHash([0; 32]) };
            tracker.record_statement(&SlotStatement::Receive {
                target,
                outcome: ReceiptOutcome::Admitted,
                at,
                reason: None,
            });
            if index < last {
                let kept_on = (index == 0).then(|| "a court order".to_owned());
                tracker.record_statement(&SlotStatement::Erase {
                    target,
                    extent: ErasedExtent::Payload,
                    cause: EraseCause::Retention,
                    at,
                    kept_on,
                });
            }
        }

        let (counts, faults) = tracker.check_declaration(DestructionStatus::SomeKept, false);
        assert_eq!(counts, DisposalCounts { destroyed: last - 1, kept: 1, unaccounted: 1 });
        assert!(matches!(&faults[..], [(Verdict::Invalid, fault)] if fault.contains("leaf 1048576 of")), "{faults:?}");
    }
}
