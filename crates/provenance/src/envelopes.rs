//! Encrypted envelopes by header digest, one's own and those kept for others, with retention and erasure.

use std::sync::Arc;

use cresset_protocol::ids::{HeaderDigest, LogId, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::db::{Batch, Db, Held};
use crate::error::{Result, StoreError};
use crate::large::{Bulk, BulkReader, MEMORY_BYTES_MAX, SpoolWriter};
use crate::schema::{Cf, Key, last_number};

/// Why an envelope is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum EnvelopeHolding {
    /// Published here: kept until ERASE.
    #[n(0)]
    Own,
    /// Of another hub: kept until its retention ends.
    #[n(1)]
    Foreign,
    /// Destroyed after a WITHDRAW or ERASE: never taken or served again.
    #[n(2)]
    Erased,
    /// An opening backup of another hub: kept for it without an end.
    #[n(3)]
    Kept,
}

/// Standing of an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EnvelopeStatus {
    /// Why it is held, or that it was erased.
    #[n(0)]
    pub holding: EnvelopeHolding,
    /// Bytes.
    #[n(1)]
    pub len: u64,
    /// When a foreign one is dropped.
    #[n(2)]
    pub expires: Option<UnixSeconds>,
}

/// Former name of [`EnvelopeStatus`].
#[deprecated(note = "use `EnvelopeStatus`")]
pub type EnvelopeStanding = EnvelopeStatus;

/// Envelopes: own ones, relayed ones and backups kept for other hubs.
pub struct Envelopes {
    pub(crate) db: Arc<Db>,
}

impl Envelopes {
    /// Lets go of the bytes of another hub's envelope that are no longer what its header names: the next copy that comes is kept.
    ///
    /// # Errors
    /// The database's.
    pub fn drop_damaged_envelope(&self, header: &HeaderDigest) -> Result<()> {
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        if self.status(header)?.is_some_and(|standing| standing.holding == EnvelopeHolding::Foreign) {
            batch.let_go(Cf::Envelope, header)?;
        }
        batch.commit_unsynced()
    }

    /// Keeps an opening backup for the owner of a log, in the form in which it is given back: header and envelope.
    ///
    /// # Errors
    /// The database's.
    pub fn keep_backup(&self, log: &LogId, header: &HeaderDigest, bytes: &[u8]) -> Result<()> {
        let _commit = self.db.lock_commit();
        if self.status(header)?.is_some() {
            return Ok(());
        }
        let mut batch = self.db.batch();
        let standing = EnvelopeStatus { holding: EnvelopeHolding::Kept, len: bytes.len() as u64, expires: None };
        batch.put(Cf::Envelope, header, Key::bytes(log.as_bytes()).then(bytes));
        batch.put_row(Cf::EnvelopeMeta, header, &standing);
        batch.commit()
    }

    /// An opening backup that this hub keeps, with the log that it belongs to.
    ///
    /// # Errors
    /// The database's.
    pub fn kept_backup(&self, header: &HeaderDigest) -> Result<Option<(LogId, Vec<u8>)>> {
        if self.status(header)?.is_none_or(|standing| standing.holding != EnvelopeHolding::Kept) {
            return Ok(None);
        }
        let row = self.db.get(Cf::Envelope, header)?;
        let split = row.as_deref().and_then(|row| row.split_first_chunk::<{ LogId::LEN }>());
        Ok(split.map(|(log, bytes)| (LogId(*log), bytes.to_vec())))
    }

    /// Takes back an envelope of one's own, checked against its header, that another hub kept.
    ///
    /// # Errors
    /// [`StoreError::Erased`] if a WITHDRAW or ERASE named it.
    pub fn take_back_envelope(&self, header: &HeaderDigest, bytes: Bulk) -> Result<()> {
        let bytes = self.spooled(bytes)?;
        let _commit = self.db.lock_commit();
        if self.status(header)?.is_some_and(|standing| standing.holding == EnvelopeHolding::Erased) {
            return Err(StoreError::Erased);
        }
        let mut batch = self.db.batch();
        Self::put_own_envelope(&mut batch, header, &bytes)?;
        batch.commit()
    }

    /// An envelope's whole bytes; [`Envelopes::envelope_reader`] reads them piece by piece.
    ///
    /// # Errors
    /// The database's.
    pub fn envelope(&self, header: &HeaderDigest) -> Result<Option<Vec<u8>>> {
        Ok(self.envelope_range(header, 0, u64::MAX)?.map(|(_, bytes)| bytes))
    }

    /// Reads an envelope's bytes from any place on.
    ///
    /// # Errors
    /// The database's.
    pub fn envelope_reader(&self, header: &HeaderDigest) -> Result<Option<BulkReader<'static>>> {
        Ok(self.db.held(Cf::Envelope, header)?.map(|held| match held {
            Held::Whole(bytes) => BulkReader::whole(bytes.into()),
            Held::Pieces(pieces) => BulkReader::in_pieces(Arc::clone(&self.db), pieces),
        }))
    }

    /// An envelope's length and up to `length` of its bytes from `offset` on: fewer at its end, none behind it. Of a large one only the
    /// pieces are read that hold them.
    ///
    /// # Errors
    /// The database's.
    pub fn envelope_range(&self, header: &HeaderDigest, offset: u64, length: u64) -> Result<Option<(u64, Vec<u8>)>> {
        let Some(mut reader) = self.envelope_reader(header)? else { return Ok(None) };
        match reader.range(offset, length) {
            Ok(bytes) => Ok(Some((reader.len(), bytes))),
            // It expired or was erased meanwhile.
            Err(_) if !self.holds_envelope(header)? => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// Whether an envelope's bytes are here. Damage can take them and leave the standing.
    ///
    /// # Errors
    /// The database's.
    pub fn holds_envelope(&self, header: &HeaderDigest) -> Result<bool> {
        self.db.holds(Cf::Envelope, header)
    }

    /// Whether and why an envelope is held.
    ///
    /// # Errors
    /// The database's.
    pub fn status(&self, header: &HeaderDigest) -> Result<Option<EnvelopeStatus>> {
        self.db.get_row(Cf::EnvelopeMeta, header)
    }

    /// Destroys an envelope for good, held or not yet seen: it is never fetched, stored or served again.
    ///
    /// # Errors
    /// The database's.
    pub fn erase_envelope(&self, header: &HeaderDigest) -> Result<()> {
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        self.destroy_envelope(&mut batch, header)?;
        batch.commit()?;
        self.db.compact(Cf::Envelope, header.as_bytes());
        Ok(())
    }

    /// [`Envelopes::erase_envelope`] for many, in one write. Those that are erased already cost nothing.
    ///
    /// # Errors
    /// The database's.
    pub fn erase_envelopes(&self, headers: &[HeaderDigest]) -> Result<()> {
        let commit = self.db.lock_commit();
        let (mut batch, mut held, mut is_changed) = (self.db.batch(), Vec::<&HeaderDigest>::new(), false);
        for header in headers {
            if self.status(header)?.is_none_or(|standing| standing.holding != EnvelopeHolding::Erased) {
                is_changed = true;
                held.extend(self.destroy_envelope(&mut batch, header)?.then_some(header));
            }
        }
        if is_changed {
            batch.commit()?;
        }
        drop(commit);
        held.into_iter().for_each(|header| self.db.compact(Cf::Envelope, header.as_bytes()));
        Ok(())
    }

    /// The rows of [`Envelopes::erase_envelope`]; says whether there were bytes, which are gone from the disk only after a compaction.
    pub(crate) fn destroy_envelope(&self, batch: &mut Batch<'_>, header: &HeaderDigest) -> Result<bool> {
        if let Some(expires) = self.status(header)?.and_then(|standing| standing.expires) {
            batch.delete(Cf::EnvelopeExpiry, Key::number(expires.0).then(header.as_bytes()));
        }
        batch.let_go(Cf::Envelope, header)?;
        let standing = EnvelopeStatus { holding: EnvelopeHolding::Erased, len: 0, expires: None };
        batch.put_row(Cf::EnvelopeMeta, header, &standing);
        self.holds_envelope(header)
    }

    /// Drops foreign envelopes whose retention has ended, and the oldest of the others until they take no more than
    /// `bytes_max`; at most `limit` in all. Returns how many. They may come back.
    ///
    /// # Errors
    /// The database's.
    pub fn expire_envelopes(&self, now: UnixSeconds, bytes_max: u64, limit: usize) -> Result<usize> {
        // Own ones take room in the family too: only when all together take more is it worth counting.
        let is_over = self.db.bytes(Cf::Envelope) + self.db.bytes(Cf::Piece) > bytes_max;
        let mut surplus = if is_over { self.relayed_bytes()?.saturating_sub(bytes_max) } else { 0 };
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        let mut dropped = 0;
        for row in self.db.scan(Cf::EnvelopeExpiry, &[], None).take(limit) {
            let (key, len) = row?;
            let (Some((expires, digest)), true) = (key.split_first_chunk::<8>(), key.len() == 8 + HeaderDigest::LEN)
            else {
                return Err(StoreError::Inconsistent { what: "envelope expiry" });
            };
            if u64::from_be_bytes(*expires) > now.0 && surplus == 0 {
                break;
            }
            surplus = surplus.saturating_sub(last_number(&len).unwrap_or(0));
            batch.let_go(Cf::Envelope, digest)?;
            batch.delete(Cf::EnvelopeMeta, digest);
            batch.delete(Cf::EnvelopeExpiry, &key);
            dropped += 1;
        }
        batch.commit_unsynced()?;
        Ok(dropped)
    }

    /// Bytes of all foreign envelopes.
    fn relayed_bytes(&self) -> Result<u64> {
        let rows = self.db.scan(Cf::EnvelopeExpiry, &[], None);
        rows.map(|row| row.map(|(_, len)| last_number(&len).unwrap_or(0))).sum()
    }

    pub(crate) fn put_own_envelope(batch: &mut Batch<'_>, header: impl AsRef<[u8]> + Copy, bytes: &Held) -> Result<()> {
        let standing = EnvelopeStatus { holding: EnvelopeHolding::Own, len: bytes.len(), expires: None };
        batch.hold(Cf::Envelope, header, bytes)?;
        batch.put_row(Cf::EnvelopeMeta, header, &standing);
        Ok(())
    }

    /// Begins to take an envelope's bytes. They belong to nothing until a leaf or a reception brings them.
    ///
    /// # Errors
    /// Only if the operating system has no randomness.
    pub fn spool(&self) -> Result<SpoolWriter> {
        SpoolWriter::new(&self.db)
    }

    /// Reads what is not taken in yet.
    pub fn read_bulk<'a>(&self, bulk: &'a Bulk) -> BulkReader<'a> {
        match &bulk.0 {
            Held::Whole(bytes) => BulkReader::whole(bytes.into()),
            Held::Pieces(pieces) => BulkReader::in_pieces(Arc::clone(&self.db), pieces.clone()),
        }
    }

    /// Whoever has a large value in memory gets it onto the disk in pieces, too: batches stay small, and ranges cheap.
    pub(crate) fn spooled(&self, bulk: Bulk) -> Result<Held> {
        let bytes = match bulk.0 {
            Held::Whole(bytes) if bytes.len() > MEMORY_BYTES_MAX => bytes,
            held => return Ok(held),
        };
        let (mut spool, mut rest) = (self.spool()?, bytes.as_slice());
        while !rest.is_empty() {
            let taken = spool.take(rest)?;
            rest = rest.get(taken..).unwrap_or_default();
        }
        Ok(spool.finish()?.0)
    }
}

/// Puts a foreign envelope with the row that drops it when its time has come.
pub(crate) fn put_foreign(
    batch: &mut Batch<'_>,
    header: &HeaderDigest,
    bytes: &Held,
    standing: &EnvelopeStatus,
) -> Result<()> {
    batch.hold(Cf::Envelope, header, bytes)?;
    batch.put_row(Cf::EnvelopeMeta, header, standing);
    if let Some(expires) = standing.expires {
        batch.put(Cf::EnvelopeExpiry, Key::number(expires.0).then(header.as_bytes()), standing.len.to_be_bytes());
    }
    Ok(())
}
