//! Stores this hub's and other hubs' encrypted envelopes by header digest, with retention and erasure.

mod relayed;

use std::io::Write;
use std::sync::Arc;

use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::db::{Batch, Db, StoredBytes};
use crate::error::{Result, StoreError};
use crate::keys::Keys;
use crate::large::{CiphertextReader, MEMORY_BYTES_MAX, SpoolWriter, SpooledBytes};
use crate::logs::Logs;
use crate::objects::EnvelopeKey;
use crate::schema::{Cf, Key};

pub(crate) use relayed::RelayedEnvelope;

/// The leaf whose stored object an envelope is re-encrypted from.
#[derive(Debug, Encode, Decode)]
#[cbor(array)]
pub(crate) struct EnvelopeSourceLeaf {
    #[n(0)]
    pub(crate) log: u32,
    #[n(1)]
    pub(crate) index: LeafIndex,
    #[n(2)]
    pub(crate) key: EnvelopeKey,
}

/// Why an envelope is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum EnvelopeRetention {
    /// Published by this hub: kept until an ERASE log entry names it.
    #[n(0)]
    Own,
    /// Published by another hub: kept until its retention ends.
    #[n(1)]
    Foreign,
    /// Destroyed after a WITHDRAW or ERASE: never accepted or served again.
    #[n(2)]
    Erased,
    /// An encrypted backup of another hub's private log records (commitment openings): kept indefinitely.
    #[n(3)]
    Kept,
}

/// The storage status of an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EnvelopeStatus {
    /// Why the envelope is stored, or that it was erased.
    #[n(0)]
    pub holding: EnvelopeRetention,
    /// Length in bytes.
    #[n(1)]
    pub len: u64,
    /// When the envelope expires, if another hub published it.
    #[n(2)]
    pub expires: Option<UnixSeconds>,
}

/// A row of [`Cf::EnvelopeMeta`]: an [`EnvelopeStatus`], and the source of an envelope whose bytes are not stored.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct StatusRow {
    #[n(0)]
    pub(crate) holding: EnvelopeRetention,
    #[n(1)]
    len: u64,
    #[n(2)]
    pub(crate) expires: Option<UnixSeconds>,
    #[n(3)]
    pub(crate) source: Option<EnvelopeSourceLeaf>,
}

/// Stores encrypted messages (envelopes): this hub's own, those it relays, and backups that it keeps for other hubs.
pub struct Envelopes {
    pub(crate) db: Arc<Db>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) keys: Arc<Keys>,
}

impl Envelopes {
    /// Deletes another hub's envelope that no longer matches its header, so that the next copy received is stored.
    pub fn drop_damaged_envelope(&self, header: &HeaderDigest) -> Result<()> {
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        if self.status(header)?.is_some_and(|status| status.holding == EnvelopeRetention::Foreign) {
            batch.delete_stored_bytes(Cf::Envelope, header)?;
        }
        batch.commit_unsynced()
    }

    /// Removes another hub's envelope from the disk. Unlike an erased one, it can be fetched again.
    pub fn discard_foreign_envelope(&self, header: &HeaderDigest) -> Result<()> {
        let commit = self.db.lock_commit();
        let Some(EnvelopeStatus { holding: EnvelopeRetention::Foreign, expires, .. }) = self.status(header)? else {
            return Ok(());
        };

        let mut batch = self.db.new_batch();
        if let Some(expires) = expires {
            batch.delete(Cf::EnvelopeExpiry, Key::from_number(expires.0).append(header.as_bytes()));
        }
        batch.delete_stored_bytes(Cf::Envelope, header)?;
        batch.delete(Cf::EnvelopeMeta, header);
        batch.commit()?;
        drop(commit);

        self.db.compact(Cf::Envelope, header.as_bytes());
        Ok(())
    }

    /// Stores another hub's encrypted backup of the private records of `log`. `bytes` holds the header and the envelope.
    pub fn keep_backup(&self, log: &LogId, header: &HeaderDigest, bytes: &[u8]) -> Result<()> {
        let _commit = self.db.lock_commit();
        if self.status(header)?.is_some() {
            return Ok(());
        }
        let mut batch = self.db.new_batch();
        let status = EnvelopeStatus { holding: EnvelopeRetention::Kept, len: bytes.len() as u64, expires: None };
        batch.put(Cf::Envelope, header, Key::from_bytes(log.as_bytes()).append(bytes));
        batch.put_row(Cf::EnvelopeMeta, header, &status);
        batch.commit()
    }

    /// Returns another hub's encrypted backup of private log records, with the log that it belongs to.
    pub fn kept_backup(&self, header: &HeaderDigest) -> Result<Option<(LogId, Vec<u8>)>> {
        if self.status(header)?.is_none_or(|status| status.holding != EnvelopeRetention::Kept) {
            return Ok(None);
        }
        let row = self.db.get(Cf::Envelope, header)?;
        let split = row.as_deref().and_then(|row| row.split_first_chunk::<{ LogId::LEN }>());
        Ok(split.map(|(log, bytes)| (LogId(*log), bytes.to_vec())))
    }

    /// Stores one of this hub's envelopes that was recovered from a peer. The caller has verified it against its header.
    ///
    /// # Errors
    /// [`StoreError::Erased`] if the envelope was withdrawn or erased.
    pub fn take_back_envelope(&self, header: &HeaderDigest, bytes: SpooledBytes) -> Result<()> {
        let bytes = self.spool_if_large(bytes)?;
        let _commit = self.db.lock_commit();
        if self.is_erased(header)? {
            return Err(StoreError::Erased);
        }
        let mut batch = self.db.new_batch();
        Self::put_own_envelope(&mut batch, header, &bytes)?;
        batch.commit()
    }

    /// An envelope's whole bytes; [`Envelopes::envelope_reader`] reads them piece by piece.
    pub fn envelope(&self, header: &HeaderDigest) -> Result<Option<Vec<u8>>> {
        Ok(self.envelope_range(header, 0, u64::MAX)?.map(|(_, bytes)| bytes))
    }

    /// Returns a seekable reader for an envelope.
    pub fn envelope_reader(&self, header: &HeaderDigest) -> Result<Option<CiphertextReader<'static>>> {
        Ok(match self.db.get_stored_bytes(Cf::Envelope, header)? {
            Some(StoredBytes::Whole(bytes)) => Some(CiphertextReader::from_bytes(bytes.into())),
            Some(StoredBytes::Pieces(pieces)) => Some(CiphertextReader::from_pieces(Arc::clone(&self.db), pieces)),
            None => self.reencrypt_envelope(header)?.map(|bytes| CiphertextReader::from_bytes(bytes.into())),
        })
    }

    /// Returns an envelope's total length and up to `length` bytes at `offset`. Reads only the pieces needed.
    pub fn envelope_range(&self, header: &HeaderDigest, offset: u64, length: u64) -> Result<Option<(u64, Vec<u8>)>> {
        let Some(mut reader) = self.envelope_reader(header)? else { return Ok(None) };
        match reader.read_range(offset, length) {
            Ok(bytes) => Ok(Some((reader.len(), bytes))),
            // It expired or was erased meanwhile.
            Err(_) if !self.holds_envelope(header)? => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// Whether an envelope's bytes are stored, or can be re-encrypted from its object. An envelope can have a status but no bytes.
    pub fn holds_envelope(&self, header: &HeaderDigest) -> Result<bool> {
        Ok(self.db.has_stored_bytes(Cf::Envelope, header)? || self.reencrypt_envelope(header)?.is_some())
    }

    /// Whether and why an envelope is held.
    pub fn status(&self, header: &HeaderDigest) -> Result<Option<EnvelopeStatus>> {
        let row = self.db.get_row::<StatusRow>(Cf::EnvelopeMeta, header)?;
        Ok(row.map(|StatusRow { holding, len, expires, .. }| EnvelopeStatus { holding, len, expires }))
    }

    /// Whether an envelope was destroyed for good.
    pub fn is_erased(&self, header: &HeaderDigest) -> Result<bool> {
        Ok(self.status(header)?.is_some_and(|status| status.holding == EnvelopeRetention::Erased))
    }

    /// Erases an envelope, even one not yet received. It is never fetched, stored or served again.
    pub fn erase_envelope(&self, header: &HeaderDigest) -> Result<()> {
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        self.stage_envelope_erasure(&mut batch, header)?;
        batch.commit()?;
        self.db.compact(Cf::Envelope, header.as_bytes());
        Ok(())
    }

    /// Erases several envelopes in one write, skipping those that are already erased.
    pub fn erase_envelopes(&self, headers: &[HeaderDigest]) -> Result<()> {
        let commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        let mut to_compact = Vec::<&HeaderDigest>::new();
        let mut is_changed = false;
        for header in headers {
            if !self.is_erased(header)? {
                is_changed = true;
                if self.stage_envelope_erasure(&mut batch, header)? {
                    to_compact.push(header);
                }
            }
        }

        if is_changed {
            batch.commit()?;
        }
        drop(commit);
        to_compact.into_iter().for_each(|header| self.db.compact(Cf::Envelope, header.as_bytes()));
        Ok(())
    }

    /// Adds an erasure to `batch`. Returns whether bytes were stored, which remain on disk until a compaction.
    pub(crate) fn stage_envelope_erasure(&self, batch: &mut Batch<'_>, header: &HeaderDigest) -> Result<bool> {
        if let Some(expires) = self.status(header)?.and_then(|status| status.expires) {
            batch.delete(Cf::EnvelopeExpiry, Key::from_number(expires.0).append(header.as_bytes()));
        }
        batch.delete_stored_bytes(Cf::Envelope, header)?;
        let status = EnvelopeStatus { holding: EnvelopeRetention::Erased, len: 0, expires: None };
        batch.put_row(Cf::EnvelopeMeta, header, &status);
        self.db.has_stored_bytes(Cf::Envelope, header)
    }

    /// Disk usage of envelopes, backups kept for other hubs, and the chunks of large values.
    pub fn bytes(&self) -> u64 {
        self.db.disk_bytes(Cf::Envelope) + self.db.disk_bytes(Cf::Piece)
    }

    pub(crate) fn put_own_envelope(
        batch: &mut Batch<'_>,
        header: impl AsRef<[u8]> + Copy,
        bytes: &StoredBytes,
    ) -> Result<()> {
        let status = EnvelopeStatus { holding: EnvelopeRetention::Own, len: bytes.len(), expires: None };
        batch.put_stored_bytes(Cf::Envelope, header, bytes)?;
        batch.put_row(Cf::EnvelopeMeta, header, &status);
        Ok(())
    }

    /// Returns a writer for an envelope's bytes. They are temporary until they are committed with a leaf or a reception.
    ///
    /// # Errors
    /// Fails only if the operating system's random number generator fails.
    pub fn spool(&self) -> Result<SpoolWriter> {
        SpoolWriter::new(&self.db)
    }

    /// Returns a reader for bytes that are not committed yet.
    pub fn read_bulk<'a>(&self, bulk: &'a SpooledBytes) -> CiphertextReader<'a> {
        match &bulk.0 {
            StoredBytes::Whole(bytes) => CiphertextReader::from_bytes(bytes.into()),
            StoredBytes::Pieces(pieces) => CiphertextReader::from_pieces(Arc::clone(&self.db), pieces.clone()),
        }
    }

    /// Writes a large in-memory value to disk in pieces, which keeps batches small and range reads cheap.
    pub(crate) fn spool_if_large(&self, bulk: SpooledBytes) -> Result<StoredBytes> {
        let bytes = match bulk.0 {
            StoredBytes::Whole(bytes) if bytes.len() > MEMORY_BYTES_MAX => bytes,
            held => return Ok(held),
        };
        let mut spool = self.spool()?;
        spool.write_all(&bytes).map_err(StoreError::of_stream)?;
        Ok(spool.finish()?.0)
    }
}
