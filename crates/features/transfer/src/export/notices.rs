//! Extra file contents: blind withdrawals (which identify objects only by digest) after a restore, and suspensions of this hub.

use cresset_federation::{BlindWithdrawal, TransferDraft};
use cresset_hub::log::LocalLog;
use cresset_hub::withdrawal::Withdrawals;
use cresset_protocol::codec;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_provenance::StoreError;

use super::ledger::ExportLedger;

/// Digest-only withdrawals also cover this long before the lost period, since a withdrawal takes time to reach this hub.
const WITHDRAWAL_DELAY_S: u64 = SECONDS_PER_DAY;

/// The digest-only (blind) withdrawals and suspensions to include in files. They are derived again after a restart.
#[derive(Default)]
pub(super) struct TransferNotices {
    blind: Vec<BlindWithdrawal>,
    /// The revision of the hub's withdrawals that `blind` was derived from.
    revision: Option<u64>,
    suspensions: Vec<SignedSuspension>,
    /// Whether the notices have changed since the last file.
    pub(super) are_unsent: bool,
}

impl TransferNotices {
    /// Derives this hub's suspensions and the blind withdrawals again, and marks them as unsent if they have
    /// changed.
    pub(super) fn refresh(
        &mut self,
        log: &LocalLog,
        withdrawals: &Withdrawals,
        ledger: &ExportLedger,
    ) -> Result<(), StoreError> {
        let is_about_this_hub = |statement: &&SignedSuspension| {
            codec::decode::<SuspensionBody>(&statement.body, STATEMENT_BYTES_MAX).is_ok_and(|body| body.hub == log.me)
        };
        let membership = log.membership.snapshot();
        let suspensions = Vec::from_iter(membership.suspensions.iter().filter(is_about_this_hub).cloned());
        self.are_unsent |= suspensions != self.suspensions;
        self.suspensions = suspensions;

        // Withdrawals name objects only by digest if a restore has lost the record of what was sent.
        let revision = Some(withdrawals.revision());
        if let Some(lost) = ledger.state.lost
            && revision != self.revision
        {
            let since = UnixSeconds(lost.from.0.saturating_sub(WITHDRAWAL_DELAY_S));
            let blind = withdrawals.list_withdrawals_of_untracked_copies(
                since,
                lost.latest_possible_publication_time(),
                |copy| Ok(ledger.load_entry(&copy.uuid)?.delivered.may_include_version(copy.version)),
            )?;
            self.are_unsent |= blind != self.blind;
            self.blind = blind;
            self.revision = revision;
        }
        Ok(())
    }

    /// Adds the notices to a file. Blind withdrawals can be numerous, so unchanged ones are added only if `repeats_all` is set.
    pub(super) fn add_to_draft(&self, draft: &mut TransferDraft, repeats_all: bool) {
        draft.set_suspensions(&self.suspensions);
        if self.are_unsent || repeats_all {
            draft.set_blind_withdrawals(&self.blind);
        }
    }
}
