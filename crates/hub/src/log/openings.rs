//! Keeps the private data behind log commitments (openings) from being lost.
//!
//! One encrypted backup is made per time slot, and kept by other hubs. Until then, the openings of releases with a
//! direct view are in the [journal](crate::state::journal). No recipient gives such an opening back, and without it the
//! view cannot be withdrawn.

use std::collections::BTreeSet;

use cresset_crypto::envelope::{DirectRecipients, EncryptError, encrypt_direct};
use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, RelayScope};
use cresset_protocol::ids::{
    HeaderDigest, HubId, KeyPeriod, LeafIndex, LogId, NodeHash, SECONDS_PER_DAY, TreeSize, UnixSeconds,
};
use cresset_protocol::limits::{
    ASSOCIATES_MAX, BACKUP_BYTES_MAX, BACKUP_LEAVES_MAX, HEADER_BYTES_MAX, SHARE_BYTES_MAX,
};
use cresset_protocol::log::backup::{BackedUpLeaf, Backup, BackupError, keepers};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::slot::SlotShare;
use cresset_protocol::membership::associate::AssociateDataKind;
use cresset_provenance::{NewLeaf, StoreError};
use minicbor::{Decode, Encode};
use thiserror::Error;

use super::audiences::roster_key_context;
use super::records::BlindedRecord;
use super::{LocalLog, read_progress_mark, write_progress_mark};
use crate::tables::Table;

const ENTRIES_PER_READ: u64 = 1_024;
/// Bytes reserved in a backup for the time-slot leaf's metadata and for encoding overhead.
const FRAMING_BYTES: usize = 1 << 10;

const ROWS_MAX: usize = 1_024;
/// Small batches share a row up to this size.
const SHARED_ROW_BYTES_MAX: usize = 64 << 10;
/// How long an opening is kept whose leaf is not in the log: its append may be queued, refused or lost.
const UNLOGGED_SECONDS_MAX: u64 = SECONDS_PER_DAY;
/// A hub with this many unacknowledged deliveries is not relied on for backups.
const DELIVERIES_MAX: usize = 4_096;

/// The next backup, encrypted for a time-slot leaf.
pub struct NextLogBackup {
    /// The envelope's header. The time-slot leaf binds its digest.
    pub header: EnvelopeHeader,
    /// Body of its envelope.
    pub body: Vec<u8>,
    pub(crate) keepers: Vec<HubId>,
    /// The log size that it covers.
    to: TreeSize,
    /// Whether another backup is needed.
    pub more: bool,
}

/// Encrypts the private commitment openings since the last backup to the recovery key and the roster's auditors. `slot` is the
/// record of the time-slot leaf that will carry the backup.
pub fn encrypt_next_backup(local: &LocalLog, slot: &BlindedRecord) -> Result<NextLogBackup, LogBackupError> {
    let snapshot = local.membership.snapshot();
    let own = snapshot.roster.hub(&local.me).ok_or(LogBackupError::NotListed)?;
    let (backup, more) = collect_openings(local)?;

    // Statements that do not fit here are only in the next backup.
    let share_bytes = slot.opening.share.len();
    let payload = backup.to_payload_with_slot(share_bytes, &slot.audit).or_else(|_| backup.to_payload(share_bytes))?;

    // The hubs that keep it return it only to this hub.
    let draft = local.leaf_maker(false).draft_envelope(RelayScope::Nobody, &slot.opening, &payload);

    // The recovery key has no periods.
    let roster = roster_key_context(&snapshot, KeyPeriod(0));
    let auditors = snapshot.associates.iter().filter(|associate| associate.role.may_read(AssociateDataKind::Openings));
    let keys: Vec<_> =
        std::iter::once(&own.recovery_key).chain(auditors.map(|auditor| &auditor.encryption)).cloned().collect();
    let mut body = Vec::new();
    let header = encrypt_direct(&draft, &roster, DirectRecipients::Named(&keys), &mut body)?;
    Ok(NextLogBackup { header, body, keepers: backup_hubs_for_log(local, &local.id), to: backup.to, more })
}

/// Records that a backup is durably logged. If the record is lost, the next backup is only longer.
pub fn mark_backed_up(local: &LocalLog, backup: &NextLogBackup) -> Result<(), StoreError> {
    write_progress_mark(local, Table::OpeningBackups, backup.to.0)
}

/// Makes the next backup start at `first` or earlier.
fn rewind_backup_start(local: &LocalLog, first: LeafIndex) -> Result<(), StoreError> {
    write_progress_mark(local, Table::OpeningBackups, read_progress_mark(local, Table::OpeningBackups)?.min(first.0))
}

/// Hubs that keep a log's backups under the current roster.
pub(crate) fn backup_hubs_for_log(local: &LocalLog, log: &LogId) -> Vec<HubId> {
    let snapshot = local.membership.snapshot();
    let owner = snapshot.roster.hub_by_log(log).map(|hub| hub.id);
    let active = snapshot.active_hubs();
    let others = active.iter().filter(|hub| Some(hub.id) != owner && hub.jurisdiction.is_eea());
    keepers(log, others.map(|hub| hub.id))
}

/// Whether an envelope looks like a backup: few recipients, not relayed, and within the size limit.
pub(crate) fn may_be_backup(header: &EnvelopeHeader) -> bool {
    let terms = header.terms();
    let for_few_keys =
        matches!(&terms.addressing, Addressing::Direct { stanzas } if usize::from(stanzas.count) <= 1 + ASSOCIATES_MAX);
    for_few_keys && terms.relay == RelayScope::Nobody && terms.padded_bytes <= BACKUP_BYTES_MAX as u64
}

/// The stored form of a backup: header and body, since its leaf does not carry the header.
pub(crate) fn to_stored_bytes(header: &EnvelopeHeader, body: &[u8]) -> Vec<u8> {
    let wire = header.to_wire();
    let length = u16::try_from(wire.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes(), wire.as_slice(), body].concat()
}

/// Reverses [`to_stored_bytes`]; `None` if the header does not match the leaf's binding.
pub(crate) fn from_stored_bytes(
    local: &LocalLog,
    binding: &HeaderDigest,
    stored: &[u8],
) -> Option<(EnvelopeHeader, Vec<u8>)> {
    let (length, rest) = stored.split_first_chunk::<2>()?;
    let (wire, body) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    let header = EnvelopeHeader::from_wire(wire, &local.consortium, &local.id).ok()?;
    let is_valid = wire.len() <= HEADER_BYTES_MAX && header.digest() == *binding && header.check_body(body).is_ok();
    is_valid.then(|| (header, body.to_vec()))
}

/// Collects the private openings and audit parts of the leaves since the last backup, as many as fit into one. Also
/// returns whether leaves remain for another backup.
fn collect_openings(local: &LocalLog) -> Result<(Backup, bool), StoreError> {
    let size = local.size()?;
    let from = backed_up_size(local)?.min(size);

    let mut leaves = Vec::new();
    let mut position = from.0;
    let mut free_bytes = BACKUP_BYTES_MAX - FRAMING_BYTES;
    'pages: while position < size.0 {
        let entries = local.store.logs.entries(&local.id, position..(position + ENTRIES_PER_READ).min(size.0))?;
        if entries.is_empty() {
            break;
        }

        let _prefetch = local.store.prefetch_openings(&local.id, position..position + entries.len() as u64);
        for entry in &entries {
            if let Some(leaf) = load_private_parts(local, LeafIndex(position), entry)? {
                let needed = codec::encode(&leaf).len();
                if needed > free_bytes || leaves.len() == BACKUP_LEAVES_MAX {
                    break 'pages;
                }
                free_bytes -= needed;
                leaves.push(leaf);
            }
            position += 1;
        }
    }

    Ok((Backup { from: LeafIndex(from.0), to: TreeSize(position), leaves }, position < size.0))
}

/// What must be backed up of a leaf, if anything. Public openings are replicated with the log.
fn load_private_parts(local: &LocalLog, index: LeafIndex, entry: &Entry) -> Result<Option<BackedUpLeaf>, StoreError> {
    if entry.leaf.kind.opening_is_public() {
        return Ok(None);
    }
    let Some(opening) = local.store.logs.opening(&local.id, index)? else { return Ok(None) };
    Ok(Some(BackedUpLeaf { index, opening, audit: local.store.logs.audit_part(&local.id, index)? }))
}

/// Size of the log up to which its commitment openings are backed up.
pub fn backed_up_size(local: &LocalLog) -> Result<TreeSize, StoreError> {
    read_progress_mark(local, Table::OpeningBackups).map(TreeSize)
}

/// Why a backup of the log's private commitment openings cannot be created.
#[derive(Debug, Error)]
pub enum LogBackupError {
    /// The roster names no recovery key for this hub.
    #[error("the roster does not list this hub")]
    NotListed,
    /// The backup cannot be encoded.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup cannot be encrypted.
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The private data of a leaf that may have no index yet.
#[derive(Encode, Decode)]
pub(crate) struct JournaledOpening {
    #[n(0)]
    leaf: NodeHash,
    #[n(1)]
    time: UnixSeconds,
    #[n(2)]
    opening: Opening,
    #[n(3)]
    audit: Option<AuditPart>,
}

impl JournaledOpening {
    /// `None` if the leaf has no private opening.
    pub(crate) fn from_new_leaf(new: &NewLeaf) -> Option<Self> {
        let leaf = &new.entry.leaf;
        Some(Self { leaf: leaf.hash(), time: leaf.time, opening: new.opening.clone()?, audit: new.audit.clone() })
    }
}

/// Journals openings in one write. Returns `false` if there is no room.
pub(crate) fn add_openings(local: &LocalLog, mut openings: Vec<JournaledOpening>) -> Result<bool, StoreError> {
    let bytes = codec::encode(&openings).len();
    if bytes > BACKUP_BYTES_MAX {
        return Ok(false);
    }

    let mut number = local.state.opening_row.lock();
    let stored = read_row(local, &number.to_string())?;
    if stored.is_empty() || codec::encode(&stored).len() + bytes <= SHARED_ROW_BYTES_MAX {
        openings.extend(stored);
    } else {
        let used = BTreeSet::from_iter(Table::Openings.open(&local.store).list_names("")?);
        let Some(free) = (0..ROWS_MAX).find(|free| !used.contains(&free.to_string())) else { return Ok(false) };
        *number = free;
    }

    write_or_delete_row(local, &number.to_string(), &openings)?;
    Ok(true)
}

/// Stores the journaled openings that a restore has lost, if their leaves are back. The caller applies erasures afterwards.
pub(crate) fn restore_lost_openings(local: &LocalLog) -> Result<(), StoreError> {
    let logs = &local.store.logs;
    let _turn = local.state.opening_row.lock();

    for name in Table::Openings.open(&local.store).list_names("")? {
        // Find the openings whose leaves are in the log, but lack their private data.
        let mut lost = Vec::new();
        for JournaledOpening { leaf, opening, audit, .. } in read_row(local, &name)? {
            if let Some(index) = logs.index_of(&local.id, &leaf)?
                && logs.audit_part(&local.id, index)?.is_none()
            {
                lost.push(BackedUpLeaf { index, opening, audit });
            }
        }

        if let Some(first) = lost.iter().map(|leaf| leaf.index).min() {
            // A backup since the restore has skipped these leaves.
            let _backing_up = local.state.backing_up.lock();
            rewind_backup_start(local, first)?;
            logs.put_backed_up(&local.id, &lost)?;
        }
    }
    Ok(())
}

/// Drops the openings whose backup another hub has acknowledged. The backups before the signed leaf `slot` reach up to `covered`.
pub(crate) fn prune_backed_up_openings(local: &LocalLog, covered: TreeSize, slot: LeafIndex) -> Result<(), StoreError> {
    if Table::Openings.open(&local.store).is_empty()? {
        return Ok(());
    }

    let logs = &local.store.logs;
    let acknowledged = find_start_of_acknowledged_backups(local, slot)?..covered.0;
    let now = local.confirmed_now();

    remove_matching_openings(local, |journaled| {
        let Some(index) = logs.index_of(&local.id, &journaled.leaf)? else {
            return Ok(now.0.saturating_sub(journaled.time.0) > UNLOGGED_SECONDS_MAX);
        };

        // After a restore, an opening stays until it has been imported and backed up again.
        Ok(acknowledged.contains(&index.0)
            && index.0 < backed_up_size(local)?.0
            && logs.audit_part(&local.id, index)?.is_some())
    })
}

/// Drops the opening of an erased leaf.
pub(super) fn remove_opening_of_leaf(local: &LocalLog, leaf: &NodeHash) -> Result<(), StoreError> {
    remove_matching_openings(local, |kept| Ok(kept.leaf == *leaf))
}

/// The index after which one hub has acknowledged every backup before `slot`.
fn find_start_of_acknowledged_backups(local: &LocalLog, slot: LeafIndex) -> Result<u64, StoreError> {
    let mut lowest = slot.0;
    for keeper in backup_hubs_for_log(local, &local.id) {
        let deliveries = local.store.queues.deliveries_to(&keeper, DELIVERIES_MAX)?;
        if deliveries.len() == DELIVERIES_MAX {
            continue;
        }

        let mut newest = 0;
        for index in deliveries.iter().filter_map(|(_, delivery)| delivery.index).filter(|index| *index < slot) {
            let opening = local.store.logs.opening(&local.id, index)?;
            if opening.is_some_and(|opening| codec::decode::<SlotShare>(&opening.share, SHARE_BYTES_MAX).is_ok()) {
                newest = index.0.max(newest);
            }
        }
        lowest = lowest.min(newest);
    }
    Ok(lowest)
}

fn remove_matching_openings(
    local: &LocalLog,
    is_obsolete: impl Fn(&JournaledOpening) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    for name in Table::Openings.open(&local.store).list_names("")? {
        let _turn = local.state.opening_row.lock();
        let stored = read_row(local, &name)?;
        let count = stored.len();

        let mut rest = Vec::new();
        for opening in stored {
            if !is_obsolete(&opening)? {
                rest.push(opening);
            }
        }
        if rest.len() < count {
            write_or_delete_row(local, &name, &rest)?;
        }
    }
    Ok(())
}

fn read_row(local: &LocalLog, name: &str) -> Result<Vec<JournaledOpening>, StoreError> {
    Ok(Table::Openings.open(&local.store).get_cbor(name)?.unwrap_or_default())
}

fn write_or_delete_row(local: &LocalLog, name: &str, openings: &[JournaledOpening]) -> Result<(), StoreError> {
    let row = (!openings.is_empty()).then(|| codec::encode(&openings));
    Table::Openings.open(&local.store).commit(name, row)
}
