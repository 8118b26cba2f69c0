//! The file format of an exhibit (`protocol-spec/25-exhibits.md`). Nothing in it is trusted before it is verified.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::ids::{LogId, NodeHash, ObjectUuid, TreeSize};
use crate::log::record::{AuditPart, Opening};
use crate::log::slot::ProvenStatement;

const FIRST_LINE: &[u8] = b"cresset-exhibit/1\n";
/// Maximum size of the file. A record takes about 6 kB.
pub const EXHIBIT_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Exhibit {
    #[n(0)]
    pub object: ObjectUuid,
    /// The roster file.
    #[n(1)]
    pub rosters: ByteVec,
    /// Ascending by log and index.
    #[n(2)]
    pub records: Vec<ExhibitRecord>,
}

/// One leaf, which verifies without any other.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ExhibitRecord {
    #[n(0)]
    pub log: LogId,
    /// The leaf with its path and checkpoint, as a C2SP tlog-proof.
    #[n(1)]
    pub proof: String,
    #[n(2)]
    pub opening: Opening,
    /// The decision table of a RELEASE.
    #[n(3)]
    pub table: Option<AuditPart>,
    /// Those statements of a slot that are about the object.
    #[n(4)]
    pub statements: Vec<ProvenStatement>,
    /// The payload of a PUBLISH, which is the document as its recipients got it.
    #[n(5)]
    pub view: Option<ByteVec>,
    #[n(6)]
    pub stamp: Option<RecordStamp>,
}

/// An RFC 3161 response about a tree of `size` leaves, and a leaf's path in that tree.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(array)]
pub struct RecordStamp {
    #[n(0)]
    pub size: TreeSize,
    #[n(1)]
    pub path: Vec<NodeHash>,
    #[n(2)]
    pub response: ByteVec,
}

impl Exhibit {
    /// The file. Its checksum proves nothing, but tells a damaged copy from a forgery.
    pub fn to_bytes(&self) -> Vec<u8> {
        let body = codec::encode(self);
        [FIRST_LINE, &body, &sha256(&[&body])].concat()
    }

    /// Reads a file.
    ///
    /// # Errors
    /// It is another kind of file, damaged, cut short, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ExhibitError> {
        let rest = bytes.strip_prefix(FIRST_LINE).ok_or(ExhibitError::OtherFile)?;
        let (body, checksum) = rest.split_last_chunk::<32>().ok_or(ExhibitError::Damaged)?;
        ensure(sha256(&[body]) == *checksum, ExhibitError::Damaged)?;
        Ok(codec::decode(body, EXHIBIT_BYTES_MAX)?)
    }
}

#[derive(Debug, Error)]
pub enum ExhibitError {
    #[error("it is not an exhibit of this version")]
    OtherFile,
    #[error("it is damaged or cut short")]
    Damaged,
    #[error("it is malformed")]
    Malformed(#[from] CodecError),
}
