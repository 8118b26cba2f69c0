//! The chunks that one version wrote, and their two layers of encryption.
//!
//! Each unit is compressed, and encrypted with AES-256-CTR under its own key. AES-256-GCM under the segment's key then authenticates
//! the whole chunk, which saves a tag for each unit and hides their lengths.

use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::error::Unspecified;
use cresset_crypto::random_bytes;
use cresset_protocol::codec;
use cresset_protocol::domain::AT_REST;
use cresset_protocol::envelope::segment_nonce;
use lz4_flex::block::{compress_with_dict, decompress_with_dict};
use minicbor::{Decode, Encode};

use super::key_tree::{KeyTree, UnitKey};
use super::templates::TemplateTable;
use crate::error::{Result, StoreError};

/// What one version knows of a segment. A unit's *leaf* is its number in the segment.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(super) struct Segment {
    /// The id of the first chunk. Random, so that ids stay unique after a restore.
    #[n(0)]
    pub(super) first_chunk: u64,
    /// For each chunk, the number of units up to its end.
    #[n(1)]
    ends: Vec<usize>,
    /// So many leading units belong to the container.
    #[n(2)]
    pub(super) container_units: usize,
    #[cbor(n(3), with = "minicbor::bytes")]
    key: [u8; 32],
    #[n(4)]
    pub(super) unit_keys: KeyTree,
}

/// A unit in a chunk.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(super) struct UnitRecord {
    /// The number of units in the element that starts with this one, or 0 within an element.
    #[n(0)]
    pub(super) element_units: usize,
    #[n(1)]
    pub(super) template: Option<usize>,
    /// The length before compression.
    #[n(2)]
    len: usize,
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(super) bytes: Vec<u8>,
}

impl UnitRecord {
    /// Compresses a unit. [`Segment::encrypt_chunk`] encrypts it.
    pub(super) fn new(unit: &[u8], element_units: usize, template: Option<usize>, templates: &TemplateTable) -> Self {
        Self {
            element_units,
            template,
            len: unit.len(),
            bytes: compress_with_dict(unit, templates.template_or_default_dictionary(template)),
        }
    }

    /// Decrypts and decompresses a record of [`Segment::decrypt_chunk_to_records`].
    pub(super) fn decrypt_and_decompress(&self, key: &UnitKey, templates: &TemplateTable) -> Result<Vec<u8>> {
        let mut block = self.bytes.clone();
        apply_key_stream(key, &mut block).map_err(payload_lost_error)?;
        decompress_with_dict(&block, self.len, templates.template_or_default_dictionary(self.template))
            .map_err(payload_lost_error)
    }
}

impl Segment {
    pub(super) fn new(ends: Vec<usize>, container_units: usize) -> Result<Self> {
        let unit_keys = KeyTree::new(random_byte_array()?, ends.last().copied().unwrap_or(0));
        Ok(Self {
            first_chunk: u64::from_be_bytes(random_byte_array()?) >> 1,
            ends,
            container_units,
            key: random_byte_array()?,
            unit_keys,
        })
    }

    /// The same segment for a later version, with the keys of the kept units only.
    pub(super) fn restrict_to_units(&self, kept: &[bool]) -> Self {
        Self { ends: self.ends.clone(), unit_keys: self.unit_keys.restrict_to_leaves(kept), ..*self }
    }

    pub(super) fn unit_count(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// The id and the leaves of the chunk that holds `leaf`.
    pub(super) fn chunk_at(&self, leaf: usize) -> (u64, Range<usize>) {
        let number = self.ends.partition_point(|end| *end <= leaf);
        let start = number.checked_sub(1).and_then(|before| self.ends.get(before)).copied().unwrap_or(0);
        (self.first_chunk + number as u64, start..self.ends.get(number).copied().unwrap_or(usize::MAX))
    }

    /// Encrypts the chunk that holds `leaf`. Call it once for each chunk: the nonces are fixed.
    pub(super) fn encrypt_chunk(&self, leaf: usize, mut records: Vec<UnitRecord>) -> Result<Vec<u8>> {
        let (chunk, leaves) = self.chunk_at(leaf);
        let keys = self.unit_keys.derive_keys(leaves).filter(|keys| keys.len() == records.len());
        for (record, key) in records.iter_mut().zip(keys.ok_or(StoreError::Inconsistent { what: "size of a chunk" })?) {
            apply_key_stream(&key, &mut record.bytes).map_err(payload_lost_error)?;
        }
        let mut bytes = codec::encode(&records);
        self.cipher()?
            .seal_in_place_append_tag(self.nonce(chunk), associated_data(), &mut bytes)
            .map_err(payload_lost_error)?;
        Ok(bytes)
    }

    /// Authenticates a chunk and removes its outer layer of encryption. Its units stay encrypted under their own
    /// keys.
    pub(super) fn decrypt_chunk_to_records(&self, chunk: u64, mut sealed: Vec<u8>) -> Result<Vec<UnitRecord>> {
        let plain = self
            .cipher()?
            .open_in_place(self.nonce(chunk), associated_data(), &mut sealed)
            .map_err(payload_lost_error)?;
        minicbor::decode(plain).map_err(payload_lost_error)
    }

    fn cipher(&self) -> Result<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.key).map(LessSafeKey::new).map_err(payload_lost_error)
    }

    fn nonce(&self, chunk: u64) -> Nonce {
        Nonce::assume_unique_for_key(segment_nonce((chunk - self.first_chunk) as u32, false))
    }
}

fn associated_data() -> Aad<Vec<u8>> {
    Aad::from(AT_REST.message(&[b"chunk"]))
}

/// Encrypts or decrypts. The counter may start at zero, because each key encrypts one unit.
fn apply_key_stream(key: &UnitKey, bytes: &mut [u8]) -> Result<(), Unspecified> {
    let cipher = EncryptingKey::ctr(UnboundCipherKey::new(&AES_256, key.as_slice())?)?;
    cipher.less_safe_encrypt(bytes, EncryptionContext::Iv128([0u8; 16].into())).map(drop)
}

fn random_byte_array<const N: usize>() -> Result<[u8; N]> {
    random_bytes().map_err(|_| StoreError::Inconsistent { what: "random source" })
}

/// Damage to a chunk affects only the payloads that use it.
pub(super) fn payload_lost_error<E>(_: E) -> StoreError {
    StoreError::PayloadLost
}
