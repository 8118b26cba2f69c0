//! Adds withdrawn versions to the suppression list. A withdrawal only queues this: reading a large object must not delay hiding it.
//!
//! The successor of an object that a person has withdrawn for more than an error is recognised too. Only a person knows
//! whether it still has what a court or a source objected to (`protocol-spec/13-withdrawal.md`, 13.6).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use cresset_interop::fingerprint::{self, Fingerprint};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::Decode;

use super::SuppressionService;
use super::entry::{SuppressedContent, WithdrawnVersionDigests, object_entry_prefix, version_entry_name};
use super::matcher::{KeyedDigest, SuppressionKey};
use crate::catalog::CurrentVersion;
use crate::catalog::ownership::{has_all_units, load_release_table};
use crate::tables::{RowChange, Table};

const PAGE: usize = 64;
/// How many digests stand for the values of an object.
const SAMPLE_DIGESTS: usize = 32;

/// The rows that queue withdrawn copies; write them together with the withdrawal, and then call [`SuppressionService::flag_pending_withdrawals`].
pub(crate) fn build_pending_rows<'r>(
    withdrawn: impl Iterator<Item = (&'r ObjectRecord, WithdrawReason)>,
) -> Vec<RowChange> {
    // Skip copies that were never served: no client can send them back, and their ids may belong to somebody else.
    let was_served = |record: &ObjectRecord| !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped);
    let mut copies: Vec<_> = withdrawn.filter(|(record, _)| was_served(record)).collect();

    // A version that a restore has lost still gets an entry, for its UUID.
    copies.retain(|(record, _)| record.data_key.is_some() || is_lost_version(record));

    // Of several views of one version, the fullest is written last.
    copies.sort_by_key(|(record, _)| (record.object.version, record.units));
    let readable = copies.iter().filter(|(record, _)| record.data_key.is_some());
    let newest: BTreeMap<_, _> = readable.map(|(record, _)| (record.object.uuid, record.object.version)).collect();

    let row = |(record, class): (&ObjectRecord, WithdrawReason)| {
        let ObjectRef { uuid, version, .. } = record.object;
        let pending = (record.object, WithdrawCode(class), newest.get(&uuid) <= Some(&version));
        Table::SuppressionsPending.cbor_row(format!("{uuid}/{}/{}", version.0, class as u8), &pending)
    };
    copies.into_iter().map(row).collect()
}

/// Whether a record stands in for a version that a restore has lost. This stays true after its withdrawal.
fn is_lost_version(record: &ObjectRecord) -> bool {
    record.data_key.is_none() && record.units == 0
}

impl SuppressionService {
    pub(crate) fn flag_pending_withdrawals(&self) {
        self.has_pending.store(true, Ordering::SeqCst);
    }

    /// Adds every queued version to the list, and what its correction left out. Must run before any copy is destroyed.
    pub(crate) fn record_pending_withdrawals_and_corrections(&self) -> Result<(), StoreError> {
        let mut compared = self.catching_up.lock();
        if self.has_pending.swap(false, Ordering::SeqCst) {
            // A correction is often stored before its withdrawal.
            *compared = None;
            // After a failure, the next call tries again.
            self.move_pending_into_list().inspect_err(|_| self.flag_pending_withdrawals())?;
        }

        *compared = self.record_corrections(*compared)?;
        Ok(())
    }

    /// Moves the queued withdrawn versions into the suppression list, a page at a time.
    fn move_pending_into_list(&self) -> Result<(), StoreError> {
        let store = &self.catalog.store;
        loop {
            let rows = Table::SuppressionsPending.open(store).read_range("", "", PAGE)?;
            if rows.is_empty() {
                return Ok(());
            }

            let mut changes = BTreeMap::<String, SuppressedContent>::new();
            for (object, class, is_newest) in rows.iter().filter_map(|(_, row)| minicbor::decode(row).ok()) {
                if let Some(entry) = self.build_withdrawn_entry(&object, class, is_newest)? {
                    insert_unless_outranked(&mut changes, entry);
                }
            }

            // Delete the queue's rows last, so that a crash loses no entry.
            self.store_entries_and_evict(changes.into_iter().collect())?;
            Table::SuppressionsPending.open(store).commit_removals(rows.iter().map(|(name, _)| name))?;
        }
    }

    /// Builds the record by which a withdrawn version is recognised if somebody submits it again. It has only keyed
    /// digests, so that the content itself can be destroyed. `class` is the kind of reason, and `is_newest` marks
    /// the last version that the withdrawal covers. `None` if it is unreadable, or its existing record needs no
    /// update.
    fn build_withdrawn_entry(
        &self,
        object: &ObjectRef,
        class: WithdrawCode,
        is_newest: bool,
    ) -> Result<Option<WithdrawnVersionDigests>, StoreError> {
        let Some(record) = self.catalog.store.objects.object(object)? else { return Ok(None) };
        if self.is_entry_up_to_date(&record, class) {
            return Ok(None);
        }

        // Start with the digest of the UUID, which is all that is known of a lost version.
        let is_own = record.origin == self.catalog.me;
        let mut entry = WithdrawnVersionDigests {
            object: object.uuid,
            version: object.version,
            class,
            is_own,
            is_newest,
            identities: vec![self.key.digest_object_uuid(&object.uuid)],
            content: Vec::new(),
            details: Vec::new(),
            title: None,
            correction: None,
            has_listed_value: Some(false),
            is_incomplete: Some(true),
            sample: None,
        };
        if is_own && is_lost_version(&record) {
            self.inherit_listed_identities(&mut entry);
            return Ok(Some(entry));
        }
        let Some(view) = self.catalog.open_if_readable(object)? else { return Ok(None) };

        // Note whether our own object has a value that was erased here. That value is blocked separately, and
        // explains the withdrawal.
        let listed = self.suppressed_values();
        let has_listed_value = is_own && !listed.is_empty() && view.units().iter().any(|unit| listed.is_in_unit(&unit));
        entry.has_listed_value = Some(has_listed_value);

        // After a restore, an own copy has only the units that other hubs gave back.
        let is_incomplete = is_own
            && !view.is_full()
            && load_release_table(&self.catalog, &record)?.is_none_or(|table| !has_all_units(&record, &table));
        entry.is_incomplete = Some(is_incomplete);
        if is_incomplete {
            self.inherit_listed_identities(&mut entry);
        }

        entry.compute_digests(&self.key, self.catalog.formats.schema(&record.format), view.units());
        Ok(Some(entry))
    }

    /// Starts an incomplete entry from the identities of the one that it replaces, which may date from before the loss.
    fn inherit_listed_identities(&self, entry: &mut WithdrawnVersionDigests) {
        let list = self.list.read();
        if let Some(listed) = list.get(&version_entry_name(&entry.object, entry.version))
            && let SuppressedContent::Withdrawn(known) = &listed.content
        {
            entry.identities.clone_from(&known.identities);
        }
    }

    /// Whether a version has an entry that a withdrawal of this class must not replace.
    fn is_entry_up_to_date(&self, record: &ObjectRecord, class: WithdrawCode) -> bool {
        let object = &record.object;
        let list = self.list.read();
        let Some(entry) = list.get(&version_entry_name(&object.uuid, object.version)) else { return false };
        let SuppressedContent::Withdrawn(known) = &entry.content else { return true };

        // Any digests of the content are better than none.
        if !known.has_content_digests() && known.class == class {
            return is_lost_version(record);
        }

        // Personal data outranks every other class, and an error outranks none.
        known.class == class || known.class.0 == WithdrawReason::PersonalData || class.0 == WithdrawReason::Error
    }

    /// Whether `object` is the next version of such an object. If its UUID follows from its content, half of the values suffice.
    pub(crate) fn follows_withdrawal(&self, object: &CtiObject, has_derived_uuid: bool) -> Result<bool, StoreError> {
        let schema = self.catalog.formats.schema(&object.media_type);
        let sample = if has_derived_uuid { self.key.sample_values(schema, &object.units) } else { Vec::new() };

        let list = self.list.read();
        let mut candidates = BTreeSet::from([object.uuid]);
        candidates.extend(sample.iter().flat_map(|digest| list.find_objects_with_sample(*digest)));
        let prefixes = Vec::from_iter(candidates.iter().map(object_entry_prefix));

        for entry in prefixes.iter().flat_map(|prefix| list.entries_with_prefix(prefix)) {
            let SuppressedContent::Withdrawn(withdrawn) = &entry.content else { continue };

            // After an erasure, the value itself is refused, so a successor that gets this far is the correction.
            if !withdrawn.is_own
                || withdrawn.class.0 == WithdrawReason::Error
                || withdrawn.has_listed_value == Some(true)
            {
                continue;
            }

            if withdrawn.object != object.uuid {
                let Some(earlier) = &withdrawn.sample else { continue };
                let common = sample.iter().filter(|digest| earlier.contains(digest)).count();
                if 2 * common < sample.len().max(earlier.len()) {
                    continue;
                }
            }

            if self.is_ended_by_person(withdrawn)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the version is its object's last, and the hub did not withdraw it by itself, as it does after a restriction.
    fn is_ended_by_person(&self, withdrawn: &WithdrawnVersionDigests) -> Result<bool, StoreError> {
        let CurrentVersion::Withdrawn(last) = self.catalog.current_version(&withdrawn.object)? else {
            return Ok(false);
        };
        if last.object.version != withdrawn.version {
            return Ok(false);
        }

        // A requester that is not known counts as a person.
        let requester: Option<Requester> =
            Table::WithdrawalRecords.open(&self.catalog.store).get_cbor(withdrawn.object)?;
        Ok(requester
            .is_none_or(|Requester { by }| by.is_empty() || by.starts_with("user ") || by.starts_with("account ")))
    }
}

/// Adds an entry. If its version was withdrawn twice, keeps the first class other than `error`. Personal data sorts
/// first of those.
fn insert_unless_outranked(changes: &mut BTreeMap<String, SuppressedContent>, entry: WithdrawnVersionDigests) {
    let name = version_entry_name(&entry.object, entry.version);
    if let Some(SuppressedContent::Withdrawn(earlier)) = changes.get(&name)
        && earlier.class.0 != WithdrawReason::Error
    {
        return;
    }
    changes.insert(name, SuppressedContent::Withdrawn(entry));
}

impl WithdrawnVersionDigests {
    /// Computes the digests by which the units of this withdrawn version are recognised if they come back.
    fn compute_digests(&mut self, key: &SuppressionKey, schema: &dyn Schema, units: &Units) {
        let is_personal = self.is_personal_data_withdrawal();
        for unit in units.iter() {
            for fingerprint in fingerprint::in_unit(schema, &unit) {
                self.add_fingerprint(key, &fingerprint);
            }

            // Only the newest version is compared as a whole, because a correction may revert to an earlier one.
            if is_personal && self.is_newest {
                // Add the title and the other details of a unit.
                for (digest, is_title) in key.digest_unit_details(schema, &unit) {
                    if is_title { self.title = Some(digest) } else { self.details.push(digest) }
                }
            }
        }

        if !is_personal && self.is_newest {
            self.content = key.digest_exact_content(schema, units);
        }

        if self.is_own && self.is_newest && self.class.0 != WithdrawReason::Error {
            self.sample = Some(key.sample_values(schema, units));
        }

        // Screening uses binary search.
        for digests in [&mut self.identities, &mut self.content, &mut self.details] {
            digests.sort_unstable();
            digests.dedup();
            digests.shrink_to_fit();
        }
    }

    /// Adds a fingerprint to the identities, which are refused by themselves, to the content, or to both.
    fn add_fingerprint(&mut self, key: &SuppressionKey, fingerprint: &Fingerprint) {
        let digest = key.digest_fingerprint(fingerprint);
        if self.is_identifying_fingerprint(fingerprint) {
            self.identities.push(digest);
        }

        // Values and texts are kept only after a withdrawal for personal data.
        if self.is_personal_data_withdrawal() && matches!(fingerprint, Fingerprint::Value { .. } | Fingerprint::Text(_))
        {
            self.content.push(digest);
        }
    }

    /// Whether a fingerprint alone identifies withdrawn content.
    fn is_identifying_fingerprint(&self, fingerprint: &Fingerprint) -> bool {
        // A platform that pushes an element back may have changed its timestamp, so match any version. This hub's own
        // objects and withdrawals for an error are exempt, because they may be corrected.
        let in_any_version = !self.is_own && self.class.0 != WithdrawReason::Error;

        match *fingerprint {
            Fingerprint::Version { .. } => true,
            Fingerprint::Element { is_versioned, .. } | Fingerprint::Observation { is_versioned, .. } => {
                !is_versioned || in_any_version
            }
            Fingerprint::Value { is_personal, .. } => is_personal && self.is_personal_data_withdrawal(),
            Fingerprint::Text(_) => false,
        }
    }
}

impl SuppressionKey {
    pub(super) fn digest_object_uuid(&self, object: &ObjectUuid) -> KeyedDigest {
        self.digest("object", &object.0)
    }

    pub(super) fn digest_fingerprint(&self, fingerprint: &Fingerprint) -> KeyedDigest {
        self.digest("fingerprint", &fingerprint.to_bytes())
    }

    /// The lowest digests of an object's values. Two objects have as much of these in common as of all their values.
    fn sample_values(&self, schema: &dyn Schema, units: &Units) -> Vec<KeyedDigest> {
        let digests = fingerprint::of_content(schema, units).map(|fingerprint| self.digest_fingerprint(&fingerprint));
        BTreeSet::from_iter(digests).into_iter().take(SAMPLE_DIGESTS).collect()
    }

    /// The digests of a unit's details, each with whether it is the title.
    pub(super) fn digest_unit_details(&self, schema: &dyn Schema, unit: &Unit) -> Vec<(KeyedDigest, bool)> {
        let details = fingerprint::details(schema, unit);
        details.map(|(text, is_title)| (self.digest("detail", text.as_bytes()), is_title)).collect()
    }

    pub(super) fn digest_exact_content(&self, schema: &dyn Schema, units: &Units) -> Vec<KeyedDigest> {
        fingerprint::exact(schema, units).iter().map(|digest| self.digest("exact", digest)).collect()
    }
}

/// The part of a withdrawal's record that says who asked for it.
#[derive(Decode)]
#[cbor(map)]
struct Requester {
    #[n(3)]
    by: String,
}
