//! An envelope or payload is stored either as one row of its own column family, or as pieces referenced from the family `large`.
//!
//! Values and references never share a column family, so a crafted value cannot be mistaken for a reference.

use minicbor::data::Type;
use minicbor::decode::{Decode, Decoder, Error as DecodeError};
use minicbor::encode::{Encode, Encoder, Error as EncodeError, Write};

use crate::db::{Batch, Db, PiecesRef};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key};

/// The bytes of an envelope or payload, either inline or as a reference to stored pieces.
#[derive(Clone, Debug)]
pub(crate) enum StoredBytes {
    Whole(Vec<u8>),
    Pieces(PiecesRef),
}

impl StoredBytes {
    /// Length in bytes, excluding the encryption overhead of pieces.
    pub(crate) const fn len(&self) -> u64 {
        match self {
            Self::Whole(bytes) => bytes.len() as u64,
            Self::Pieces(pieces) => pieces.len,
        }
    }
}

/// Encoding for the durable queue: an inline value is a CBOR byte string, and a reference to stored pieces is a map.
impl<C> Encode<C> for StoredBytes {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, ctx: &mut C) -> Result<(), EncodeError<W::Error>> {
        match self {
            Self::Whole(bytes) => e.bytes(bytes)?.ok(),
            Self::Pieces(pieces) => pieces.encode(e, ctx),
        }
    }
}

impl<'b, C> Decode<'b, C> for StoredBytes {
    fn decode(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Self, DecodeError> {
        match d.datatype()? {
            Type::Bytes => Ok(Self::Whole(d.bytes()?.to_vec())),
            _ => PiecesRef::decode(d, ctx).map(Self::Pieces),
        }
    }
}

impl Db {
    /// Reads the value, or the reference to its pieces, at a key of `envelope` or `payload`.
    pub(crate) fn get_stored_bytes(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<StoredBytes>> {
        match self.get(cf, &key)? {
            Some(bytes) => Ok(Some(StoredBytes::Whole(bytes))),
            None => Ok(self.get_pieces_ref(cf, key)?.map(StoredBytes::Pieces)),
        }
    }

    pub(crate) fn has_stored_bytes(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<bool> {
        Ok(self.contains(cf, &key)? || self.contains(Cf::Large, large_value_key(cf, key)?)?)
    }

    pub(crate) fn get_pieces_ref(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<PiecesRef>> {
        self.get_row(Cf::Large, large_value_key(cf, key)?)
    }
}

impl Batch<'_> {
    /// Reads in one round trip which of these keys already have a chunked value, which [`Batch::put_stored_bytes`] needs to know.
    pub(crate) fn cache_keys_without_pieces(
        &mut self,
        cf: Cf,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<()> {
        if self.db().postgres_databases().is_some() {
            let keys = keys.map(|key| large_value_key(cf, key)).collect::<Result<Vec<_>>>()?;
            let absent = self.db().get_many(Cf::Large, &keys)?.into_iter().zip(keys).filter(|(row, _)| row.is_none());
            self.without_pieces.extend(absent.map(|(_, key)| key.as_ref().to_vec()));
        }
        Ok(())
    }

    /// Stores `value` under `key`, replacing any previous one. A small value is one row of the column family `cf`.
    /// A large one is already stored in pieces, so only a reference to them is written.
    pub(crate) fn put_stored_bytes(&mut self, cf: Cf, key: impl AsRef<[u8]>, value: &StoredBytes) -> Result<()> {
        // References have their own column family, `Large`. Look there for pieces that this key used before.
        let reference_key = large_value_key(cf, &key)?;
        let former = self.load_existing_pieces_ref(&reference_key)?;

        // A key has either an inline value or a reference to pieces, so writing one removes the other.
        match value {
            StoredBytes::Whole(bytes) => {
                self.put(cf, &key, bytes);
                if former.is_some() {
                    self.delete(Cf::Large, reference_key);
                }
            }
            StoredBytes::Pieces(pieces) => {
                self.delete(cf, &key);
                self.put_row(Cf::Large, reference_key, pieces);

                // Pieces that no committed batch has claimed are deleted again, so claim these.
                self.retain_pieces(pieces);
            }
        }

        // Free the pieces of the value that was replaced.
        if let Some(former) = former {
            // A retried write replaces the pieces with themselves. Deleting them would destroy the new value.
            let is_same = matches!(value, StoredBytes::Pieces(pieces) if pieces.id == former.id);
            if !is_same {
                self.delete_large_value(&former);
            }
        }
        Ok(())
    }

    /// Loads the reference at `reference_key`, unless a prefetch has shown that there is none.
    fn load_existing_pieces_ref(&self, reference_key: &Key) -> Result<Option<PiecesRef>> {
        if self.without_pieces.contains(reference_key.as_ref()) {
            return Ok(None);
        }
        self.db().get_row(Cf::Large, reference_key)
    }

    /// Deletes the value at a key of `envelope` or `payload`, including its pieces.
    pub(crate) fn delete_stored_bytes(&mut self, cf: Cf, key: impl AsRef<[u8]>) -> Result<()> {
        if let Some(pieces) = self.db().get_pieces_ref(cf, &key)? {
            self.delete(Cf::Large, large_value_key(cf, &key)?);
            self.delete_large_value(&pieces);
        }
        self.delete(cf, key);
        Ok(())
    }

    /// Removes and returns a value but keeps its pieces, so that the same batch can store it under another key.
    pub(crate) fn take_stored_bytes(&mut self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<StoredBytes>> {
        let held = self.db().get_stored_bytes(cf, &key)?;
        self.delete(Cf::Large, large_value_key(cf, &key)?);
        self.delete(cf, key);
        Ok(held)
    }
}

fn large_value_key(cf: Cf, key: impl AsRef<[u8]>) -> Result<Key> {
    let family = match cf {
        Cf::Envelope => 0,
        Cf::Payload => 1,
        Cf::Document => 2,
        _ => return Err(StoreError::Inconsistent { what: "family of a large value" }),
    };
    Ok(Key::from_bytes(&[family]).append(key.as_ref()))
}

/// Splits a key made by `large_value_key` into the value's column family and key.
pub(crate) fn split_large_value_key(large_key: &[u8]) -> Option<(Cf, &[u8])> {
    match large_key.split_first()? {
        (0, key) => Some((Cf::Envelope, key)),
        (1, key) => Some((Cf::Payload, key)),
        (2, key) => Some((Cf::Document, key)),
        _ => None,
    }
}
