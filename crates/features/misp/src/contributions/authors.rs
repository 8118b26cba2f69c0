//! Tracks a contribution's authors: the accounts that wrote it, or saw all of it when editing. Authors keep full access whatever
//! labels they set, so that they can correct a label. Other accounts see what policy allows.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use cresset_hub::access::AccountId;
use cresset_interop::misp::server::PackedEvent;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;

use super::Contributions;

/// Maximum authors per event. The earliest are dropped first.
const AUTHORS_MAX: usize = 16;

impl Contributions {
    /// The authors after a change by `editor`, who is one of them if `saw_all`. Earlier authors stay unless the change adds restricted
    /// content that they have not seen.
    pub(crate) fn compute_authors_after_edit(
        &self,
        earlier: &[AccountId],
        (editor, saw_all): (AccountId, bool),
        before: &PackedEvent,
        after: &[u8],
    ) -> Vec<AccountId> {
        let mut authors: Vec<AccountId> = earlier.iter().copied().filter(|author| *author != editor).collect();
        if !authors.is_empty() && self.may_add_restricted_content(before, after) {
            authors.clear();
        }

        if saw_all {
            authors.push(editor);
        }
        authors.split_off(authors.len().saturating_sub(AUTHORS_MAX))
    }

    /// Whether an edit adds restricted content, or one of its two documents cannot be parsed.
    fn may_add_restricted_content(&self, before: &PackedEvent, after: &[u8]) -> bool {
        let hasher = RandomState::new();
        let before = self.hash_restricted_units(&before.document(), &hasher);
        let after = self.hash_restricted_units(after, &hasher);
        match (before, after) {
            (Some(before), Some(after)) => !after.is_subset(&before),
            _ => true,
        }
    }

    /// Hashes of the event's parts that are TLP:RED or marked differently from the event.
    fn hash_restricted_units(&self, document: &[u8], hasher: &RandomState) -> Option<HashSet<u64>> {
        let units = self.publisher.parse_single_object(document).ok()?.units;
        let event = units.of_kind(UnitKind::Container).next()?.marking.clone();
        let restricted = units.iter().filter(|unit| unit.marking.tlp == Tlp::Red || unit.marking != event);
        let hashes = restricted.map(|unit| {
            let fields: Vec<_> = unit.attributes.iter().map(|field| (&field.path, &field.value)).collect();
            hasher.hash_one((&unit.marking, fields))
        });
        Some(hashes.collect())
    }
}
