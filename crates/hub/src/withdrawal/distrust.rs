//! A hub whose key may be stolen can still have its objects hidden, but not destroyed (`protocol-spec/13-withdrawal.md`, 13.4).

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use cresset_provenance::StoreError;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::{WithdrawalCase, Withdrawals};

impl Withdrawals {
    /// Whether nothing of a case may be deleted now, unless a person confirms it.
    pub(super) fn is_destruction_paused(&self, case: &WithdrawalCase) -> bool {
        if case.awaits_confirmation() {
            return true;
        }

        // The owner dates its withdrawals, so those from before a breach cannot be told from the others.
        case.origin != self.log.me
            && case.is_unconfirmed_destruction()
            && self.log.membership.snapshot().may_be_compromised(&case.origin)
    }

    /// Whether the envelope of a case is here, and stays until a person confirms its destruction.
    pub(super) fn keeps_envelope(&self, case: &WithdrawalCase) -> Result<bool, StoreError> {
        if !self.is_destruction_paused(case) {
            return Ok(false);
        }
        let Some(envelope) = self.find_envelope_digest(case)? else { return Ok(false) };
        self.store.envelopes.holds_envelope(&envelope)
    }

    /// Counts, for each other hub, the envelopes without a copy that it has withdrawn and that wait for a person.
    pub fn count_kept_envelopes(&self) -> Result<BTreeMap<HubId, u64>, StoreError> {
        let mut counts = BTreeMap::<HubId, u64>::new();
        for case in self.list_open_cases()? {
            if case.lacks_copy() && case.origin != self.log.me && self.keeps_envelope(&case)? {
                *counts.entry(case.origin).or_default() += 1;
            }
        }
        Ok(counts)
    }

    /// The cases in which `hub` has asked for the destruction of a remaining copy or envelope, and nobody has confirmed that.
    pub(crate) fn list_pending_destructions(&self, hub: &HubId) -> Result<Vec<WithdrawalCase>, StoreError> {
        let mut cases = self.list_open_cases()?;
        cases.retain(|case| case.origin == *hub && case.is_unconfirmed_destruction());
        Ok(cases)
    }

    /// Makes those cases wait for a person even when the hub is trusted again.
    pub(crate) fn require_confirmation_of_pending_destructions(&self, hub: &HubId) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let mut update = WithdrawalBatch::default();
        for case in self.list_pending_destructions(hub)? {
            WithdrawalCase { is_mass: true, ..case }.save_as_open(&mut update);
        }
        if update.cursors.is_empty() { Ok(()) } else { self.store.update(update) }
    }
}
