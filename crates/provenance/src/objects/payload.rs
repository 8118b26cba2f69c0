//! Payloads and documents on their way into the store: compressed and encrypted at rest, long ones piece by piece.

use std::io::{self, Write};

use cresset_crypto::envelope::ObjectKey;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::catalog::CatalogEntry;
use crate::db::{Held, PieceWriter};
use crate::erasure::{Context, DataKey, PieceCipher};
use crate::error::{Result, StoreError};
use crate::large::Cutter;
use crate::objects::{Objects, payload_context};
use crate::record::ObjectRef;

/// The payload of an object, or the document of an entry in a queue, that is to be stored. Dropped before the store has taken it in, it is gone, and no disk ever had its key.
pub struct NewPayload(Content, Option<CatalogEntry>, Option<EnvelopeKey>);

/// What encrypts the end of a stored payload into the envelope that it came in.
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

enum Content {
    Plain(Zeroizing<Vec<u8>>),
    Encrypted { key: DataKey, context: Context, len: u64, held: Held },
}

impl NewPayload {
    /// Attaches the catalog entry of the object whose payload this is. Without one the object is stored unindexed.
    #[must_use]
    pub fn with_entry(self, entry: CatalogEntry) -> Self {
        Self(self.0, Some(entry), self.2)
    }

    pub(crate) fn take_entry(&mut self) -> Option<CatalogEntry> {
        self.1.take()
    }

    pub(crate) fn take_envelope_key(&mut self) -> Option<EnvelopeKey> {
        self.2.take()
    }

    /// Octets in the clear.
    pub fn len(&self) -> u64 {
        match &self.0 {
            Content::Plain(bytes) => bytes.len() as u64,
            Content::Encrypted { len, .. } => *len,
        }
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Zeroizing<Vec<u8>>> for NewPayload {
    fn from(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(Content::Plain(bytes), None, None)
    }
}

impl std::fmt::Debug for NewPayload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewPayload").field("len", &self.len()).finish_non_exhaustive()
    }
}

/// Takes a payload or document in the clear and keeps at most [`MEMORY_BYTES_MAX`](crate::large::MEMORY_BYTES_MAX) of it in memory. What goes to the disk is encrypted.
///
/// An error of [`io::Write`] is one for [`StoreError::of_stream`]; what was not taken can be written again.
pub struct PayloadWriter {
    cutter: Cutter,
    pieces: PieceWriter,
    key: DataKey,
    cipher: PieceCipher,
    context: Context,
}

impl PayloadWriter {
    /// Waits until everything is on disk, if it was too long for memory.
    ///
    /// # Errors
    /// The disk's; nothing is left behind then.
    pub fn finish(self) -> Result<NewPayload> {
        let Self { cutter, mut pieces, key, cipher, context } = self;
        let rest = cutter.rest(|piece| pieces.put(piece.len(), &cipher.seal(pieces.count(), false, piece)?))?;
        // Encrypted here and not with the batch: writers run in parallel, and batches one at a time.
        let (len, held) = if pieces.count() == 0 {
            (rest.len() as u64, Held::Whole(cipher.seal_whole(&rest)?))
        } else {
            pieces.put(rest.len(), &cipher.seal(pieces.count(), true, &rest)?)?;
            let pieces = pieces.finish()?;
            (pieces.len, Held::Pieces(pieces))
        };
        Ok(NewPayload(Content::Encrypted { key, context, len, held }, None, None))
    }

    /// [`PayloadWriter::finish`] for what ends in the `payload_bytes` of an audience envelope with this key. A reception that brings
    /// both then stores the content once. Large payloads keep their envelope, which is relayed in ranges.
    ///
    /// # Errors
    /// As [`PayloadWriter::finish`].
    pub fn finish_with_envelope_key(self, key: &ObjectKey, payload_bytes: u64) -> Result<NewPayload> {
        let sealed = self.cipher.seal_envelope_key(key)?;
        let mut payload = self.finish()?;
        if matches!(payload.0, Content::Encrypted { held: Held::Whole(_), .. }) {
            payload.2 = u32::try_from(payload_bytes).ok().map(|payload_bytes| EnvelopeKey { payload_bytes, sealed });
        }
        Ok(payload)
    }

    fn take(&mut self, bytes: &[u8]) -> Result<usize> {
        let Self { cutter, pieces, cipher, .. } = self;
        cutter.write(bytes, |piece| pieces.put(piece.len(), &cipher.seal(pieces.count(), false, piece)?))
    }
}

impl Write for PayloadWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.take(bytes).map_err(io::Error::other)
    }

    /// Does nothing: only [`PayloadWriter::finish`] makes anything durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Objects {
    /// Begins to take the payload of an object, whose index need not be known yet. It belongs to nothing until a leaf or a reception
    /// brings it.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] without data keys.
    pub fn payload_writer(&self, object: &ObjectRef) -> Result<PayloadWriter> {
        self.writer_for(payload_context(object))
    }

    pub(crate) fn writer_for(&self, context: Context) -> Result<PayloadWriter> {
        let key = self.keys.data_keys()?.fresh()?;
        let cipher = self.keys.data_keys()?.piece_cipher(&key, &context)?;
        Ok(PayloadWriter { cutter: Cutter::default(), pieces: PieceWriter::new(&self.db)?, key, cipher, context })
    }

    /// A secret as it is stored, with the key that is to be kept before.
    pub(crate) fn encrypted(&self, context: &Context, payload: NewPayload) -> Result<(DataKey, Held)> {
        match payload.0 {
            Content::Plain(bytes) => {
                let mut writer = self.writer_for(context.clone())?;
                let mut rest = bytes.as_slice();
                while !rest.is_empty() {
                    let taken = writer.take(rest)?;
                    rest = rest.get(taken..).unwrap_or_default();
                }
                self.encrypted(context, writer.finish()?)
            }
            Content::Encrypted { key, context: of, held, .. } if of == *context => Ok((key, held)),
            Content::Encrypted { .. } => Err(StoreError::Inconsistent { what: "payload that belongs elsewhere" }),
        }
    }
}
