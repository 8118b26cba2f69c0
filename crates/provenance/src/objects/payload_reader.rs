//! Decrypts payloads and documents piece by piece.

use std::io::{self, BufRead, Read};
use std::sync::Arc;

use zeroize::Zeroizing;

use crate::catalog::VersionDetails;
use crate::chunks::ChunkedView;
use crate::db::{Db, PIECE_BYTES, PiecesRef, StoredBytes};
use crate::erasure::{DataKeyId, EncryptionContext, PieceCipher};
use crate::error::{Result, StoreError, none_if_payload_unreadable};
use crate::objects::{Objects, payload_encryption_context};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::Cf;

/// Streams the plaintext of a payload or document. Holds one piece in memory, or the whole value if that is a single row.
///
/// Each piece is authenticated before it is returned, and truncation is detected. Convert [`io::Read`] errors with
/// [`StoreError::of_stream`]. [`StoreError::PayloadLost`] can also mean that the payload was erased during the read.
pub struct PayloadReader {
    len: u64,
    /// The current piece.
    plain: Zeroizing<Vec<u8>>,
    position: usize,
    following: Option<Box<dyn Remaining + Send + Sync>>,
}

/// The part of a payload that is not decrypted yet.
trait Remaining {
    fn next(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>>;

    fn chunked(&mut self) -> Option<&mut ChunkedView> {
        None
    }
}

struct RemainingChunks {
    view: ChunkedView,
    /// Opened on first use, so that a key can be tested, and then destroyed, even if chunks are damaged.
    payload: Option<Box<dyn Read + Send + Sync>>,
}

struct RemainingPieces {
    db: Arc<Db>,
    pieces: PiecesRef,
    cipher: PieceCipher,
    next: u32,
}

impl PayloadReader {
    /// Total plaintext length in bytes.
    pub const fn len(&self) -> u64 {
        self.len
    }

    /// Whether the length is zero.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The view, if it is stored in chunks. Opening that is faster than parsing these bytes.
    pub fn chunked(&mut self) -> Option<&mut ChunkedView> {
        self.following.as_mut()?.chunked()
    }

    pub(crate) fn open(db: &Arc<Db>, stored: StoredBytes, cipher: PieceCipher) -> Result<Self> {
        match stored {
            StoredBytes::Whole(ciphertext) => {
                let plain = cipher.decrypt_single_piece(ciphertext)?;
                Ok(Self { len: plain.len() as u64, plain, position: 0, following: None })
            }
            StoredBytes::Pieces(pieces) => match pieces.chunked_id() {
                Some(id) => Ok(Self::from_chunks(ChunkedView::load_from_manifest(db, id, cipher)?, pieces.len)),
                None => Self::from_pieces(Arc::clone(db), pieces, cipher),
            },
        }
    }

    fn from_chunks(view: ChunkedView, len: u64) -> Self {
        let plain = Zeroizing::new(view.bytes_before_payload().to_vec());
        Self { len, plain, position: 0, following: Some(Box::new(RemainingChunks { view, payload: None })) }
    }

    fn from_pieces(db: Arc<Db>, pieces: PiecesRef, cipher: PieceCipher) -> Result<Self> {
        let len = pieces.len;
        let following = Box::new(RemainingPieces { db, pieces, cipher, next: 0 });
        let mut reader = Self { len, plain: Zeroizing::default(), position: 0, following: Some(following) };
        // Decrypt the first piece now, to detect a wrong key early.
        reader.fill_buffer()?;
        Ok(reader)
    }

    /// The rest of the current piece. Empty only at the end of the payload.
    fn fill_buffer(&mut self) -> Result<&[u8]> {
        if self.position >= self.plain.len()
            && let Some(following) = &mut self.following
            && let Some(plain) = following.next()?
        {
            self.plain = plain;
            self.position = 0;
        }
        Ok(self.plain.get(self.position..).unwrap_or_default())
    }

    pub(crate) fn into_bytes(mut self) -> Result<Zeroizing<Vec<u8>>> {
        if self.following.is_none() && self.position == 0 {
            return Ok(self.plain);
        }
        let mut out = Zeroizing::new(Vec::new());
        let len = usize::try_from(self.len).unwrap_or(usize::MAX);
        // Allocate once, because reallocation would leave plaintext in freed memory.
        out.try_reserve_exact(len).map_err(|_| StoreError::Inconsistent { what: "length of a payload" })?;
        self.for_each_piece(|plain| out.extend_from_slice(plain))?;
        Ok(out)
    }

    /// Authenticates the whole payload, discarding the plaintext.
    pub(crate) fn authenticate(mut self) -> Result<()> {
        self.for_each_piece(|_| {})
    }

    fn for_each_piece(&mut self, mut take: impl FnMut(&[u8])) -> Result<()> {
        while let plain @ [_, ..] = self.fill_buffer()? {
            take(plain);
            self.position = self.plain.len();
        }
        Ok(())
    }
}

impl Remaining for RemainingChunks {
    fn chunked(&mut self) -> Option<&mut ChunkedView> {
        Some(&mut self.view)
    }

    fn next(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>> {
        let payload = match self.payload.take() {
            Some(payload) => payload,
            None => self.view.report_if_failed(self.view.payload_reader())?,
        };

        let mut piece = Read::take(self.payload.insert(payload), PIECE_BYTES as u64);
        let mut plain = Zeroizing::new(Vec::with_capacity(PIECE_BYTES));
        let read = self.view.report_if_failed(piece.read_to_end(&mut plain).map_err(StoreError::of_stream))?;
        Ok((read > 0).then_some(plain))
    }
}

impl Remaining for RemainingPieces {
    fn next(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>> {
        let number = self.next;
        let count = self.pieces.piece_count();
        if u64::from(number) >= count {
            return Ok(None);
        }
        let sealed = self.pieces.read_piece(&self.db, number)?.ok_or(StoreError::PayloadLost)?;
        let len = self.pieces.piece_len(number);
        let plain = self.cipher.decrypt_piece(number, u64::from(number) + 1 == count, len, sealed)?;
        if plain.len() != len {
            return Err(StoreError::PayloadLost);
        }
        self.next += 1;
        Ok(Some(plain))
    }
}

impl BufRead for PayloadReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.fill_buffer().map_err(io::Error::other)
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount;
    }
}

impl Read for PayloadReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}

impl Objects {
    /// Opens an object's payload for reading piece by piece.
    ///
    /// # Errors
    /// As [`Objects::payload`].
    pub fn read_payload(&self, object: &ObjectRef) -> Result<Option<PayloadReader>> {
        let mut reader = self.open_payload(object);
        match reader.as_mut().ok().and_then(|reader| reader.as_mut()?.chunked()) {
            // No chunk has been read yet, so an earlier failure still counts.
            Some(view) => view.enable_failure_reports(&self.keys, *object),
            None => self.keys.record_read_outcome(EncryptedItem::Object(*object), &reader),
        }
        reader
    }

    /// Decrypts the payloads of many stored objects with three reads in total, instead of several reads for each.
    ///
    /// `admit` gets each record's position and details. It selects the payload by returning a value, which comes
    /// back paired with the plaintext, and should select only short ones. Erased, damaged and multi-piece payloads
    /// are skipped; use [`Self::read_payload`] for those.
    pub fn open_many<T>(
        &self,
        records: &[&ObjectRecord],
        mut admit: impl FnMut(usize, &VersionDetails) -> Option<T>,
    ) -> Result<Vec<(T, Zeroizing<Vec<u8>>)>> {
        // Each object has its own key. Load the keys, decrypt each record's details, and let the caller choose.
        let unlocked_records = self.catalog.decrypt_details_many(records)?;
        let mut admitted = Vec::new();
        let mut row_keys = Vec::new();
        for (number, (record, unlocked)) in records.iter().zip(unlocked_records).enumerate() {
            let Some((details, key)) = unlocked else { continue };
            let Some(token) = admit(number, &details) else { continue };

            // The cipher is bound to this object, so another object's ciphertext would not decrypt.
            let cipher =
                self.keys.data_keys()?.create_piece_cipher(&key, &payload_encryption_context(&record.object))?;
            row_keys.push(self.logs.object_key(&record.object)?);
            admitted.push((token, record.object, cipher));
        }

        // Fetch all chosen ciphertexts in one read. They come back in the order of `admitted`.
        let rows = self.db.get_many(Cf::Payload, &row_keys)?;
        let mut payloads = Vec::new();
        for ((token, object, cipher), row) in admitted.into_iter().zip(rows) {
            // A large payload is stored in pieces and has no row here. A damaged one fails to decrypt.
            let Some(ciphertext) = row else { continue };
            let Ok(plaintext) = cipher.decrypt_single_piece(ciphertext) else { continue };

            // If the object was counted as unreadable, it no longer is.
            self.keys.record_read_outcome(EncryptedItem::Object(object), &Ok(()));
            payloads.push((token, plaintext));
        }
        Ok(payloads)
    }

    fn open_payload(&self, object: &ObjectRef) -> Result<Option<PayloadReader>> {
        let Some((key, record)) = self.catalog.read_stored_record(object)? else { return Ok(None) };
        let id = record.data_key.ok_or(StoreError::Erased)?;
        let ciphertext = self.db.get_stored_bytes(Cf::Payload, &key)?.ok_or(StoreError::PayloadLost)?;
        self.open_decrypting_reader(id, &payload_encryption_context(object), ciphertext).map(Some)
    }

    /// Whether the data key `id` decrypts `ciphertext`. After a loss of `erase/`, an old row may refer to a missing key or to another
    /// payload's key, which must not cause an error or be destroyed.
    pub(crate) fn can_decrypt_with(
        &self,
        id: DataKeyId,
        context: &EncryptionContext,
        ciphertext: StoredBytes,
    ) -> Result<bool> {
        Ok(none_if_payload_unreadable(self.open_decrypting_reader(id, context, ciphertext))?.is_some())
    }

    pub(crate) fn open_decrypting_reader(
        &self,
        id: DataKeyId,
        context: &EncryptionContext,
        ciphertext: StoredBytes,
    ) -> Result<PayloadReader> {
        PayloadReader::open(&self.db, ciphertext, self.keys.data_keys()?.load_piece_cipher(id, context)?)
    }
}
