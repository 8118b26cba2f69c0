//! Taking spent encryption keys out of the roster, so that its versions do not grow with age (`protocol-spec/05-membership.md`
//! section 13).

use super::group::SealedDocument;
use super::roster::{EncryptionKeyEntry, HubEntry, RosterBody};
use crate::ids::{SECONDS_PER_DAY, UnixSeconds};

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
            let Some(earlier) = before.hubs.iter().find(|earlier| earlier.id == hub.id) else { continue };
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
