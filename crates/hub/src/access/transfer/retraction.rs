//! Finds delivered versions that must be withdrawn from the receiver.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::{DeliveredVersions, TransferDisclosure, TransferOffer, TransferReader};
use crate::access::grant::{ReadGrant, Visibility};
use crate::access::handle::ObjectHandle;
use crate::serving;
use crate::withdrawal::{Class, WithdrawalCase};

/// Withdrawal class for data that local policy or the account now hides. The same content may be transferred again later.
const HIDDEN: Class = Class::Error;
/// Withdrawal class for data that a later version marks more strictly, as within the consortium.
const STRICTER: Class = Class::SourceProtection;

impl TransferReader<'_> {
    /// Finds the versions of an object that we have sent to a partner consortium and must now take back. Each comes
    /// with a `Class`: the kind of reason, which decides whether the partner hides or destroys its copy. `offer` is
    /// the version that would be sent now, and `is_hidden` means that the current version may not be transferred.
    pub(super) fn find_retractions(
        &self,
        uuid: &ObjectUuid,
        delivered: &DeliveredVersions,
        offer: Option<&TransferOffer>,
        is_hidden: bool,
    ) -> Result<Vec<(ObjectVersion, Class)>, StoreError> {
        if delivered.is_empty() {
            return Ok(Vec::new());
        }

        let records = self.reader.access.log.store.catalog.object_records(uuid)?;

        let mut retractions = Vec::new();

        // First, the delivered versions that were withdrawn here. Old editions of a feed that were merely cleaned
        // up (pruned) are judged differently.
        let last_pruned = self.reader.last_pruned_version(uuid)?;
        for record in &records {
            if let Some(class) = self.classify_withdrawn_version(record, delivered, offer, is_hidden, last_pruned)? {
                retractions.push((record.object.version, class));
            }
        }

        // Then the last delivered version, if the receiver may no longer have all that it got.
        if let Some(sent) = &delivered.live
            && let Some(class) = self.decide_retraction_class(sent, &records, offer, is_hidden)?
        {
            retractions.push((sent.version, class));
        }

        Ok(keep_newest_per_class(retractions))
    }

    /// Decides whether a partner must take back a version that it got from us and that has since been withdrawn
    /// here. Returns the kind of reason (`HIDDEN` hides the partner's copy, `STRICTER` destroys it), or `None` if
    /// the partner need not be told. `offer` is the version that would be sent now; `is_hidden` means that the
    /// current version may not be sent.
    fn classify_withdrawn_version(
        &self,
        record: &ObjectRecord,
        delivered: &DeliveredVersions,
        offer: Option<&TransferOffer>,
        is_hidden: bool,
        last_pruned: Option<ObjectVersion>,
    ) -> Result<Option<Class>, StoreError> {
        let store = &self.reader.access.log.store;
        let ObjectRef { version, log, index, .. } = record.object;
        if record.standing != ObjectStatus::Withdrawn || !delivered.may_include_version(version) {
            return Ok(None);
        }

        // An old edition of a feed that was merely cleaned up here, and not also withdrawn by its owner, is taken back
        // only if the partner still serves it and gets no replacement.
        if Some(version) <= last_pruned && WithdrawalCase::get(store, &log, index)?.is_none() {
            let is_live_at_receiver = delivered.live.as_ref().is_some_and(|sent| sent.version == version);
            let class = if is_hidden { STRICTER } else { HIDDEN };
            return Ok((is_live_at_receiver && offer.is_none()).then_some(class));
        }

        // The partner's latest copy was replaced by a version that it may not have in full, which counts as
        // stricter marking. The notice of replacement can arrive before that version, so this is checked here.
        let is_withheld_now = is_hidden || offer.is_some_and(|later| !later.grant.shows_all_unchanged());
        let is_last_delivered = delivered.newest() == Some(version);
        if is_withheld_now && is_last_delivered && serving::is_hidden(store, record)? {
            return Ok(Some(STRICTER));
        }

        // Otherwise pass on the recorded reason, or infer one if there is none.
        self.determine_withdrawal_class(record).map(Some)
    }

    /// The class of the owner's withdrawal or, if there is none, the class that reflects why this hub destroyed its copy.
    fn determine_withdrawal_class(&self, record: &ObjectRecord) -> Result<Class, StoreError> {
        let log = &self.reader.access.log;
        let has_expired = record.retain_until.is_some_and(|time| time <= log.now());
        let without_case = if has_expired || log.leaving.is_requested() || serving::is_hidden(&log.store, record)? {
            HIDDEN
        } else {
            Class::PersonalData
        };
        Ok(WithdrawalCase::get(&log.store, &record.object.log, record.object.index)?
            .map_or(without_case, |case| case.class.0))
    }

    /// Decides whether a partner must take back the version last `sent`, although its owner has not withdrawn it,
    /// for example because our policy has tightened. Returns the kind of reason (`HIDDEN` hides the partner's copy,
    /// `STRICTER` destroys it), or `None` if it may stay. A version that is damaged locally, or missing after a
    /// restore, is not retracted. `offer` is what would be sent now.
    fn decide_retraction_class(
        &self,
        sent: &TransferDisclosure,
        records: &[ObjectRecord],
        offer: Option<&TransferOffer>,
        is_hidden: bool,
    ) -> Result<Option<Class>, StoreError> {
        // Find our most complete copy.
        let copies = records.iter().filter(|record| record.object.version == sent.version && !record.is_content_lost());
        if copies.clone().any(|record| record.standing == ObjectStatus::Withdrawn) {
            return Ok(None);
        }
        let served = copies.clone().filter(|copy| matches!(copy.standing, ObjectStatus::Own | ObjectStatus::Admitted));
        let Some(record) = served.max_by_key(|record| (record.units, record.object.index)) else {
            // Any other copy is from a log with two conflicting histories (a fork), and is no longer trusted.
            return Ok((copies.count() > 0).then_some(HIDDEN));
        };

        // Decide what would be sent of that version today.
        let handle = ObjectHandle::from(record.clone());
        let visibility = match offer {
            Some(offer) if offer.handle.object == handle.object => Visibility::Visible(offer.grant.clone()),
            _ => self.decide_visibility_and_recheck_time(&handle)?.0,
        };
        let grant = match visibility {
            Visibility::Visible(grant) => grant,
            Visibility::Hidden => return Ok(Some(HIDDEN)),
            Visibility::Unreadable => return Ok(None),
        };
        let disclosure = TransferDisclosure::from_grant(&handle, &grant);

        // A part of it has been erased here since.
        if disclosure.redaction.is_some() && disclosure.redaction != sent.redaction {
            return Ok(Some(Class::PersonalData));
        }

        // The current version is hidden, or withholds a field that the receiver has.
        if is_hidden {
            return Ok(Some(STRICTER));
        }
        if let Some(later) = offer
            && later.handle.object.version > handle.object.version
            && self.withholds_previously_shown_field(later, &handle, &grant)?
        {
            return Ok(Some(STRICTER));
        }

        // Finally, hide it if less of it would be sent today, or if a later version was withdrawn, lost or set
        // aside: the receiver must not fall back to this one.
        let is_replaced = offer.is_none()
            && (has_removed_successor(records, sent.version)
                || self.reader.is_newest_version_quarantined(&record.object.uuid)?);
        Ok((is_replaced || disclosure.is_narrower_than(sent)).then_some(HIDDEN))
    }

    /// Whether a later version withholds a field that an earlier one showed under `grant`, as when an address goes
    /// from TLP:GREEN to TLP:RED. A field that was simply deleted does not count, nor one that is still shown
    /// elsewhere in the object.
    fn withholds_previously_shown_field(
        &self,
        later: &TransferOffer,
        earlier: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<bool, StoreError> {
        if later.grant.shows_all_unchanged() {
            return Ok(false);
        }

        // Sort the later version's fields into shown and withheld. Only hashes are kept, so that the two versions,
        // which may be large, are never in memory together.
        let hasher = RandomState::new();
        let mut withheld = HashSet::new();
        let mut shown = HashSet::new();
        self.visit_field_hashes(&later.handle, &later.grant, &hasher, |field, is_shown| {
            let fields = if is_shown { &mut shown } else { &mut withheld };
            fields.insert(field);
        })?;

        // Look for a field that the earlier version showed, and that the later one has only in withheld places.
        let mut is_narrower = false;
        self.visit_field_hashes(earlier, grant, &hasher, |field, was_shown| {
            is_narrower |= was_shown && withheld.contains(&field) && !shown.contains(&field);
        })?;
        Ok(is_narrower)
    }

    /// Visits each field with a hash that is stable across versions, and its visibility. Paths shift when a marking changes, so the
    /// hash covers the field's value and its unit's UUID or, without a UUID, all the unit's values.
    fn visit_field_hashes(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        hasher: &RandomState,
        mut visit: impl FnMut(u64, bool),
    ) -> Result<(), StoreError> {
        let Some(whole) = self.reader.access.open_unredacted(handle)? else { return Ok(()) };
        grant.with_field_filter(&whole, self.reader.access.schema_of(&whole), |is_field_visible| {
            for (number, unit) in whole.units().iter().enumerate() {
                let identity = hash_unit_identity(hasher, &unit);
                for field in &unit.attributes {
                    visit(hasher.hash_one((identity, &field.value)), is_field_visible(number, &unit, field));
                }
            }
        });
        Ok(())
    }
}

/// Reduces retractions to the highest version of each class, in the order of the classes.
fn keep_newest_per_class(retractions: Vec<(ObjectVersion, Class)>) -> Vec<(ObjectVersion, Class)> {
    let mut newest = BTreeMap::<Class, ObjectVersion>::new();
    for (version, class) in retractions {
        let known = newest.entry(class).or_insert(version);
        *known = version.max(*known);
    }
    newest.into_iter().map(|(class, version)| (version, class)).collect()
}

/// Hashes what identifies a unit across versions: its UUID or, if it has none and is not the container, its values.
fn hash_unit_identity(hasher: &RandomState, unit: &Unit) -> u64 {
    let is_named = unit.uuid.is_some() || unit.kind == UnitKind::Container;
    let values = (!is_named).then(|| Vec::from_iter(unit.attributes.iter().map(|field| &field.value)));
    hasher.hash_one((unit.uuid, values))
}

/// Whether any version after this one was withdrawn or lost.
fn has_removed_successor(records: &[ObjectRecord], version: ObjectVersion) -> bool {
    let mut later = records.iter().filter(|record| record.object.version > version);
    later.any(|record| record.standing == ObjectStatus::Withdrawn || record.is_content_lost())
}
