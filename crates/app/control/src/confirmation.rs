//! How far a log is confirmed. The export and the console take it from here, and it counts as `cresset-audit` does.

use std::collections::BTreeSet;

use cresset_api::confirmation::LogConfirmation;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::Confirmations;
use cresset_protocol::ids::{LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_provenance::StoreError;

/// Unconfirmed leaves that are looked at. Those beyond count as waiting for a confirmation.
const LEAVES_MAX: u64 = 1_024;

/// The confirmations of one log at one moment.
pub struct Votes<'l> {
    local: &'l LocalLog,
    log: LogId,
    confirmations: Confirmations,
}

impl<'l> Votes<'l> {
    /// As this hub knows them now.
    pub fn of(local: &'l LocalLog, log: &LogId) -> Result<Self, StoreError> {
        let confirmations = local.logs().confirmations(&local.membership.snapshot(), log)?;
        Ok(Self { local, log: *log, confirmations })
    }

    /// How far they confirm the first `size` leaves. Leaves that are dated after `until` need no confirmation.
    pub fn extent(&self, size: u64, until: Option<UnixSeconds>) -> Result<LogConfirmation, StoreError> {
        let majority = self.confirmations.majority();
        let confirmed_size = self.confirmations.size_confirmed_by(majority.unwrap_or(1)).min(size);
        // The last confirmed leaf gives the time if no other follows it.
        let start = confirmed_size.saturating_sub(1);
        let end = size.min(confirmed_size + LEAVES_MAX);
        let entries = self.local.logs().entries(&self.log, start..end)?;
        let last_time = entries.last().map(|entry| entry.leaf.time);
        let leaves = (start..).zip(entries.iter().map(|entry| &entry.leaf));
        let later: Vec<(u64, &Leaf)> =
            leaves.filter(|(index, leaf)| *index >= confirmed_size && leaf.kind != LeafKind::Heads).collect();

        let is_in_period = |time: UnixSeconds| until.is_none_or(|until| time <= until);
        let mut first_unconfirmed = (end < size && last_time.is_some_and(is_in_period)).then_some(end);
        for (index, leaf) in &later {
            if is_in_period(leaf.time) && !self.may_be_slot(*index, leaf)? {
                first_unconfirmed = Some(*index);
                break;
            }
        }
        let before_later = later.iter().map(|(_, leaf)| leaf.time.0.saturating_sub(1)).min();
        Ok(LogConfirmation {
            of: self.confirmations.others,
            majority,
            confirmed_size,
            confirmed_until: before_later.or(last_time.map(|time| time.0)).filter(|_| confirmed_size > 0),
            first_unconfirmed,
            missing: first_unconfirmed.map(|index| self.missing(LeafIndex(index))).unwrap_or_default(),
        })
    }

    /// Without its opening, as in another hub's log, any PRIVATE leaf may be one.
    fn may_be_slot(&self, index: u64, leaf: &Leaf) -> Result<bool, StoreError> {
        if leaf.kind != LeafKind::Private {
            return Ok(false);
        }
        let opening = self.local.logs().opening(&self.log, LeafIndex(index))?;
        Ok(opening.is_none_or(|opening| RecordKind::of_share(&opening.share) == Some(RecordKind::Slot)))
    }

    /// The other Member States that have not confirmed a leaf.
    fn missing(&self, index: LeafIndex) -> Vec<String> {
        let snapshot = self.local.membership.snapshot();
        let mut states: BTreeSet<_> = snapshot.active().iter().map(|hub| hub.country).collect();
        let owner = snapshot.roster.hub_by_log(&self.log).map(|hub| hub.country);
        for country in self.confirmations.states(index).chain(owner) {
            states.remove(&country);
        }
        states.iter().map(ToString::to_string).collect()
    }
}
