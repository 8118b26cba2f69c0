//! Log entries (a leaf with its envelope header and commitment opening) and their validation.

use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder, bytes, decode, encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::envelope::{EnvelopeHeader, HeaderError, header_digest_of_wire};
use crate::ids::{ConsortiumId, LogId, NodeHash};
use crate::limits::{ENTRY_BYTES_MAX, HEADER_BYTES_MAX};
use crate::log::leaf::Leaf;
use crate::log::public::PublicShare;
use crate::log::record::{Opening, OpeningError};

/// A leaf with its envelope header and public opening, where its kind has them: `[leaf, header | null, opening | null]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub leaf: Leaf,
    /// Envelope header in wire form. Present if and only if flag bit 0 is set.
    pub header: Option<Vec<u8>>,
    /// The opening. Present if and only if the leaf's kind is public.
    pub opening: Option<Opening>,
}

impl Entry {
    /// Creates an entry without header or opening.
    pub const fn bare(leaf: Leaf) -> Self {
        Self { leaf, header: None, opening: None }
    }

    /// Decodes one entry.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, ENTRY_BYTES_MAX)
    }

    /// Checks the header against the leaf's binding and the opening against its commitment, and that neither is missing or surplus.
    pub fn check(self, consortium: &ConsortiumId, log: &LogId) -> Result<CheckedEntry, EntryError> {
        let header = match (&self.header, self.leaf.flags.header_follows) {
            (Some(wire), true) => verify_and_parse_header(&self.leaf, wire, consortium, log)?,
            (None, false) => None,
            (None, true) => return Err(EntryError::HeaderMissing),
            (Some(_), false) => return Err(EntryError::HeaderSurplus),
        };

        let share = match (&self.opening, self.leaf.kind.opening_is_public()) {
            (Some(opening), true) => {
                opening.check(consortium, log, &self.leaf)?;
                PublicShare::decode(&self.leaf, log, &opening.share).ok()
            }
            (None, false) => None,
            (None, true) => return Err(EntryError::OpeningMissing),
            (Some(_), false) => return Err(EntryError::OpeningSurplus),
        };

        Ok(CheckedEntry(Arc::new(CheckedEntryInner { leaf_hash: self.leaf.hash(), entry: self, header, share })))
    }
}

fn verify_and_parse_header(
    leaf: &Leaf,
    wire: &[u8],
    consortium: &ConsortiumId,
    log: &LogId,
) -> Result<Option<EnvelopeHeader>, EntryError> {
    ensure(wire.len() <= HEADER_BYTES_MAX, EntryError::HeaderSize(wire.len()))?;
    if header_digest_of_wire(wire, consortium, log)?.0 != leaf.binding.0 {
        return Err(EntryError::HeaderDigest);
    }
    // Accept headers that this version cannot parse, so that they still replicate. Only decryption needs their fields.
    Ok(EnvelopeHeader::from_wire(wire, consortium, log).ok())
}

/// An entry whose header and opening have been verified against its leaf. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedEntry(Arc<CheckedEntryInner>);

#[derive(Debug, PartialEq, Eq)]
struct CheckedEntryInner {
    entry: Entry,
    leaf_hash: NodeHash,
    header: Option<EnvelopeHeader>,
    share: Option<PublicShare>,
}

impl CheckedEntry {
    pub fn leaf(&self) -> &Leaf {
        &self.0.entry.leaf
    }

    /// The header, where there is one that this version can read.
    pub fn header(&self) -> Option<&EnvelopeHeader> {
        self.0.header.as_ref()
    }

    /// The decoded record of a public leaf, if this version can parse it.
    pub fn share(&self) -> Option<&PublicShare> {
        self.0.share.as_ref()
    }

    pub fn leaf_hash(&self) -> NodeHash {
        self.0.leaf_hash
    }

    /// The entry as it arrived.
    pub fn entry(&self) -> &Entry {
        &self.0.entry
    }

    /// Returns the underlying entry.
    pub fn into_entry(self) -> Entry {
        match Arc::try_unwrap(self.0) {
            Ok(owned) => owned.entry,
            Err(shared) => shared.entry.clone(),
        }
    }
}

const MEMBERS: u64 = 3;

impl<C> Encode<C> for Entry {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, ctx: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.array(MEMBERS)?;
        self.leaf.encode(e, ctx)?;
        bytes::encode(&self.header, e, ctx)?;
        self.opening.encode(e, ctx)
    }
}

impl<'b, C> Decode<'b, C> for Entry {
    fn decode(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        if d.array()? != Some(MEMBERS) {
            return Err(decode::Error::message("an entry must be an array of three items").at(at));
        }
        Ok(Self { leaf: Leaf::decode(d, ctx)?, header: bytes::decode(d, ctx)?, opening: d.decode_with(ctx)? })
    }
}

/// Why an entry is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EntryError {
    /// The leaf announces a header that is not there.
    #[error("envelope header is missing")]
    HeaderMissing,
    /// A header that the leaf does not announce.
    #[error("unexpected envelope header")]
    HeaderSurplus,
    #[error("envelope header of {0} bytes is over the limit")]
    HeaderSize(usize),
    /// Not a header.
    #[error("malformed envelope header")]
    Header(#[from] HeaderError),
    /// The header of another leaf, log or consortium.
    #[error("envelope header does not match the leaf's binding")]
    HeaderDigest,
    /// The leaf's record is public, but the entry lacks the commitment opening that reveals it.
    #[error("a public leaf's commitment opening is missing")]
    OpeningMissing,
    /// The entry reveals a record that is not public.
    #[error("unexpected commitment opening for a non-public leaf")]
    OpeningSurplus,
    /// The opening of another leaf, log or consortium.
    #[error("commitment opening does not match its leaf")]
    Opening(#[from] OpeningError),
}
