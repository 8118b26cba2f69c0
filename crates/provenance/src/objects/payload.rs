//! Compresses and encrypts payloads and documents for storage: long ones piece by piece, and large views in chunks.

use std::io::{self, Read, Write};

use cresset_crypto::envelope::ObjectKey;
use cresset_protocol::object::units::Units;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::catalog::CatalogEntry;
use crate::chunks::{BaseUnits, ChunkedView, UNITS_MIN, ViewSurvey, write_front};
use crate::db::{PIECE_BYTES, PieceWriter, StoredBytes, decode_row};
use crate::erasure::{DataKey, EncryptionContext, PieceCipher};
use crate::error::{Result, StoreError};
use crate::large::{MEMORY_BYTES_MAX, PieceSplitter};
use crate::objects::{Objects, payload_encryption_context};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::Cf;

/// An object's payload or a queued document, not yet committed. If dropped, it is deleted and its key never reaches disk.
pub struct NewPayload {
    content: PayloadContent,
    entry: Option<CatalogEntry>,
    envelope_key: Option<EnvelopeKey>,
}

/// The data needed to recreate an envelope from the last bytes of a stored payload.
#[derive(Debug, Encode, Decode)]
#[cbor(array)]
pub(crate) struct EnvelopeKey {
    /// Length of the envelope's payload.
    #[n(0)]
    pub(crate) payload_bytes: u32,
    /// The envelope's key, under the payload's data key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) sealed: Vec<u8>,
}

enum PayloadContent {
    Plain(Zeroizing<Vec<u8>>),
    Encrypted { key: DataKey, context: EncryptionContext, len: u64, ciphertext: StoredBytes },
}

impl NewPayload {
    fn new(content: PayloadContent) -> Self {
        Self { content, entry: None, envelope_key: None }
    }

    /// Attaches the catalog entry of the object whose payload this is. Without one the object is stored unindexed.
    #[must_use]
    pub fn with_entry(self, entry: CatalogEntry) -> Self {
        Self { entry: Some(entry), ..self }
    }

    /// Lets the envelope be recreated from the payload, if that fits in memory.
    fn with_envelope_key(mut self, sealed: Vec<u8>, payload_bytes: u64) -> Self {
        if self.len() <= MEMORY_BYTES_MAX as u64 {
            self.envelope_key =
                u32::try_from(payload_bytes).ok().map(|payload_bytes| EnvelopeKey { payload_bytes, sealed });
        }
        self
    }

    pub(crate) fn take_entry(&mut self) -> Option<CatalogEntry> {
        self.entry.take()
    }

    pub(crate) fn take_envelope_key(&mut self) -> Option<EnvelopeKey> {
        self.envelope_key.take()
    }

    /// Plaintext length in bytes.
    pub fn len(&self) -> u64 {
        match &self.content {
            PayloadContent::Plain(bytes) => bytes.len() as u64,
            PayloadContent::Encrypted { len, .. } => *len,
        }
    }

    /// Whether the length is zero.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Zeroizing<Vec<u8>>> for NewPayload {
    fn from(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self::new(PayloadContent::Plain(bytes))
    }
}

impl std::fmt::Debug for NewPayload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewPayload").field("len", &self.len()).finish_non_exhaustive()
    }
}

/// Encrypts a payload or document, keeping at most [`MEMORY_BYTES_MAX`] of it in memory.
///
/// Convert [`io::Write`] errors with [`StoreError::of_stream`]. A failed write can be retried.
pub struct PayloadWriter {
    cutter: PieceSplitter,
    pieces: PieceWriter,
    key: DataKey,
    cipher: PieceCipher,
    context: EncryptionContext,
}

impl PayloadWriter {
    /// Finishes the payload. If it was spilled to disk, waits until it is durable.
    ///
    /// # Errors
    /// A disk error. The pieces are then deleted.
    pub fn finish(self) -> Result<NewPayload> {
        let Self { cutter, mut pieces, key, cipher, context } = self;
        let rest = cutter.flush_and_take_last_piece(|piece| {
            pieces.write_piece(piece.len(), &cipher.compress_and_encrypt_piece(pieces.count(), false, piece)?)
        })?;
        // Encrypted here and not with the batch: writers run in parallel, and batches one at a time.
        let (len, ciphertext) = if pieces.count() == 0 {
            (rest.len() as u64, StoredBytes::Whole(cipher.encrypt_as_single_piece(&rest)?))
        } else {
            pieces.write_piece(rest.len(), &cipher.compress_and_encrypt_piece(pieces.count(), true, &rest)?)?;
            let pieces = pieces.finish()?;
            (pieces.len, StoredBytes::Pieces(pieces))
        };
        Ok(NewPayload::new(PayloadContent::Encrypted { key, context, len, ciphertext }))
    }

    /// Reads what was written so far.
    fn read_written_bytes(&self) -> impl Read {
        WrittenPieces { writer: self, next: 0, piece: io::Cursor::default() }.chain(self.cutter.buffered())
    }
}

/// The plaintext of the complete pieces of an unfinished payload.
struct WrittenPieces<'w> {
    writer: &'w PayloadWriter,
    next: u32,
    piece: io::Cursor<Zeroizing<Vec<u8>>>,
}

impl Read for WrittenPieces<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let PayloadWriter { pieces, cipher, .. } = self.writer;
        if self.piece.position() == self.piece.get_ref().len() as u64 && self.next < pieces.count() {
            let sealed = pieces.read_stored_piece(self.next).and_then(|sealed| sealed.ok_or(StoreError::PayloadLost));
            let plain = sealed.and_then(|sealed| cipher.decrypt_piece(self.next, false, PIECE_BYTES, sealed));
            self.piece = io::Cursor::new(plain.map_err(io::Error::other)?);
            self.next += 1;
        }
        self.piece.read(out)
    }
}

impl Write for PayloadWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Self { cutter, pieces, cipher, .. } = self;
        let taken = cutter.write(bytes, |piece| {
            pieces.write_piece(piece.len(), &cipher.compress_and_encrypt_piece(pieces.count(), false, piece)?)
        });
        taken.map_err(io::Error::other)
    }

    /// Does nothing: only [`PayloadWriter::finish`] makes anything durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Objects {
    /// Returns a writer for a payload, which is temporary until committed with a leaf or reception. Ignores `object.index`.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn payload_writer(&self, object: &ObjectRef) -> Result<PayloadWriter> {
        self.create_writer(payload_encryption_context(object))
    }

    pub(crate) fn create_writer(&self, context: EncryptionContext) -> Result<PayloadWriter> {
        let key = self.keys.data_keys()?.generate_key()?;
        let cipher = self.keys.data_keys()?.create_piece_cipher(&key, &context)?;
        let pieces = PieceWriter::new(&self.db)?;
        Ok(PayloadWriter { cutter: PieceSplitter::default(), pieces, key, cipher, context })
    }

    /// Encrypts a payload if necessary. The caller must persist the returned key before the ciphertext.
    pub(crate) fn encrypt_payload(
        &self,
        context: &EncryptionContext,
        payload: NewPayload,
    ) -> Result<(DataKey, StoredBytes)> {
        match payload.content {
            PayloadContent::Plain(bytes) => {
                let mut writer = self.create_writer(context.clone())?;
                writer.write_all(&bytes).map_err(StoreError::of_stream)?;
                self.encrypt_payload(context, writer.finish()?)
            }
            PayloadContent::Encrypted { key, context: used_context, ciphertext, .. } if used_context == *context => {
                Ok((key, ciphertext))
            }
            PayloadContent::Encrypted { .. } => {
                Err(StoreError::Inconsistent { what: "payload encrypted for another object" })
            }
        }
    }

    /// Like [`Objects::payload_writer`], for a view. A large one shares its unchanged units with the object's newest stored version.
    pub fn view_writer(&self, object: &ObjectRef) -> Result<ViewWriter<'_>> {
        let mut spool = self.payload_writer(object)?;
        spool.pieces.buffer_bytes = BUFFER_BYTES;
        Ok(ViewWriter { objects: self, object: *object, spool })
    }

    /// Like [`Objects::view_writer`], for a verified view that is in memory and so needs no encrypted spool. With the
    /// `base_units` of the newest stored version, that one is not read again.
    pub fn store_view(
        &self,
        object: &ObjectRef,
        share: &[u8],
        payload: &[u8],
        units: &Units,
        base_units: Option<&BaseUnits>,
    ) -> Result<NewPayload> {
        let mut front = Vec::new();
        write_front(share, payload.len() as u64, &mut front).map_err(StoreError::of_stream)?;
        let stored = || front.as_slice().chain(payload);
        if units.len() >= UNITS_MIN
            && let Some(survey) = ViewSurvey::summarise_and_group_units(stored(), units)?
        {
            return self.store_in_chunks(object, &survey, stored(), base_units, None);
        }

        let mut writer = self.payload_writer(object)?;
        writer.write_all(&front).and_then(|()| writer.write_all(payload)).map_err(StoreError::of_stream)?;
        writer.finish()
    }

    /// Stores a view in chunks that it can share with other versions.
    fn store_in_chunks(
        &self,
        object: &ObjectRef,
        survey: &ViewSurvey,
        bytes: impl Read,
        base_units: Option<&BaseUnits>,
        envelope: Option<(&ObjectKey, u64)>,
    ) -> Result<NewPayload> {
        // A spool's key has used its nonces, so the manifest needs another.
        let keys = self.keys.data_keys()?;
        let key = keys.generate_key()?;
        let context = payload_encryption_context(object);
        let cipher = keys.create_piece_cipher(&key, &context)?;
        let sealed_envelope_key = match envelope {
            Some((envelope_key, payload_bytes)) => Some((cipher.seal_envelope_key(envelope_key)?, payload_bytes)),
            None => None,
        };

        // Only the units that an earlier version lacks are written. If that is damaged, or erased at this moment, all are.
        let plan = self.find_base_version(object)?.and_then(|base| survey.plan_sharing(&base, base_units).ok());
        let stored = survey.store_in_chunks(&self.db, object.uuid, plan.unwrap_or_default(), cipher, bytes)?;
        let content =
            PayloadContent::Encrypted { key, context, len: stored.len, ciphertext: StoredBytes::Pieces(stored) };
        let payload = NewPayload::new(content);
        Ok(match sealed_envelope_key {
            Some((sealed, payload_bytes)) => payload.with_envelope_key(sealed, payload_bytes),
            None => payload,
        })
    }

    /// Reads the manifest of a version. `None` if the version is absent, erased or not stored in chunks.
    ///
    /// # Errors
    /// As [`Objects::payload`].
    pub fn chunked(&self, object: &ObjectRef) -> Result<Option<ChunkedView>> {
        let key = self.logs.object_key(object)?;
        let Some(id) = self.db.get_pieces_ref(Cf::Payload, &key)?.and_then(|pieces| pieces.chunked_id()) else {
            return Ok(None);
        };
        let record = self.db.get_row::<ObjectRecord>(Cf::Object, &key)?;
        let Some(data_key) = record.and_then(|record| record.data_key) else { return Ok(None) };

        let cipher = self.keys.data_keys()?.load_piece_cipher(data_key, &payload_encryption_context(object));
        let view = cipher.and_then(|cipher| ChunkedView::load_from_manifest(&self.db, id, cipher));
        // A readable manifest says nothing about the chunks, so it does not clear an earlier failure.
        if view.is_err() {
            self.keys.record_read_outcome(EncryptedItem::Object(*object), &view);
        }
        let mut view = view?;
        view.enable_failure_reports(&self.keys, *object);
        Ok(Some(view))
    }

    /// The newest readable chunked copy of the object from the same log.
    fn find_base_version(&self, object: &ObjectRef) -> Result<Option<ChunkedView>> {
        for row in self.db.scan_back(Cf::Object, object.uuid.as_bytes(), None).take(BASE_CANDIDATES_MAX) {
            let candidate = decode_row::<ObjectRecord>(Cf::Object, &row?.1)?.object;
            if candidate.log == object.log
                && let Ok(Some(view)) = self.chunked(&candidate)
            {
                return Ok(Some(view));
            }
        }
        Ok(None)
    }
}

/// A view waits in memory up to this compressed size, some 150,000 attributes, so that only its new units reach the disk.
const BUFFER_BYTES: usize = 16 << 20;
/// A base is looked for among so many of an object's newest records.
const BASE_CANDIDATES_MAX: usize = 8;

/// Takes a stored view: the bytes of [`write_front`], then the payload.
pub struct ViewWriter<'s> {
    objects: &'s Objects,
    object: ObjectRef,
    spool: PayloadWriter,
}

impl ViewWriter<'_> {
    /// Finishes a view that the caller has verified, and whose units are `units`. Large views are not verified again when they are read.
    ///
    /// `envelope` has the key and length of an envelope whose plaintext ends the view. It can then be recreated instead of stored.
    /// Large payloads keep their envelope, which is relayed in ranges.
    pub fn finish(self, units: &Units, envelope: Option<(&ObjectKey, u64)>) -> Result<NewPayload> {
        if units.len() >= UNITS_MIN
            && let Some(survey) = ViewSurvey::summarise_and_group_units(self.spool.read_written_bytes(), units)?
        {
            return self.objects.store_in_chunks(
                &self.object,
                &survey,
                self.spool.read_written_bytes(),
                None,
                envelope,
            );
        }

        // A view that is small, or cannot be split into chunks, is stored as it was written.
        let Some((key, payload_bytes)) = envelope else { return self.spool.finish() };
        let sealed = self.spool.cipher.seal_envelope_key(key)?;
        Ok(self.spool.finish()?.with_envelope_key(sealed, payload_bytes))
    }
}

impl Write for ViewWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.spool.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.spool.flush()
    }
}
