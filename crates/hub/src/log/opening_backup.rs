//! Encrypted backups of the private data behind log commitments (openings). One is made per time slot and kept by other hubs.

use cresset_crypto::envelope::{DirectRecipients, EncryptError, encrypt_direct};
use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, RelayScope};
use cresset_protocol::ids::{HeaderDigest, HubId, KeyPeriod, LeafIndex, LogId, TreeSize};
use cresset_protocol::limits::{ASSOCIATES_MAX, BACKUP_BYTES_MAX, BACKUP_LEAVES_MAX, HEADER_BYTES_MAX};
use cresset_protocol::log::backup::{BackedUpLeaf, Backup, BackupError, keepers};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::membership::associate::AssociateDataKind;
use cresset_provenance::StoreError;
use thiserror::Error;

use super::audiences::roster_key_context;
use super::records::BlindedRecord;
use super::{LocalLog, read_progress_mark, write_progress_mark};
use crate::tables::Table;

const ENTRIES_PER_READ: u64 = 1_024;
/// Bytes reserved in a backup for the time-slot leaf's metadata and for encoding overhead.
const FRAMING_BYTES: usize = 1 << 10;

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
pub(super) fn rewind_backup_start(local: &LocalLog, first: LeafIndex) -> Result<(), StoreError> {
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
    let size = local.store.logs.log_size(&local.id)?;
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
