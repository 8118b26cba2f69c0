//! An officer's packet: one file with that officer's pending decisions and signed roster proposal.
//!
//! The packet has no signature of its own. Each part is verified exactly as if it had arrived as a separate file.

use std::path::Path;

use cresset_cli::FileKind;
use cresset_protocol::codec;
use cresset_protocol::limits::{HUBS_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::Approval;
use cresset_protocol::membership::roster::RosterSignature;
use minicbor::{Decode, Encode};

use crate::error::Result;
use crate::files;

/// Maximum packet size: a roster proposal, its signature, and one decision per hub of a full roster.
pub(crate) const PACKET_BYTES_MAX: usize = ROSTER_BYTES_MAX + (HUBS_MAX + 2) * STATEMENT_BYTES_MAX;
const FORMAT: &str = "cresset officer packet 1";

#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct OfficerPacket {
    #[n(0)]
    format: String,
    #[n(1)]
    pub(crate) decisions: Vec<Approval>,
    #[n(2)]
    pub(crate) signed: Option<SignedProposal>,
}

/// The body of the next roster version, with one officer's signature.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct SignedProposal {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) body: Vec<u8>,
    #[n(1)]
    pub(crate) signature: RosterSignature,
}

impl OfficerPacket {
    pub(crate) fn new(decisions: Vec<Approval>, signed: Option<SignedProposal>) -> Self {
        Self { format: FORMAT.to_owned(), decisions, signed }
    }

    /// `None` if the bytes are not a packet.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        codec::decode::<Self>(bytes, PACKET_BYTES_MAX).ok().filter(|packet| packet.format == FORMAT)
    }

    /// The packet at this path; `None` if it is any other file.
    pub(crate) fn read(path: &Path) -> Option<Self> {
        // A pipe can be read only once, and the caller reads it again.
        path.is_file().then(|| Self::from_bytes(&files::read(path, PACKET_BYTES_MAX).ok()?))?
    }
}

/// The body of a roster version, from its own file or from a packet.
pub(crate) fn read_body(path: &Path) -> Result<Vec<u8>> {
    match OfficerPacket::read(path).and_then(|packet| packet.signed) {
        Some(signed) => Ok(signed.body),
        None => files::read_as(path, ROSTER_BYTES_MAX, &[FileKind::RosterProposal]),
    }
}

/// An officer's signature, from its own file or from a packet.
pub(crate) fn read_signature(path: &Path) -> Result<RosterSignature> {
    if let Some(signed) = OfficerPacket::read(path).and_then(|packet| packet.signed) {
        return Ok(signed.signature);
    }
    Ok(codec::decode(&files::read_as(path, STATEMENT_BYTES_MAX, &[FileKind::RosterSignature])?, STATEMENT_BYTES_MAX)?)
}
