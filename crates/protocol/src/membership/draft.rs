//! Drafting and validating the next roster version before it is signed. Spent encryption keys are taken out, so that
//! versions do not grow with age (`protocol-spec/05-membership.md` section 13).

use super::chain::RosterChain;
use super::group::SealedDocument;
use super::roster::{EncryptionKeyEntry, HubEntry, HubStatus, RosterBody};
use super::verify::RosterError;
use crate::codec;
use crate::diagnostic::ensure;
use crate::ids::{RosterVersion, SECONDS_PER_DAY, UnixSeconds};
use crate::limits::ROSTER_BYTES_MAX;

impl RosterChain {
    /// Drafts the next version as a copy of the effective roster, including its dates.
    ///
    /// During a conflict, the draft starts from the version before it. Hubs that a conflicting roster deactivated are suspended for
    /// the officers to review. Hubs that only a conflicting roster lists are omitted, and can be admitted again.
    pub fn draft(&self) -> RosterBody {
        let before = self.effective();
        let newest = self.newest();
        let mut body = before.body().clone();
        body.version = RosterVersion(self.current().version().0.saturating_add(1));
        body.consortium = Some(before.consortium());

        // Any two rosters prove the conflict. Include the first, because officers and CAs have already used it.
        body.predecessors = newest.iter().take(2).map(|roster| roster.digest()).collect();
        body.predecessors.sort_unstable();

        if newest.len() > 1 {
            // Suspend instead of removing, because the conflicting roster may be either genuine or malicious.
            let disputed = self.taken_out_by_twins();
            for hub in body.hubs.iter_mut().filter(|hub| disputed.contains(&hub.id)) {
                hub.status = HubStatus::Suspended;
            }
            body.associates = self.associates();
        }

        body
    }

    /// Validates an unsigned roster as the next version. Officers' tools call this before signing.
    pub fn check_unsigned(&self, body: &[u8], now: UnixSeconds) -> Result<RosterBody, RosterError> {
        let body: RosterBody = codec::decode(body, ROSTER_BYTES_MAX)?;
        let position = self.find_position(&body)?;
        let expected = RosterVersion(self.current().version().0.saturating_add(1));
        ensure(position.version() == expected, RosterError::Version { expected, found: body.version })?;

        position.check_content(&body, now)?;
        Ok(body)
    }
}

/// A key is spent once its successor has been in force for this long. No hub's clock is that far behind.
const SPENT_AFTER_SECONDS: u64 = 31 * SECONDS_PER_DAY;

impl HubEntry {
    /// The encryption keys that are not spent at the time `at`.
    pub fn list_unspent_keys(&self, at: UnixSeconds) -> &[EncryptionKeyEntry] {
        let cutoff = UnixSeconds(at.0.saturating_sub(SPENT_AFTER_SECONDS));
        let first = self.encryption_keys.iter().rposition(|key| key.active_from <= cutoff).unwrap_or(0);
        self.encryption_keys.get(first..).unwrap_or_default()
    }
}

impl RosterBody {
    /// Drops the spent keys of each hub whose encryption keys differ from those in `before`. Call it once the sharing groups are
    /// final: a key to which a group's document is encrypted stays, because its hub finds the key by this list.
    ///
    /// Other entries stay as they are, so that a signer sees changes only for the hubs that asked for some.
    pub fn drop_spent_keys(&mut self, before: &Self) {
        let documents = self.groups.iter().filter_map(|group| SealedDocument::parse(&group.document).ok());
        let sealing_times = Vec::from_iter(documents.map(|document| document.sealed_at));

        for hub in &mut self.hubs {
            let Some(earlier) = before.hub(&hub.id) else { continue };
            if earlier.encryption_keys == hub.encryption_keys {
                continue;
            }

            let for_groups = sealing_times.iter().filter_map(|time| hub.encryption_key_at(*time));
            let needed =
                Vec::from_iter(hub.list_unspent_keys(self.issued).iter().chain(for_groups).map(|key| key.period));
            hub.encryption_keys.retain(|key| needed.contains(&key.period));
        }
    }
}
