//! The plaintext of a transfer file: a sequence of CBOR byte strings (spec 18.6).

use std::io::{self, Read, Write};

use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{ConsortiumId, LogId, NodeHash, ObjectRoot, RosterDigest, RosterVersion, TreeSize};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};

use crate::error::{DamagedFileError, FileError};
use crate::origin::LeafWithProof;
use crate::record::{TransferAudit, Withdrawal};

/// Major type 2 in the first byte of a CBOR head.
const BYTE_STRING: u8 = 0x40;

/// File numbers, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct FileNumberRange {
    #[n(0)]
    pub first: u64,
    #[n(1)]
    pub last: u64,
}

/// Describes the contents of a file. Each of the file's log records contains the manifest's digest.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Manifest {
    #[n(0)]
    pub(crate) consortium: ConsortiumId,
    /// The roster version in force at the sender.
    #[n(1)]
    pub(crate) roster: RosterVersion,
    /// Digests of the roster versions included in the file.
    #[n(2)]
    pub(crate) rosters: Vec<RosterDigest>,
    /// The audit part (item list and salt seed) of each of the file's log records.
    #[n(3)]
    pub(crate) records: Vec<TransferAudit>,
    /// Withdrawals that were items of earlier files.
    #[n(4)]
    pub(crate) repeated: Vec<Withdrawal>,
    #[n(5)]
    pub(crate) fills: Option<FileNumberRange>,
    /// Fields from 1000 up are extensions, which release 0.3.0 ignores.
    #[n(1000)]
    pub(crate) blind_withdrawals: Option<Vec<BlindWithdrawal>>,
    #[n(1001)]
    pub(crate) suspensions: Option<Vec<SignedSuspension>>,
}

/// Checkpoints and inclusion proofs. They exist only after the records are logged, so the manifest does not cover them.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct FileProofs {
    #[n(0)]
    pub(crate) logs: Vec<LogProof>,
    #[n(1)]
    pub(crate) records: Vec<LeafWithProof>,
}

/// A log's checkpoint, with consistency proofs from earlier sizes. A file has one per log.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct LogProof {
    #[n(0)]
    pub(crate) log: LogId,
    #[n(1)]
    pub(crate) note: String,
    #[n(2)]
    pub(crate) earlier: Vec<EarlierSizeProof>,
}

/// A consistency proof from which the earlier root can be recomputed, so a mismatch is unforgeable evidence of a fork.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct EarlierSizeProof {
    #[n(0)]
    pub(crate) size: TreeSize,
    #[n(1)]
    pub(crate) hashes: Vec<NodeHash>,
}

/// The metadata that precedes each view in a file.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ObjectPreamble {
    /// The encoded `PublishShare` of the view as transferred.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) share: Vec<u8>,
    /// The origin's PUBLISH record, unless the sender is the origin.
    #[n(1)]
    pub(crate) origin: Option<LeafWithProof>,
}

pub(crate) fn manifest_digest(manifest: &[u8]) -> [u8; 32] {
    domain::TRANSFER.digest(&[&[2], manifest])
}

pub(crate) fn view_digest(share: &[u8], view: &[u8]) -> [u8; 32] {
    domain::TRANSFER.digest(&[&[3], &sha256(&[share]), view])
}

/// Encodes a CBOR byte string head: the length as an unsigned integer, with the major type changed.
fn encode_head(len: usize) -> Vec<u8> {
    let mut head = codec::encode(&(len as u64));
    if let Some(first) = head.first_mut() {
        *first |= BYTE_STRING;
    }
    head
}

/// The encoded length of a part, including its CBOR head.
pub(crate) fn part_len(part: &[u8]) -> u64 {
    (encode_head(part.len()).len() + part.len()) as u64
}

pub(crate) fn write_part(out: &mut impl Write, part: &[u8]) -> io::Result<()> {
    out.write_all(&encode_head(part.len()))?;
    out.write_all(part)
}

pub(crate) struct PartReader<R>(pub(crate) R);

impl<R: Read> PartReader<R> {
    /// The next part, which has at most `max` bytes.
    pub(crate) fn read_bytes(&mut self, what: &'static str, max: usize) -> Result<Vec<u8>, FileError> {
        // The first byte of a CBOR head says how many bytes of length follow it.
        let mut start = self.read_exactly(what, 1)?;
        let width = match start.first().map(|first| first ^ BYTE_STRING) {
            Some(0..24) => 0,
            Some(info @ 24..28) => 1 << (info - 24),
            _ => return Err(DamagedFileError::Missing(what).into()),
        };
        start.extend(self.read_exactly(what, width)?);

        let (len, _) = codec::bytes_head(&start).ok_or(DamagedFileError::Missing(what))?;
        FileError::check_limit(what, len, max as u64)?;

        // Only the shortest encoding of the length is canonical.
        if encode_head(len as usize) != start {
            return Err(DamagedFileError::Missing(what).into());
        }

        self.read_exactly(what, len as usize)
    }

    pub(crate) fn read_item<T>(&mut self, what: &'static str, max: usize) -> Result<T, FileError>
    where
        T: Encode<()> + for<'b> Decode<'b, ()>,
    {
        Ok(codec::decode(&self.read_bytes(what, max)?, max).map_err(|error| DamagedFileError::Codec(what, error))?)
    }

    /// Reads the padding, and with it the last segment.
    pub(crate) fn read_and_check_padding(mut self) -> Result<(), FileError> {
        let mut padding = [0; 4_096];
        loop {
            match self.0.read(&mut padding)? {
                0 => return Ok(()),
                _ if padding.iter().any(|byte| *byte != 0) => return Err(DamagedFileError::Surplus.into()),
                _ => {}
            }
        }
    }

    fn read_exactly(&mut self, what: &'static str, len: usize) -> Result<Vec<u8>, FileError> {
        let mut bytes = Vec::with_capacity(len);
        self.0.by_ref().take(len as u64).read_to_end(&mut bytes)?;
        if bytes.len() == len { Ok(bytes) } else { Err(DamagedFileError::Missing(what).into()) }
    }
}

/// Identifies one publication of an object, without revealing its UUID or its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct PublicationDigest(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl PublicationDigest {
    /// Identifies an object that the sender forwards, by the hash of its origin's PUBLISH leaf.
    pub fn from_leaf(leaf: &NodeHash) -> Self {
        Self(domain::TRANSFER.digest(&[&[4], &leaf.0]))
    }

    /// Identifies the sender's own object by its Merkle root, because the receiver never sees its PUBLISH leaf.
    pub fn from_root(root: &ObjectRoot) -> Self {
        Self(domain::TRANSFER.digest(&[&[5], &root.0]))
    }
}

/// Withdraws a publication if the receiver has it.
///
/// It names a digest, for a sender restored from backup that cannot tell which objects it had sent (spec 18.7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct BlindWithdrawal {
    #[n(0)]
    pub publication: PublicationDigest,
    /// The withdrawal class that the owner chose.
    #[n(1)]
    pub class: WithdrawCode,
}
