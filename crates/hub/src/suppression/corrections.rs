//! Stores what a correction left out of the versions that were withdrawn for personal data (`protocol-spec/13-withdrawal.md`, 13.6).
//!
//! Later versions drop values for ordinary reasons, so only the first one after a withdrawal says anything about its reason.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use cresset_interop::fingerprint;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use super::SuppressionService;
use super::entry::{
    Correction, SuppressedContent, SuppressionEntry, WithdrawnVersionDigests, object_entry_prefix, version_entry_name,
};
use super::matcher::KeyedDigest;
use crate::catalog::{Cursor, VERSION_STEP};
use crate::log::erasures::find_version_at_leaf;

const CHANGES_PAGE: usize = 1_024;
/// The leaves between a withdrawn version and its correction that are searched for a missed version.
const LEAVES_BETWEEN_MAX: u64 = 65_536;

/// The first readable version after a withdrawal.
struct Successor<'r> {
    record: &'r ObjectRecord,
    is_edition: bool,
    /// No version lies between it and the withdrawn one.
    is_direct: bool,
    digests: HashSet<KeyedDigest>,
}

impl SuppressionService {
    /// Looks for corrections of the objects that have changed since a position, or of all. Returns the next position.
    pub(super) fn record_corrections(&self, since: Option<Cursor>) -> Result<Option<Cursor>, StoreError> {
        if self.list.read().personal.is_empty() {
            return Ok(None);
        }

        let head = self.catalog.feed_head()?;
        let objects = match since {
            Some(since) => self.find_changed_personal_data_objects(since, head)?,
            None => self.list.read().personal.clone(),
        };
        for object in &objects {
            self.record_object_corrections(object)?;
        }
        Ok(Some(head))
    }

    fn find_changed_personal_data_objects(
        &self,
        since: Cursor,
        head: Cursor,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let mut changed = BTreeSet::new();
        for page in self.catalog.changes_after(since, CHANGES_PAGE) {
            let page = page?;
            let list = self.list.read();
            let objects = page.items.iter().map(|change| change.record.object.uuid);
            changed.extend(objects.filter(|object| list.personal.contains(object)));
            if page.next >= head {
                break;
            }
        }
        Ok(changed)
    }

    fn record_object_corrections(&self, object: &ObjectUuid) -> Result<(), StoreError> {
        let stored = self.catalog.load_version_history(object)?;
        let prefix = object_entry_prefix(object);
        let list = self.list.read();
        let mut withdrawn: Vec<_> =
            list.entries_with_prefix(&prefix).filter_map(SuppressionEntry::as_personal_withdrawal).collect();
        withdrawn.sort_by_key(|entry| entry.version);

        let mut changes = Vec::new();
        for withdrawal in withdrawn.split_inclusive(|entry| entry.is_newest) {
            let Some(newest) = withdrawal.last() else { continue };
            let Some(successor) = self.find_correction_of_withdrawn_version(newest, &stored)? else { continue };
            for entry in successor.compute_corrections(withdrawal) {
                changes.push((version_entry_name(object, entry.version), SuppressedContent::Withdrawn(entry)));
            }
        }

        drop(list);
        self.store_entries_and_evict(changes)
    }

    /// Finds the correction of a version that was withdrawn for personal data (`newest`): the first readable later
    /// version in `stored`. What it leaves out shows which values must not come back. Versions can arrive in any
    /// order, so this returns `None` unless it beats the correction known so far.
    fn find_correction_of_withdrawn_version<'r>(
        &self,
        newest: &WithdrawnVersionDigests,
        stored: &'r [ObjectRecord],
    ) -> Result<Option<Successor<'r>>, StoreError> {
        for record in stored {
            let version = record.object.version;
            // A single part (unit) is a mere notice that the object is no longer shared with this hub.
            let has_content = record.data_key.is_some() && record.units > 1;
            if version <= newest.version || !has_content {
                continue;
            }

            if !improves_on_known_correction(record, newest) {
                break;
            }
            let Some(view) = self.catalog.open_if_readable(&record.object)? else { continue };

            // Hash its content for the comparison, and note whether it is known to follow with no version in
            // between.
            let digests = self.digest_units(&record.format, view.units());
            let is_direct = self.is_known_immediate_successor(newest, &record.object, stored)?;
            return Ok(Some(Successor {
                record,
                is_edition: self.catalog.is_feed_edition(record)?,
                is_direct,
                digests,
            }));
        }
        Ok(None)
    }

    /// The digests of all fingerprints in an object of this format.
    fn digest_units(&self, format: &str, units: &Units) -> HashSet<KeyedDigest> {
        let schema = self.catalog.formats.schema(format);
        let mut digests = HashSet::new();
        for unit in units.iter() {
            for fingerprint in fingerprint::in_unit(schema, &unit) {
                digests.insert(self.key.digest_fingerprint(&fingerprint));
            }
        }
        digests
    }

    /// Whether this hub can tell that `next` is the version right after a withdrawn one.
    fn is_known_immediate_successor(
        &self,
        withdrawn: &WithdrawnVersionDigests,
        next: &ObjectRef,
        stored: &[ObjectRecord],
    ) -> Result<bool, StoreError> {
        let copies = stored.iter().map(|record| &record.object);
        let previous = copies.filter(|copy| copy.version < next.version).max_by_key(|copy| (copy.version, copy.index));
        let Some(previous) = previous.filter(|copy| copy.version == withdrawn.version) else { return Ok(false) };

        Ok(withdrawn.is_own || self.has_opened_all_releases_between(previous, next)?)
    }

    /// Whether this hub has opened a view of every release that the origin announced between two copies.
    fn has_opened_all_releases_between(&self, first: &ObjectRef, last: &ObjectRef) -> Result<bool, StoreError> {
        let distance = last.index.0.checked_sub(first.index.0);
        if first.log != last.log || distance.is_none_or(|leaves| leaves > LEAVES_BETWEEN_MAX) {
            return Ok(false);
        }

        let entries = match self.catalog.store.logs.entries(&first.log, first.index.0..last.index.0) {
            Err(StoreError::Gap { .. }) => return Ok(false),
            entries => entries?,
        };

        let store = &self.catalog.store;

        // The views of one release are adjacent, apart from their key grants.
        let mut run_has_views = false;
        let mut run_is_known = true;
        for (index, entry) in (first.index.0..).map(LeafIndex).zip(entries).skip(1) {
            match entry.leaf.kind {
                LeafKind::KeyGrant => {}
                LeafKind::Publish => {
                    run_has_views = true;
                    run_is_known = run_is_known || find_version_at_leaf(store, &first.log, index)?.is_some();
                }

                // Any other leaf ends the run of one release.
                _ if run_has_views && !run_is_known => return Ok(false),
                _ => {
                    run_has_views = false;
                    run_is_known = false;
                }
            }
        }
        Ok(true)
    }
}

/// Whether a copy is an earlier version than the known correction, or a fuller view of the same one.
fn improves_on_known_correction(record: &ObjectRecord, withdrawn: &WithdrawnVersionDigests) -> bool {
    let Some(known) = &withdrawn.correction else { return true };
    (record.object.version, Reverse(record.units)) < (known.version, Reverse(known.units))
}

impl Successor<'_> {
    /// Adds the correction to the entries of one withdrawal, which are given oldest first.
    fn compute_corrections(&self, withdrawal: &[&WithdrawnVersionDigests]) -> Vec<WithdrawnVersionDigests> {
        let Some(newest) = withdrawal.last() else { return Vec::new() };
        let is_exact = self.is_exact_correction(newest);

        let mut compared = Vec::new();
        for &entry in withdrawal {
            let is_newest = entry.version == newest.version;

            // Nothing is recorded for a version if the reason for the withdrawal is in another entry of the list.
            let is_listed_elsewhere =
                newest.has_listed_value == Some(true) || (is_exact && self.is_edition && !is_newest);

            let correction = Correction {
                version: self.record.object.version,
                units: self.record.units,
                left_out: if is_listed_elsewhere { Vec::new() } else { self.find_omitted_digests(entry) },
                is_exact: is_exact && is_newest,
            };
            compared.push(WithdrawnVersionDigests { correction: Some(correction), ..entry.clone() });
        }
        compared
    }

    /// The sorted digests that this version no longer has. Any of them may have been the reason for the withdrawal.
    fn find_omitted_digests(&self, withdrawn: &WithdrawnVersionDigests) -> Vec<KeyedDigest> {
        let left_out = withdrawn.indexed_digests().filter(|digest| !self.digests.contains(digest));
        BTreeSet::from_iter(left_out).into_iter().collect()
    }

    /// Whether all that it lacks was removed on purpose. A hub that was away may have missed versions on either side of a correction.
    fn is_exact_correction(&self, withdrawn: &WithdrawnVersionDigests) -> bool {
        // That is how an erasure numbers the version that it publishes.
        let is_next = self.record.object.version.0 == withdrawn.version.0.saturating_add(VERSION_STEP);
        let lacking = withdrawn.content.iter().filter(|digest| !self.digests.contains(digest));

        self.is_direct || is_next || lacking.count() == 1
    }
}
