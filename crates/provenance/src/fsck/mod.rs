//! Checks the whole store (logs, indexes, envelopes, objects and the remaining column families), and reports exactly
//! what is damaged.
//!
//! Leaves are hashed into the tree again and compared with tiles, indexes and signed heads; openings with their leaves,
//! envelopes with their headers, payloads with their records. Nothing is changed here: `repair` does that.

mod leaves;
mod rebuild;
mod repair;
mod report;

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId};
use cresset_protocol::log::leaf::LeafKind;

use crate::catalog::rebuild::lacks_complete_entry;
use crate::db::{Row, decode_row};
use crate::envelopes::{EnvelopeRetention, StatusRow};
use crate::erasure::DataKeyId;
use crate::error::{Result, StoreError};
use crate::large::CiphertextReader;
use crate::logs::bundles::parse_log_number;
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use crate::store::Store;
use leaves::{ExpectedIndexes, IndexChecksum};

pub use repair::RepairOutcome;
pub use report::{DamageKind, FsckOptions, FsckProgress, FsckReport, RepairAction, StoreFinding, StorePart};

impl Store {
    /// Checks the whole store. Damage is reported as a finding, not as an error.
    ///
    /// Safe while the writer is running. Leaves appended during the check are skipped.
    pub fn fsck(&self, plan: &FsckOptions<'_>) -> Result<FsckReport> {
        let mut report = FsckReport::default();
        let mut expected = ExpectedIndexes::default();
        let records = match self.logs.logs() {
            Ok(records) => records,
            Err(fault) => {
                report.add_or_extend_finding(StoreFinding::from_read_error("log", &fault));
                return Ok(report);
            }
        };

        for record in &records {
            leaves::check_log(self, plan, record, &mut report, &mut expected);
        }
        check_indexes_and_content(self, plan, &expected, &mut report);
        report
            .findings
            .sort_by_key(|finding| (finding.log, finding.part, finding.range.as_ref().map(|range| range.start)));
        Ok(report)
    }
}

fn check_indexes_and_content(
    store: &Store,
    plan: &FsckOptions<'_>,
    expected: &ExpectedIndexes,
    report: &mut FsckReport,
) {
    if checksum_stored_indexes(store, expected).is_none_or(|found| found != expected.indexes) {
        report.add_or_extend_finding(WRONG_INDEX);
    }
    check_envelopes(store, plan, report);
    check_objects(store, plan, report);
    // Rows that cannot be read at all are reported below.
    if store.record_unreadable_documents().is_ok() && store.unreadable().documents > 0 {
        report.add_or_extend_finding(StoreFinding::for_lost_rows(Cf::Document.name()));
    }
    for cf in Cf::ALL.iter().filter(|cf| !LOOKED_AT.contains(cf)) {
        if let Some(Err(fault)) = store.db.scan(*cf, &[], None).find(Result::is_err) {
            report.add_or_extend_finding(StoreFinding::from_read_error(cf.name(), &fault));
        }
    }
}

const WRONG_INDEX: StoreFinding = StoreFinding::new(StorePart::Indexes, DamageKind::Wrong, RepairAction::Compute);

/// Column families that have a dedicated check.
const LOOKED_AT: [Cf; 13] = [
    Cf::Log,
    Cf::Head,
    Cf::Bundle,
    Cf::Tail,
    Cf::Tile,
    Cf::Edge,
    Cf::Checkpoint,
    Cf::LeafByHash,
    Cf::LeafByHeader,
    Cf::Opening,
    Cf::Audit,
    Cf::EnvelopeMeta,
    Cf::Object,
];

/// The checksum of the stored index rows, excluding leaves appended during the check. `None` if a row is unreadable.
fn checksum_stored_indexes(store: &Store, expected: &ExpectedIndexes) -> Option<IndexChecksum> {
    let mut found = IndexChecksum::default();
    for cf in [Cf::LeafByHash, Cf::LeafByHeader] {
        for row in store.db.scan(cf, &[], None) {
            let (key, _) = row.ok()?;
            let log = if cf == Cf::LeafByHash { key.first_chunk::<4>().copied() } else { parse_log_number(&key) };
            let log = LogNumber(u32::from_be_bytes(log?));
            if expected.extents.get(&log).is_none_or(|extent| parse_trailing_number(&key) < Some(*extent)) {
                found.add_row(cf, &key);
            }
        }
    }
    Some(found)
}

/// Checks that every stored envelope can be read and matches its header in the log.
fn check_envelopes(store: &Store, options: &FsckOptions<'_>, report: &mut FsckReport) {
    for row in store.db.scan(Cf::EnvelopeMeta, &[], None) {
        let (digest, status) = match row.and_then(decode_envelope_status) {
            Ok(decoded) => decoded,
            Err(error) => {
                return report.add_or_extend_finding(StoreFinding::from_read_error(Cf::EnvelopeMeta.name(), &error));
            }
        };
        if status.holding == EnvelopeRetention::Erased {
            continue;
        }

        report.envelopes += 1;
        (options.progress)(FsckProgress { part: "envelopes", done: report.envelopes, total: None });

        // This envelope is re-encrypted from its object, which is checked separately. Fetching it again could undo an erasure.
        if status.source.is_some() {
            continue;
        }
        if let Some(fault) = find_envelope_damage(store, options, &digest) {
            report.add_or_extend_finding(describe_damaged_envelope(store, &digest, fault));
        }
    }
}

/// Builds the finding for a damaged envelope, with its leaf and the way to repair it.
fn describe_damaged_envelope(store: &Store, digest: &HeaderDigest, fault: DamageKind) -> StoreFinding {
    // Peers can supply the envelope again only if a leaf announced it.
    let leaf = store.logs.locate_header(digest).ok().flatten();
    let remedy = if leaf.is_some() { RepairAction::Receive } else { RepairAction::Backup };
    let range = leaf.map(|(_, index)| index.0..index.0 + 1);
    StoreFinding { log: leaf.map(|(log, _)| log), part: StorePart::Envelopes, range, fault, remedy }
}

fn decode_envelope_status((key, value): Row) -> Result<(HeaderDigest, StatusRow)> {
    let digest = HeaderDigest::try_from(&*key).map_err(|_| StoreError::Inconsistent { what: "envelope" })?;
    Ok((digest, decode_row(Cf::EnvelopeMeta, &value)?))
}

/// Reads an envelope completely. `None` if it is intact.
fn find_envelope_damage(store: &Store, options: &FsckOptions<'_>, digest: &HeaderDigest) -> Option<DamageKind> {
    let body = match store.envelopes.envelope_reader(digest) {
        Ok(Some(body)) => body,
        Ok(None) => return Some(DamageKind::Missing),
        Err(error) => return Some(DamageKind::from_error(&error)),
    };

    match is_envelope_body_intact(store, options, digest, body) {
        Ok(true) => None,
        Ok(false) => Some(DamageKind::Wrong),
        Err(error) => Some(DamageKind::from_error(&error)),
    }
}

/// A directly delivered envelope has no header in the log, so only RocksDB's checksum covers it.
fn is_envelope_body_intact(
    store: &Store,
    plan: &FsckOptions<'_>,
    digest: &HeaderDigest,
    mut body: CiphertextReader<'_>,
) -> Result<bool> {
    let Some(header) = find_header(store, plan, digest) else {
        body.for_each_piece(|_| {})?;
        return Ok(true);
    };

    let mut digester = header.terms().layout().digester();
    body.for_each_piece(|bytes| digester.update(bytes))?;
    Ok(header.check_digested(digester).is_ok())
}

/// Also `None` for a header of an unknown future version, which is still replicated.
fn find_header(store: &Store, plan: &FsckOptions<'_>, digest: &HeaderDigest) -> Option<EnvelopeHeader> {
    let (log, index) = store.logs.locate_header(digest).ok()??;
    EnvelopeHeader::from_wire(&store.logs.entry(&log, index).ok()?.header?, &plan.consortium, &log).ok()
}

/// Whether a version that is not erased lacks its catalog entry. Rows that cannot be read are reported with their family.
fn lacks_catalog_entry(store: &Store, key: &[u8]) -> bool {
    // The node may have erased it since the scan began.
    let is_live = || {
        store.db.get_row::<ObjectRecord>(Cf::Object, key).ok().flatten().and_then(|record| record.data_key).is_some()
    };
    lacks_complete_entry(&store.db, &Key::from_bytes(key)).unwrap_or(false) && is_live()
}

/// The part of the database check that covers stored documents (objects). Each one that was not erased must have
/// readable content, and an entry in the catalog, the index through which it is found.
///
/// Damage is added to `report`, and nothing is repaired here.
fn check_objects(store: &Store, options: &FsckOptions<'_>, report: &mut FsckReport) {
    let mut is_catalog_sound = true;
    for row in store.db.scan(Cf::Object, &[], None) {
        // An unreadable row is reported as damage to the whole table, and ends this part of the check.
        let decoded = row.and_then(|(key, value)| Ok((key, decode_row::<ObjectRecord>(Cf::Object, &value)?)));
        let (key, record) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                return report.add_or_extend_finding(StoreFinding::from_read_error(Cf::Object.name(), &error));
            }
        };
        report.objects += 1;
        (options.progress)(FsckProgress { part: "objects", done: report.objects, total: None });

        // An object is erased by destroying the key that encrypts it. Without that key, there is nothing to check.
        let Some(id) = record.data_key else { continue };

        // A repair rebuilds the whole catalog, so one finding is enough.
        if is_catalog_sound && lacks_catalog_entry(store, &key) {
            is_catalog_sound = false;
            report.add_or_extend_finding(WRONG_INDEX);
        }

        if let Some(finding) = check_and_record_payload_damage(store, options, record.object, &key, id) {
            report.add_or_extend_finding(finding);
        }
    }
}

/// Reads an object's payload, and returns a finding if it is lost or damaged.
fn check_and_record_payload_damage(
    store: &Store,
    options: &FsckOptions<'_>,
    object: ObjectRef,
    row_key: &[u8],
    data_key: DataKeyId,
) -> Option<StoreFinding> {
    let checked = check_payload(store, &object, row_key, data_key);
    store.keys.record_read_outcome(EncryptedItem::Object(object), &checked);
    let fault = match checked {
        // Erased after the backup that this database came from: a repair must not bring it back.
        Ok(()) | Err(StoreError::Erased) => return None,
        Err(StoreError::PayloadLost) => DamageKind::Missing,
        Err(fault) => DamageKind::from_error(&fault),
    };

    let remedy = choose_repair_for_lost_object(store, options, &object.log, object.index);
    let range = Some(object.index.0..object.index.0 + 1);
    Some(StoreFinding { log: Some(object.log), part: StorePart::Objects, range, fault, remedy })
}

/// Decrypts a payload if data keys are attached. Otherwise only checks that the payload and its key exist.
fn check_payload(store: &Store, object: &ObjectRef, row_key: &[u8], data_key: DataKeyId) -> Result<()> {
    if store.keys.data_keys().is_ok() {
        let Some(payload) = store.objects.read_payload(object)? else { return Ok(()) };
        return payload.authenticate();
    }

    store.keys.check_key_slot_exists(data_key)?;
    if !store.db.has_stored_bytes(Cf::Payload, row_key)? {
        return Err(StoreError::PayloadLost);
    }
    Ok(())
}

/// The remedy for a lost object. An announced view can be decrypted again from its envelope, but a directly delivered one cannot.
/// This hub's own objects are recovered from the views that other hubs received.
fn choose_repair_for_lost_object(store: &Store, plan: &FsckOptions<'_>, log: &LogId, index: LeafIndex) -> RepairAction {
    let is_possible = match store.logs.entry(log, index) {
        _ if *log == plan.own => may_have_announced_view(store, log, index),
        Ok(entry) => entry.header.is_some(),
        Err(fault) => matches!(fault, StoreError::Gap { .. }),
    };
    if is_possible { RepairAction::Receive } else { RepairAction::Backup }
}

/// Whether a view was announced for this hub's object at `index`. That leaf is either its RELEASE, followed by key grants and
/// views, or a view itself if the object was recovered before.
fn may_have_announced_view(store: &Store, own: &LogId, index: LeafIndex) -> bool {
    let kind = |index: u64| store.logs.entry(own, LeafIndex(index)).map(|entry| entry.leaf.kind);
    matches!(kind(index.0), Ok(LeafKind::Publish))
        || (index.0 + 1..)
            .map(kind)
            .find(|kind| !matches!(kind, Ok(LeafKind::KeyGrant)))
            // If the leaf was lost to damage, assume that it was shared: peers that can resend it also have its envelope.
            .is_some_and(|kind| matches!(kind, Ok(LeafKind::Publish) | Err(StoreError::Gap { .. })))
}
