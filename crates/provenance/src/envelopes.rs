//! Stores this hub's and other hubs' encrypted envelopes by header digest, with retention and erasure.
//!
//! Envelopes of other hubs are kept for relaying until their retention ends.
//!
//! If an envelope's object is stored, the envelope is not: it is re-encrypted from the payload when a peer requests it. Its key
//! is encrypted under the object's data key, so it can only be relayed while the object is readable.

use std::io::Write;
use std::sync::Arc;

use cresset_crypto::envelope::reencrypt;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::publish_share::PublishShare;
use minicbor::{Decode, Encode};

use crate::db::{Batch, Db, Row, StoredBytes, decode_row};
use crate::error::{Result, StoreError, none_if_payload_unreadable};
use crate::keys::Keys;
use crate::large::{CiphertextReader, MEMORY_BYTES_MAX, SpoolWriter, SpooledBytes};
use crate::logs::Logs;
use crate::objects::{EnvelopeKey, PayloadReader, payload_encryption_context};
use crate::record::{IDENTITY_KEY, ObjectRecord, ObjectRef, StoreIdentity};
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};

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
        let (_commit, mut batch) = self.db.begin_commit();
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
        delete_envelope(&mut batch, header.as_bytes(), expires)?;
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

    /// Erases envelopes in one write, even those not yet received. They are never fetched, stored or served again.
    pub fn erase_envelopes(&self, headers: &[HeaderDigest]) -> Result<()> {
        let (commit, mut batch) = self.db.begin_commit();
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
            batch.delete(Cf::EnvelopeExpiry, expiry_key(expires, header.as_bytes()));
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

    /// Adds other hubs' envelopes to `batch`, unless they are already stored or were erased. The caller holds the
    /// commit lock.
    pub(crate) fn put_new_relayed_envelopes(
        &self,
        batch: &mut Batch<'_>,
        envelopes: Vec<RelayedEnvelope>,
    ) -> Result<()> {
        let digests: Vec<HeaderDigest> = envelopes.iter().map(|envelope| envelope.digest).collect();
        let with_bytes = envelopes.iter().filter(|envelope| envelope.source.is_none());
        batch.cache_keys_without_pieces(Cf::Envelope, with_bytes.map(|envelope| envelope.digest))?;

        let mut derived = DerivedExpiry::default();
        for (envelope, row) in envelopes.into_iter().zip(self.db.get_many(Cf::EnvelopeMeta, &digests)?) {
            if let Some(row) = row
                && self.is_stored_or_erased(
                    &envelope.digest,
                    &decode_row(Cf::EnvelopeMeta, &row)?,
                    envelope.source.as_ref(),
                )?
            {
                continue;
            }

            // An envelope with a source is derived from its object on demand, so its bytes are not stored.
            let RelayedEnvelope { digest, expires, bytes, source } = envelope;
            if source.is_some() {
                derived.add(&digest, expires);
            } else {
                batch.put_stored_bytes(Cf::Envelope, digest, &bytes)?;
                batch.put(Cf::EnvelopeExpiry, expiry_key(expires, digest.as_bytes()), bytes.len().to_be_bytes());
            }

            let status =
                StatusRow { holding: EnvelopeRetention::Foreign, len: bytes.len(), expires: Some(expires), source };
            batch.put_row(Cf::EnvelopeMeta, digest, &status);
        }

        derived.write_row(batch);
        Ok(())
    }

    /// Whether a newly received copy is of no use, given the envelope's status. `new_source` is that of the new copy.
    fn is_stored_or_erased(
        &self,
        digest: &HeaderDigest,
        status: &StatusRow,
        new_source: Option<&EnvelopeSourceLeaf>,
    ) -> Result<bool> {
        match status.holding {
            // Only stored bytes count here: this batch replaces the object that the envelope was re-encrypted from.
            EnvelopeRetention::Foreign if new_source.is_some() => self.db.has_stored_bytes(Cf::Envelope, digest),
            EnvelopeRetention::Foreign => self.holds_envelope(digest),
            EnvelopeRetention::Own | EnvelopeRetention::Erased | EnvelopeRetention::Kept => Ok(true),
        }
    }

    /// Re-encrypts an envelope from its stored object. `None` once that object is erased, replaced or lost.
    fn reencrypt_envelope(&self, digest: &HeaderDigest) -> Result<Option<Vec<u8>>> {
        let row = self.db.get_row::<StatusRow>(Cf::EnvelopeMeta, digest)?;
        let Some(source) = row.and_then(|row| row.source) else { return Ok(None) };
        match self.reencrypt_from_source(digest, &source) {
            Err(StoreError::Gap { .. } | StoreError::OutOfRange { .. }) => Ok(None),
            bytes => none_if_payload_unreadable(bytes).map(Option::flatten),
        }
    }

    /// Rebuilds an envelope from the log entry and the stored object at `source`. `None` if any part is missing.
    fn reencrypt_from_source(&self, digest: &HeaderDigest, source: &EnvelopeSourceLeaf) -> Result<Option<Vec<u8>>> {
        let identity = self.db.get_row::<StoreIdentity>(Cf::Meta, IDENTITY_KEY)?;
        let (Some(identity), Some(log)) = (identity, self.logs.find_log_id(LogNumber(source.log))) else {
            return Ok(None);
        };

        // The log has the envelope's header, and the opening that says which object it carried.
        let wire = self.logs.entry(&log, source.index)?.header.unwrap_or_default();
        let header = EnvelopeHeader::from_wire(&wire, &identity.consortium, &log).ok();
        let header = header.filter(|header| header.digest() == *digest);
        let opening = self.logs.opening(&log, source.index)?;
        let (Some(header), Some(opening)) = (header, opening) else { return Ok(None) };
        let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(None) };

        let object = ObjectRef { uuid: share.uuid, version: share.version, log, index: source.index };
        self.reencrypt_object(&object, source, &header, &opening)
    }

    /// Encrypts the stored payload of `object` into the envelope that carried it. `None` if the object is gone.
    fn reencrypt_object(
        &self,
        object: &ObjectRef,
        source: &EnvelopeSourceLeaf,
        header: &EnvelopeHeader,
        opening: &Opening,
    ) -> Result<Option<Vec<u8>>> {
        let row_key = self.logs.object_key(object)?;
        let id = self.db.get_row::<ObjectRecord>(Cf::Object, &row_key)?.and_then(|record| record.data_key);
        let ciphertext = self.db.get_stored_bytes(Cf::Payload, &row_key)?;
        let (Some(id), Some(ciphertext)) = (id, ciphertext) else { return Ok(None) };

        // The object's data key decrypts both the envelope's key and the stored view, which ends with the payload.
        let cipher = self.keys.data_keys()?.load_piece_cipher(id, &payload_encryption_context(object))?;
        let key = cipher.open_envelope_key(&source.key.sealed)?;
        let stored = PayloadReader::open(&self.db, ciphertext, cipher)?.into_bytes()?;
        let payload = stored.len().checked_sub(source.key.payload_bytes as usize).and_then(|start| stored.get(start..));
        Ok(payload.and_then(|payload| reencrypt(header, &key, opening, payload)))
    }

    /// Deletes other hubs' expired envelopes, then their oldest ones until at most `bytes_max` remain, and returns the count. Stops
    /// at `limit`, but finishes a batch of derived envelopes. Deleted envelopes may be received again.
    pub fn expire_envelopes(&self, now: UnixSeconds, bytes_max: u64, limit: usize) -> Result<usize> {
        // `bytes()` also counts this hub's envelopes, so it is a cheap upper bound.
        let surplus = if self.bytes() > bytes_max { self.sum_relayed_bytes()?.saturating_sub(bytes_max) } else { 0 };

        let (_commit, mut batch) = self.db.begin_commit();
        let dropped = self.delete_expired_and_surplus(&mut batch, now, surplus, limit)?;
        let dropped = self.delete_expired_derived_envelopes(&mut batch, now, dropped, limit)?;
        batch.commit_unsynced()?;
        Ok(dropped)
    }

    /// Deletes up to `limit` stored envelopes: the expired ones, and more until `surplus` bytes are freed. Returns the count.
    fn delete_expired_and_surplus(
        &self,
        batch: &mut Batch<'_>,
        now: UnixSeconds,
        mut surplus: u64,
        limit: usize,
    ) -> Result<usize> {
        let mut dropped = 0;
        for row in self.scan_stored_envelope_expiries().take(limit) {
            let (key, len) = row?;
            let (expires, digest) = parse_expiry_key(&key)?;
            if expires > now && surplus == 0 {
                break;
            }

            surplus = surplus.saturating_sub(parse_trailing_number(&len).unwrap_or(0));
            delete_envelope(batch, digest, Some(expires))?;
            dropped += 1;
        }
        Ok(dropped)
    }

    /// Deletes expired batches of derived envelopes until `dropped` reaches `limit`, and returns the new count. They take
    /// no space, so only their age matters.
    fn delete_expired_derived_envelopes(
        &self,
        batch: &mut Batch<'_>,
        now: UnixSeconds,
        mut dropped: usize,
        limit: usize,
    ) -> Result<usize> {
        for row in self.db.scan(Cf::EnvelopeExpiry, &[RUN], None).take(limit) {
            let (key, digests) = row?;
            if dropped >= limit {
                break;
            }
            let (expires, _) = parse_expiry_key(key.get(1..).unwrap_or_default())?;
            if expires > now {
                break;
            }

            dropped += self.delete_expired_derived_statuses(batch, &digests, now)?;
            batch.delete(Cf::EnvelopeExpiry, &key);
        }
        Ok(dropped)
    }

    /// Deletes the status of the expired envelopes among the concatenated `digests`, and returns their number.
    fn delete_expired_derived_statuses(
        &self,
        batch: &mut Batch<'_>,
        digests: &[u8],
        now: UnixSeconds,
    ) -> Result<usize> {
        let (digests, _) = digests.as_chunks::<{ HeaderDigest::LEN }>();
        let mut dropped = 0;
        for (digest, row) in digests.iter().zip(self.db.get_many(Cf::EnvelopeMeta, digests)?) {
            let Some(row) = row else { continue };
            let status: StatusRow = decode_row(Cf::EnvelopeMeta, &row)?;
            // Keep the row if the envelope has since been erased or received again.
            if status.source.is_some() && status.expires <= Some(now) {
                batch.delete(Cf::EnvelopeMeta, digest);
                dropped += 1;
            }
        }
        Ok(dropped)
    }

    fn sum_relayed_bytes(&self) -> Result<u64> {
        self.scan_stored_envelope_expiries()
            .map(|row| row.map(|(_, len)| parse_trailing_number(&len).unwrap_or(0)))
            .sum()
    }

    /// One row per relayed envelope whose bytes are stored, oldest first.
    fn scan_stored_envelope_expiries(&self) -> impl Iterator<Item = Result<Row>> {
        let rows = self.db.scan(Cf::EnvelopeExpiry, &[], None);
        rows.take_while(|row| !matches!(row, Ok((key, _)) if key.first() == Some(&RUN)))
    }
}

/// Deletes an envelope with its status and its entry in the expiry index.
pub(crate) fn delete_envelope(batch: &mut Batch<'_>, header: &[u8], expires: Option<UnixSeconds>) -> Result<()> {
    if let Some(expires) = expires {
        batch.delete(Cf::EnvelopeExpiry, expiry_key(expires, header));
    }
    batch.delete(Cf::EnvelopeMeta, header);
    batch.delete_stored_bytes(Cf::Envelope, header)
}

/// First key byte of the [`Cf::EnvelopeExpiry`] rows for envelopes that are re-encrypted on demand. Other keys start with a time.
const RUN: u8 = 0xff;

/// Another hub's envelope, ready to be stored.
pub(crate) struct RelayedEnvelope {
    pub(crate) digest: HeaderDigest,
    pub(crate) expires: UnixSeconds,
    pub(crate) bytes: StoredBytes,
    /// If set, this is stored instead of the bytes.
    pub(crate) source: Option<EnvelopeSourceLeaf>,
}

/// The one expiry row that the derived envelopes of a batch share.
#[derive(Default)]
struct DerivedExpiry {
    digests: Vec<u8>,
    latest: u64,
}

impl DerivedExpiry {
    fn add(&mut self, digest: &HeaderDigest, expires: UnixSeconds) {
        self.digests.extend_from_slice(digest.as_bytes());
        self.latest = self.latest.max(expires.0);
    }

    /// Adds the row to `batch`, unless it lists no envelope.
    fn write_row(&self, batch: &mut Batch<'_>) {
        if let Some(first) = self.digests.get(..HeaderDigest::LEN) {
            let key = Key::from_bytes(&[RUN]).append_number(self.latest).append(first);
            batch.put(Cf::EnvelopeExpiry, key, &self.digests);
        }
    }
}

fn expiry_key(expires: UnixSeconds, digest: &[u8]) -> Key {
    Key::from_number(expires.0).append(digest)
}

fn parse_expiry_key(key: &[u8]) -> Result<(UnixSeconds, &[u8])> {
    match key.split_first_chunk::<8>() {
        Some((expires, digest)) if digest.len() == HeaderDigest::LEN => {
            Ok((UnixSeconds(u64::from_be_bytes(*expires)), digest))
        }
        _ => Err(StoreError::Inconsistent { what: "envelope expiry" }),
    }
}
