//! Applies again the withdrawals in this hub's own log that a crash or a restore has left unapplied.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LeafIndex, LogId, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStatus;

use super::follow::LoggedWithdrawal;
use super::order::{DestructionRule, LocalWithdrawalRequest};
use super::{Class, Withdrawals};
use crate::catalog::ownership::load_own_versions;
use crate::catalog::views::ReleasedView;
use crate::log::erasures::find_version_at_leaf;

/// A request, as far as it can be reconstructed from the local log.
struct ReplayedRequest {
    request: LocalWithdrawalRequest,
    at: UnixSeconds,
    withdrawn_leaves: BTreeSet<(LogId, LeafIndex)>,
}

impl Withdrawals {
    /// Applies again the withdrawals `found` in this hub's own log, each with its written reason. A withdrawal is
    /// logged before our copies are hidden, so a crash or a restored backup can leave it logged but not applied. At
    /// any other time this has no effect.
    pub(super) fn replay_own_withdrawals(&self, found: Vec<(LoggedWithdrawal, String)>) -> Result<(), StoreError> {
        // The log has an entry for each group of recipients. Merge them into one request for each object and kind
        // of reason.
        let mut requests = BTreeMap::new();
        let mut unknown = Vec::new();
        for (withdrawal, reason) in found {
            let LoggedWithdrawal { log, index, class, at, .. } = withdrawal;
            let Some((uuid, _)) = find_version_at_leaf(&self.store, &log, index)? else {
                // We no longer know what this entry published. It may still come back from a hub that has not heard
                // of the withdrawal, so it must be recorded anyway.
                unknown.push((withdrawal, None));
                continue;
            };

            let replayed = requests.entry((uuid, class as u8)).or_insert_with(|| ReplayedRequest {
                request: LocalWithdrawalRequest { uuid, class, reason, by: String::new() },
                at,
                withdrawn_leaves: BTreeSet::new(),
            });
            replayed.withdrawn_leaves.insert((log, index));
        }

        for replayed in requests.into_values() {
            self.replay_request(replayed)?;
        }

        // Record the unknown ones, without a copy. The 0 stands for the log size, from which the daily limit on
        // withdrawals is computed.
        self.hide_copies_and_open_cases(self.log.me, 0, unknown)
    }

    /// Hides and registers the views of a logged request that the register does not have yet.
    fn replay_request(&self, replayed: ReplayedRequest) -> Result<(), StoreError> {
        let ReplayedRequest { request, at, withdrawn_leaves } = replayed;
        let records = load_own_versions(self.publisher.catalog(), &request.uuid)?;
        let mut views = self.publisher.catalog().load_views_of_copies(&records)?;
        views.retain(|view| withdrawn_leaves.contains(&(view.leaf.log, view.leaf.index)));

        let remaining = self.exclude_withdrawn_views(&request, views)?;
        self.hide_covered_copies(&request, &remaining, at)?;
        self.record_withdrawal_and_delete_envelopes(&request, &remaining, at)
    }

    /// Hides the local copies up to the newest version of these withdrawn per-recipient views.
    pub(super) fn hide_covered_copies(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        at: UnixSeconds,
    ) -> Result<(), StoreError> {
        let Some(last) = views.iter().map(|view| view.version).max() else { return Ok(()) };
        let records = load_own_versions(self.publisher.catalog(), &request.uuid)?;
        let (covered, later): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.object.version <= last);

        if request.class != Class::SourceProtection {
            return self.hide_own_copies(&covered, request.class, at, DestructionRule::ByClass);
        }

        // Publishing a stricter version also uses this class, but keeps the local copies. The log does not distinguish the two.
        if later.iter().all(|record| record.standing != ObjectStatus::Own) {
            self.hide_own_copies(&covered, request.class, at, DestructionRule::AfterConfirmation)?;
        }
        Ok(())
    }
}
