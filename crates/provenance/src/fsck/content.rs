//! Checks everything except the logs: indexes, envelopes, objects and the remaining column families.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, NodeHash};
use cresset_protocol::log::leaf::{Leaf, LeafKind};

use super::report::{DamageKind, FsckReport, RepairAction, StoreFinding, StorePart};
use super::{FsckOptions, FsckProgress};
use crate::catalog::rebuild;
use crate::db::{Row, decode_row};
use crate::envelopes::{EnvelopeRetention, StatusRow};
use crate::erasure::DataKeyId;
use crate::error::{Result, StoreError};
use crate::large::CiphertextReader;
use crate::logs::leaf_index::{by_hash, by_header, log_of_header_key};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::{Cf, Key, LogNumber, last_number};
use crate::store::Store;

/// The index rows and log sizes implied by the leaves.
#[derive(Default)]
pub(super) struct ExpectedIndexes {
    pub(super) indexes: IndexChecksum,
    pub(super) extents: BTreeMap<LogNumber, u64>,
}

/// An order-independent checksum of a set of index rows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct IndexChecksum {
    count: u64,
    sum: u64,
}

impl IndexChecksum {
    pub(super) fn add(&mut self, log: LogNumber, index: LeafIndex, leaf: &Leaf, has_header: bool) {
        self.add_hash(log, index, &leaf.hash());
        if has_header {
            self.row(Cf::LeafByHeader, by_header(leaf.binding.as_bytes(), log, index).as_ref());
        }
    }

    pub(super) fn add_hash(&mut self, log: LogNumber, index: LeafIndex, hash: &NodeHash) {
        self.row(Cf::LeafByHash, by_hash(log, hash.as_bytes(), index).as_ref());
    }

    fn row(&mut self, cf: Cf, key: &[u8]) {
        let mut hasher = DefaultHasher::new();
        hasher.write(cf.name().as_bytes());
        hasher.write(key);
        self.count += 1;
        self.sum = self.sum.wrapping_add(hasher.finish());
    }
}

pub(super) fn check(store: &Store, plan: &FsckOptions<'_>, expected: &ExpectedIndexes, report: &mut FsckReport) {
    if indexes(store, expected).is_none_or(|found| found != expected.indexes) {
        report.add(WRONG_INDEX);
    }
    envelopes(store, plan, report);
    objects(store, plan, report);
    // Rows that cannot be read at all are reported below.
    if store.check_documents().is_ok() && store.unreadable().documents > 0 {
        report.add(StoreFinding::lost(Cf::Document.name()));
    }
    for cf in Cf::ALL.iter().filter(|cf| !LOOKED_AT.contains(cf)) {
        if let Some(Err(fault)) = store.db.scan(*cf, &[], None).find(Result::is_err) {
            report.add(StoreFinding::rows(cf.name(), &fault));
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
fn indexes(store: &Store, expected: &ExpectedIndexes) -> Option<IndexChecksum> {
    let mut found = IndexChecksum::default();
    for cf in [Cf::LeafByHash, Cf::LeafByHeader] {
        for row in store.db.scan(cf, &[], None) {
            let (key, _) = row.ok()?;
            let log = if cf == Cf::LeafByHash { key.first_chunk::<4>().copied() } else { log_of_header_key(&key) };
            let log = LogNumber(u32::from_be_bytes(log?));
            if expected.extents.get(&log).is_none_or(|extent| last_number(&key) < Some(*extent)) {
                found.row(cf, &key);
            }
        }
    }
    Some(found)
}

/// Checks that every stored envelope can be read and matches its header in the log.
fn envelopes(store: &Store, options: &FsckOptions<'_>, report: &mut FsckReport) {
    for row in store.db.scan(Cf::EnvelopeMeta, &[], None) {
        let (digest, status) = match row.and_then(decode_envelope_status) {
            Ok(decoded) => decoded,
            Err(error) => return report.add(StoreFinding::rows(Cf::EnvelopeMeta.name(), &error)),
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
        let Some(fault) = find_envelope_damage(store, options, &digest) else { continue };

        // Peers can supply the envelope again only if a leaf announced it.
        let leaf = store.logs.locate_header(&digest).ok().flatten();
        let remedy = if leaf.is_some() { RepairAction::Receive } else { RepairAction::Backup };
        let range = leaf.map(|(_, index)| index.0..index.0 + 1);
        report.add(StoreFinding { log: leaf.map(|(log, _)| log), part: StorePart::Envelopes, range, fault, remedy });
    }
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
        Err(error) => return Some(DamageKind::of(&error)),
    };

    match is_body_of(store, options, digest, body) {
        Ok(true) => None,
        Ok(false) => Some(DamageKind::Wrong),
        Err(error) => Some(DamageKind::of(&error)),
    }
}

/// A directly delivered envelope has no header in the log, so only RocksDB's checksum covers it.
fn is_body_of(
    store: &Store,
    plan: &FsckOptions<'_>,
    digest: &HeaderDigest,
    mut body: CiphertextReader<'_>,
) -> Result<bool> {
    let Some(header) = header_of(store, plan, digest) else {
        body.each(|_| {})?;
        return Ok(true);
    };

    let mut digester = header.terms().layout().digester();
    body.each(|bytes| digester.update(bytes))?;
    Ok(header.check_digested(digester).is_ok())
}

/// Also `None` for a header of an unknown future version, which is still replicated.
fn header_of(store: &Store, plan: &FsckOptions<'_>, digest: &HeaderDigest) -> Option<EnvelopeHeader> {
    let (log, index) = store.logs.locate_header(digest).ok()??;
    EnvelopeHeader::from_wire(&store.logs.entry(&log, index).ok()?.header?, &plan.consortium, &log).ok()
}

/// Whether a version that is not erased lacks its catalog entry. Rows that cannot be read are reported with their family.
fn lacks_entry(store: &Store, key: &[u8]) -> bool {
    // The node may have erased it since the scan began.
    let is_live = || {
        store.db.get_row::<ObjectRecord>(Cf::Object, key).ok().flatten().and_then(|record| record.data_key).is_some()
    };
    rebuild::lacks_entry(&store.db, &Key::bytes(key)).unwrap_or(false) && is_live()
}

/// Checks that every object that was not erased has a catalog entry and a readable payload.
fn objects(store: &Store, options: &FsckOptions<'_>, report: &mut FsckReport) {
    let mut is_catalog_sound = true;
    for row in store.db.scan(Cf::Object, &[], None) {
        let decoded = row.and_then(|(key, value)| Ok((key, decode_row::<ObjectRecord>(Cf::Object, &value)?)));
        let (key, record) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => return report.add(StoreFinding::rows(Cf::Object.name(), &error)),
        };
        report.objects += 1;
        (options.progress)(FsckProgress { part: "objects", done: report.objects, total: None });

        let object = record.object;
        let Some(id) = record.data_key else { continue };
        // A repair rebuilds the whole catalog, so one finding is enough.
        if is_catalog_sound && lacks_entry(store, &key) {
            is_catalog_sound = false;
            report.add(WRONG_INDEX);
        }

        let checked = check_payload(store, &object, &key, id);
        store.keys.note_read(EncryptedItem::Object(object), &checked);
        let fault = match checked {
            // Erased after the backup that this database came from: a repair must not bring it back.
            Ok(()) | Err(StoreError::Erased) => continue,
            Err(StoreError::PayloadLost) => DamageKind::Missing,
            Err(fault) => DamageKind::of(&fault),
        };

        let remedy = lost_object_remedy(store, options, &object.log, object.index);
        let range = Some(object.index.0..object.index.0 + 1);
        report.add(StoreFinding { log: Some(object.log), part: StorePart::Objects, range, fault, remedy });
    }
}

/// Decrypts a payload if data keys are attached. Otherwise only checks that the payload and its key exist.
fn check_payload(store: &Store, object: &ObjectRef, row_key: &[u8], data_key: DataKeyId) -> Result<()> {
    if store.keys.data_keys().is_ok() {
        let Some(payload) = store.objects.read_payload(object)? else { return Ok(()) };
        return payload.check();
    }

    store.keys.check_locked_key(data_key)?;
    if !store.db.holds(Cf::Payload, row_key)? {
        return Err(StoreError::PayloadLost);
    }
    Ok(())
}

/// The remedy for a lost object. An announced view can be decrypted again from its envelope, but a directly delivered one cannot.
/// This hub's own objects are recovered from the views that other hubs received.
fn lost_object_remedy(store: &Store, plan: &FsckOptions<'_>, log: &LogId, index: LeafIndex) -> RepairAction {
    let is_possible = match store.logs.entry(log, index) {
        _ if *log == plan.own => was_shared(store, log, index),
        Ok(entry) => entry.header.is_some(),
        Err(fault) => matches!(fault, StoreError::Gap { .. }),
    };
    if is_possible { RepairAction::Receive } else { RepairAction::Backup }
}

/// Whether a view was announced for this hub's object at `index`. That leaf is either its RELEASE, followed by key grants and
/// views, or a view itself if the object was recovered before.
fn was_shared(store: &Store, own: &LogId, index: LeafIndex) -> bool {
    let kind = |index: u64| store.logs.entry(own, LeafIndex(index)).map(|entry| entry.leaf.kind);
    matches!(kind(index.0), Ok(LeafKind::Publish))
        || (index.0 + 1..)
            .map(kind)
            .find(|kind| !matches!(kind, Ok(LeafKind::KeyGrant)))
            // If the leaf was lost to damage, assume that it was shared: peers that can resend it also have its envelope.
            .is_some_and(|kind| matches!(kind, Ok(LeafKind::Publish) | Err(StoreError::Gap { .. })))
}
