//! Backups of a hub's private log records (commitment openings), encrypted to its recovery key and stored by other hubs.
//!
//! Each slot leaf binds a backup, even an empty one. This module encodes and decodes the content, which is sent in a direct
//! envelope (`protocol-spec/02-log.md`, "Opening backups").

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::domain;
use crate::envelope::plaintext_bytes;
use crate::ids::{HubId, LeafIndex, LogId, TreeSize};
use crate::limits::{BACKUP_BYTES_MAX, BACKUP_KEEPERS, BACKUP_LEAVES_MAX};
use crate::log::record::{AuditPart, Opening};

/// A backup of the private records (commitment openings) of a range of log leaves.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Backup {
    /// First leaf covered.
    #[n(0)]
    pub from: LeafIndex,
    /// End of the covered range, exclusive.
    #[n(1)]
    pub to: TreeSize,
    /// The private data of the leaves in the range, sorted by index.
    #[n(2)]
    pub leaves: Vec<BackedUpLeaf>,
}

/// The private data of one leaf, which cannot be recovered from the public log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BackedUpLeaf {
    #[n(0)]
    pub index: LeafIndex,
    #[n(1)]
    pub opening: Opening,
    /// Its audit part, if it has one.
    #[n(2)]
    pub audit: Option<AuditPart>,
}

/// Smallest plaintext of a backup's envelope.
const PLAINTEXT_BYTES_MIN: usize = 4_096;
const LENGTH_BYTES: usize = 4;
/// The extension key of the slot leaf's own audit part.
const SLOT_AUDIT_KEY: u32 = 1000;

impl Backup {
    /// Encodes as u32 length || encoding || zeros, padded so that the envelope's plaintext length is a power of two. `share_bytes`
    /// is the length of the slot leaf's share, which is sent in the same envelope.
    ///
    /// # Errors
    /// [`BackupError::TooLarge`].
    pub fn to_payload(&self, share_bytes: usize) -> Result<Vec<u8>, BackupError> {
        self.frame_and_pad_payload(&codec::encode(self), share_bytes)
    }

    /// Like [`Backup::to_payload`], with the audit part of the slot leaf that carries the backup. Otherwise only the next backup has
    /// that part, so a lost disk takes the last slot's statements with it. Earlier releases ignore it.
    ///
    /// # Errors
    /// [`BackupError::TooLarge`].
    pub fn to_payload_with_slot(&self, share_bytes: usize, slot: &AuditPart) -> Result<Vec<u8>, BackupError> {
        let mut encoded = codec::encode(self);
        // The first byte of a small map holds the number of its entries. The new key sorts last.
        if let Some(head) = encoded.first_mut() {
            *head += 1;
        }
        encoded.extend(codec::encode(&SLOT_AUDIT_KEY));
        encoded.extend(codec::encode(slot));

        self.frame_and_pad_payload(&encoded, share_bytes)
    }

    /// The audit part that [`Backup::to_payload_with_slot`] added, if it belongs to the slot leaf with this opening.
    pub fn slot_audit(payload: &[u8], slot: &Opening) -> Option<AuditPart> {
        #[derive(Decode)]
        #[cbor(map)]
        struct Extensions {
            #[n(1000)]
            slot_audit: Option<AuditPart>,
        }

        let extensions: Extensions = minicbor::decode(payload.get(LENGTH_BYTES..)?).ok()?;
        extensions.slot_audit.filter(|audit| audit.check(slot).is_ok())
    }

    fn frame_and_pad_payload(&self, encoded: &[u8], share_bytes: usize) -> Result<Vec<u8>, BackupError> {
        let needed = LENGTH_BYTES + encoded.len();
        let too_large = || BackupError::TooLarge { leaves: self.leaves.len(), bytes: needed };
        if self.leaves.len() > BACKUP_LEAVES_MAX {
            return Err(too_large());
        }

        let payload_bytes = padded_payload_len(needed, share_bytes).ok_or_else(too_large)?;
        let length = u32::try_from(encoded.len()).map_err(|_| too_large())?;

        let mut out = Vec::with_capacity(payload_bytes);
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(encoded);
        out.resize(payload_bytes, 0);
        Ok(out)
    }

    /// Reads what [`Backup::to_payload`] made.
    pub fn from_payload(payload: &[u8]) -> Result<Self, BackupError> {
        let (length, rest) = payload.split_first_chunk::<LENGTH_BYTES>().ok_or(BackupError::Padding)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| BackupError::Padding)?;
        let (encoded, zeros) = rest.split_at_checked(length).ok_or(BackupError::Padding)?;
        if zeros.iter().any(|byte| *byte != 0) {
            return Err(BackupError::Padding);
        }

        let backup: Self = codec::decode(encoded, BACKUP_BYTES_MAX)?;
        let ascending = backup.leaves.is_sorted_by(|a, b| a.index < b.index);
        let within = backup.leaves.iter().all(|leaf| backup.from <= leaf.index && leaf.index.0 < backup.to.0);
        if ascending && within { Ok(backup) } else { Err(BackupError::Order) }
    }
}

/// The smallest payload length of at least `needed` bytes that makes the plaintext length a power of two.
fn padded_payload_len(needed: usize, share_bytes: usize) -> Option<usize> {
    let overhead = plaintext_bytes(share_bytes, 0);
    let mut plaintext = PLAINTEXT_BYTES_MIN;
    while plaintext <= BACKUP_BYTES_MAX {
        // The size of the CBOR head depends on the payload length, so try the nearby lengths for an exact fit.
        let longest = plaintext.saturating_sub(overhead);
        let fitting = (longest.saturating_sub(8)..=longest).find(|len| plaintext_bytes(share_bytes, *len) == plaintext);
        if let Some(len) = fitting.filter(|len| *len >= needed) {
            return Some(len);
        }
        plaintext *= 2;
    }
    None
}

/// Selects the hubs that store a log's backups, by rendezvous hashing: the highest values of SHA-256(label || log id || hub id)
/// win. `hubs` must not include the log's owner.
pub fn keepers(log: &LogId, hubs: impl IntoIterator<Item = HubId>) -> Vec<HubId> {
    let mut ranked: Vec<([u8; 32], HubId)> =
        hubs.into_iter().map(|hub| (domain::KEEPER.digest(&[&log.0, &hub.0]), hub)).collect();
    ranked.sort_unstable_by(|a, b| b.cmp(a));
    ranked.into_iter().take(BACKUP_KEEPERS).map(|(_, hub)| hub).collect()
}

/// Why a backup cannot be made or read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BackupError {
    /// Too much data for one backup.
    #[error("{leaves} private log records with {bytes} bytes are too many for one backup")]
    TooLarge {
        leaves: usize,
        /// Encoded bytes.
        bytes: usize,
    },
    /// Length and padding do not fit.
    #[error("backup is not padded as specified")]
    Padding,
    /// Leaves out of order or out of the range.
    #[error("leaves of a backup are out of order")]
    Order,
    /// Not a backup.
    #[error("malformed backup")]
    Codec(#[from] CodecError),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::record::{Blinding, empty_audit};

    fn leaf(index: u64) -> BackedUpLeaf {
        let audit = empty_audit(Blinding::new([2; 32]));
        let opening = Opening { r: Blinding::new([1; 32]), share: vec![7; 40], inner_mac: audit.inner_mac() };
        BackedUpLeaf { index: LeafIndex(index), opening, audit: Some(audit) }
    }

    fn backup(leaves: impl IntoIterator<Item = u64>) -> Backup {
        Backup { from: LeafIndex(3), to: TreeSize(9_000), leaves: leaves.into_iter().map(leaf).collect() }
    }

    #[test]
    fn the_plaintext_has_a_power_of_two_of_bytes() {
        let check = |count: u64, plaintext: usize| {
            let made = backup(3..3 + count);
            let payload = made.to_payload(50).unwrap();
            assert_eq!((plaintext_bytes(50, payload.len()), Backup::from_payload(&payload)), (plaintext, Ok(made)));
        };
        check(0, 4_096);
        check(1, 4_096);
        check(20, 4_096);
        check(30, 8_192);
        check(300, 65_536);
        check(500, 131_072);
        assert!(matches!(backup(3..8_196).to_payload(0), Err(BackupError::TooLarge { leaves: 8_193, .. })));
    }

    #[test]
    fn the_audit_part_of_the_slot_is_an_extension() {
        let made = backup([4, 5]);
        let slot = leaf(6);
        let payload = made.to_payload_with_slot(50, slot.audit.as_ref().unwrap()).unwrap();

        assert_eq!(Backup::slot_audit(&payload, &slot.opening), slot.audit);
        assert_eq!(Backup::slot_audit(&made.to_payload(50).unwrap(), &slot.opening), None);
        assert_eq!(Backup::from_payload(&payload), Ok(made));

        let other = Opening { inner_mac: empty_audit(Blinding::new([3; 32])).inner_mac(), ..slot.opening };
        assert_eq!(Backup::slot_audit(&payload, &other), None);
    }

    #[test]
    fn every_departure_is_refused() {
        let good = backup([4, 5]).to_payload(0).unwrap();
        let check = |payload: &[u8], expected: fn(&BackupError) -> bool| {
            assert!(Backup::from_payload(payload).is_err_and(|error| expected(&error)));
        };
        check(&good[..3], |error| *error == BackupError::Padding);
        check(&good[..100], |error| *error == BackupError::Padding);
        check(&[&good[..good.len() - 1], &[1]].concat(), |error| *error == BackupError::Padding);
        check(&[&[0, 0, 0, 1], &good[4..]].concat(), |error| {
            matches!(error, BackupError::Padding | BackupError::Codec(_))
        });
        for wrong in [backup([5, 4]), backup([4, 4]), backup([2]), backup([9_000])] {
            check(&wrong.to_payload(0).unwrap(), |error| *error == BackupError::Order);
        }
    }

    #[test]
    fn a_hub_that_leaves_moves_only_its_own_place() {
        let log = LogId([5; 32]);
        let hub = |n: u8| HubId([n; 16]);
        let all = keepers(&log, (0..10).map(hub));
        assert_eq!(all.len(), BACKUP_KEEPERS);
        let without = keepers(&log, (0..10).map(hub).filter(|hub| *hub != all[1]));
        assert_eq!((without[0], without[1]), (all[0], all[2]));
        assert_eq!(keepers(&log, [hub(1)]), [hub(1)]);
        assert_ne!(keepers(&LogId([6; 32]), (0..10).map(hub)), all);
    }
}
