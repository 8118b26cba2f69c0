//! The 80-byte leaf and the entry that carries it (`protocol-spec/02-log.md`).

use std::fmt;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use thiserror::Error;

use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::ids::{Binding, Commitment, NodeHash, UnixSeconds};

/// First bytes of every leaf.
const LEAF_MAGIC: [u8; 4] = *b"CRL1";
/// Length of a leaf in bytes.
pub const LEAF_BYTES: usize = 80;

/// The publicly visible kind of a leaf. PRIVATE hides the record kind, which only the leaf's share reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeafKind {
    /// First leaf of a log: its manifest. Written twice, so that no inclusion path is empty.
    Genesis,
    /// A log or encryption key was rotated in accordance with the roster.
    KeyEpoch,
    /// A policy bundle came into force.
    Policy,
    /// A roster version was accepted.
    Roster,
    /// Heads of all other logs.
    Heads,
    /// Proof that some log forked.
    Evidence,
    /// The log ends.
    Close,
    /// The log continues a predecessor.
    Continues,
    /// The hub destroyed one of its own openings or payloads.
    Erase,
    /// Publishes an object to one audience. The binding field is the digest of the envelope header.
    Publish,
    /// Distributes an audience key. The binding field is the digest of the envelope header.
    KeyGrant,
    /// The owner withdraws a publication. The binding field is the hash of the withdrawn leaf.
    Withdraw,
    /// Any record whose kind is hidden from peers.
    Private,
    /// A kind or a flag from a later version. Such a leaf is verified, stored and passed on, and never interpreted: an unknown
    /// flag may change what a known kind means.
    Unknown {
        /// The kind's byte on the wire.
        code: u8,
        /// All flag bits on the wire.
        flags: u16,
    },
}

impl LeafKind {
    /// Every known kind, in ascending order.
    pub const ALL: [Self; 13] = [
        Self::Genesis,
        Self::KeyEpoch,
        Self::Policy,
        Self::Roster,
        Self::Heads,
        Self::Evidence,
        Self::Close,
        Self::Continues,
        Self::Erase,
        Self::Publish,
        Self::KeyGrant,
        Self::Withdraw,
        Self::Private,
    ];

    /// The byte on the wire.
    pub const fn code(self) -> u8 {
        match self {
            Self::Genesis => 1,
            Self::KeyEpoch => 2,
            Self::Policy => 3,
            Self::Roster => 4,
            Self::Heads => 5,
            Self::Evidence => 6,
            Self::Close => 7,
            Self::Continues => 8,
            Self::Erase => 9,
            Self::Publish => 16,
            Self::KeyGrant => 17,
            Self::Withdraw => 18,
            Self::Private => 32,
            Self::Unknown { code, .. } => code,
        }
    }

    /// Whether this version knows the leaf's kind and all its flags.
    pub const fn is_known(self) -> bool {
        !matches!(self, Self::Unknown { .. })
    }

    /// The flag bits on the wire of a leaf of this kind, those that this version does not know included.
    pub(crate) fn flag_bits(self, known: LeafFlags) -> u16 {
        match self {
            Self::Unknown { flags, .. } => flags,
            _ => known.bits(),
        }
    }

    /// Parses the wire code of a known kind.
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// Whether the leaf's record is public, and so is sent to all members together with the leaf.
    pub const fn opening_is_public(self) -> bool {
        self.code() < Self::Publish.code()
    }

    /// Whether an envelope header accompanies the leaf: for PUBLISH, KEYGRANT, and unknown kinds with flag bit 0 set.
    pub const fn has_header(self) -> bool {
        match self {
            Self::Unknown { flags, .. } => flags & FLAG_HEADER != 0,
            _ => matches!(self, Self::Publish | Self::KeyGrant),
        }
    }

    /// Upper-case name as in the specification.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Genesis => "GENESIS",
            Self::KeyEpoch => "KEY_EPOCH",
            Self::Policy => "POLICY",
            Self::Roster => "ROSTER",
            Self::Heads => "HEADS",
            Self::Evidence => "EVIDENCE",
            Self::Close => "CLOSE",
            Self::Continues => "CONTINUES",
            Self::Erase => "ERASE",
            Self::Publish => "PUBLISH",
            Self::KeyGrant => "KEYGRANT",
            Self::Withdraw => "WITHDRAW",
            Self::Private => "PRIVATE",
            Self::Unknown { .. } => "UNKNOWN",
        }
    }
}

/// Why an owner withdraws; bits 8-11 of the flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum WithdrawReason {
    /// Error or false positive.
    Error = 1,
    PersonalData = 2,
    SourceProtection = 3,
    LegalOrder = 4,
}

impl WithdrawReason {
    /// Every reason.
    pub const ALL: [Self; 4] = [Self::Error, Self::PersonalData, Self::SourceProtection, Self::LegalOrder];
}

/// The flags of a leaf that this version knows. [`LeafKind::Unknown`] carries any others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeafFlags {
    /// Bit 0: an envelope header follows in the entry.
    pub header_follows: bool,
    /// Bit 1: the leaf was written with URGENT priority.
    pub urgent: bool,
    /// Bits 8-11, WITHDRAW only.
    pub withdraw: Option<WithdrawReason>,
}

const FLAG_HEADER: u16 = 1 << 0;
const FLAG_URGENT: u16 = 1 << 1;
const WITHDRAW_SHIFT: u16 = 8;
const WITHDRAW_MASK: u16 = 0xf << WITHDRAW_SHIFT;

impl LeafFlags {
    /// The two bytes on the wire.
    pub fn bits(self) -> u16 {
        let reason = self.withdraw.map_or(0, |reason| (reason as u16) << WITHDRAW_SHIFT);
        let header = if self.header_follows { FLAG_HEADER } else { 0 };
        let urgent = if self.urgent { FLAG_URGENT } else { 0 };
        reason | header | urgent
    }

    /// The known flags among these bits.
    fn from_bits(bits: u16) -> Self {
        let code = ((bits & WITHDRAW_MASK) >> WITHDRAW_SHIFT) as u8;
        let withdraw = WithdrawReason::ALL.into_iter().find(|reason| *reason as u8 == code);
        Self { header_follows: bits & FLAG_HEADER != 0, urgent: bits & FLAG_URGENT != 0, withdraw }
    }
}

/// One leaf of a log: what is hashed into the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Leaf {
    pub kind: LeafKind,
    pub flags: LeafFlags,
    /// When the origin wrote it, by the origin's clock.
    pub time: UnixSeconds,
    /// Commitment C to consortium, log, kind, flags and record.
    pub commitment: Commitment,
    /// The binding (X). Depending on the kind: an envelope header digest, a target leaf hash, a root over log heads, or random
    /// bytes.
    pub binding: Binding,
}

impl Leaf {
    /// Encodes the leaf (sizes in bytes): magic 4, kind 1, reserved 1, flags 2, time 8, commitment 32, binding 32; big-endian.
    pub fn to_bytes(&self) -> [u8; LEAF_BYTES] {
        let mut out = Vec::with_capacity(LEAF_BYTES);
        out.extend_from_slice(&LEAF_MAGIC);
        out.extend_from_slice(&[self.kind.code(), 0]);
        out.extend_from_slice(&self.kind.flag_bits(self.flags).to_be_bytes());
        out.extend_from_slice(&self.time.0.to_be_bytes());
        out.extend_from_slice(self.commitment.as_bytes());
        out.extend_from_slice(self.binding.as_bytes());
        out.try_into().expect("the fields above add up to LEAF_BYTES")
    }

    /// Parses a leaf: the 80 bytes that stand for one entry in the Merkle tree of a hub's log.
    ///
    /// Every hub can read a leaf, so it shows only the entry's kind, flags and time. The content is represented by
    /// a hash, the commitment. The binding can tie it to other data, such as a header. Neither is checked here.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, LeafError> {
        let wrong_length = LeafError::Length(bytes.len());
        ensure(bytes.len() == LEAF_BYTES, wrong_length)?;

        // Layout in bytes: magic (4), kind (1), reserved (1), flags (2), time (8), commitment (32), binding (32).
        let (magic, rest) = bytes.split_first_chunk::<4>().ok_or(wrong_length)?;
        let (&[code, reserved], rest) = rest.split_first_chunk().ok_or(wrong_length)?;
        let (flag_bytes, rest) = rest.split_first_chunk::<2>().ok_or(wrong_length)?;
        let (time, rest) = rest.split_first_chunk::<8>().ok_or(wrong_length)?;
        let (commitment, binding) = rest.split_first_chunk::<32>().ok_or(wrong_length)?;

        // The magic bytes identify this format, in which the reserved byte is always zero.
        ensure(*magic == LEAF_MAGIC, LeafError::Magic)?;
        ensure(reserved == 0, LeafError::Reserved(reserved))?;

        // Which flags are allowed depends on the kind, so the two are checked together.
        let bits = u16::from_be_bytes(*flag_bytes);
        let flags = LeafFlags::from_bits(bits);
        let kind = parse_kind(code, bits)?;

        Ok(Self {
            kind,
            flags,
            time: UnixSeconds(u64::from_be_bytes(*time)),
            commitment: Commitment(*commitment),
            binding: binding.try_into().map_err(|_| wrong_length)?,
        })
    }

    /// Leaf hash of RFC 9162 section 2.1.1: SHA-256(0x00 || leaf).
    pub fn hash(&self) -> NodeHash {
        NodeHash(sha256(&[&[0], &self.to_bytes()]))
    }
}

/// Returns the kind of leaf that `code` stands for, provided that the flag `bits` are valid for it.
fn parse_kind(code: u8, bits: u16) -> Result<LeafKind, LeafError> {
    match LeafKind::from_code(code) {
        None if code == 0 => Err(LeafError::Kind(code)),
        Some(known) if !are_flags_valid(known, bits) => Err(LeafError::Flags { kind: known, bits }),
        Some(known) if LeafFlags::from_bits(bits).bits() == bits => Ok(known),
        // A kind or flag of a later version is preserved, so that the leaf can still be verified and passed on.
        _ => Ok(LeafKind::Unknown { code, flags: bits }),
    }
}

/// Whether the known flag bits are valid for `kind`.
fn are_flags_valid(kind: LeafKind, bits: u16) -> bool {
    (bits & FLAG_HEADER != 0) == kind.has_header() && (bits & WITHDRAW_MASK != 0) == (kind == LeafKind::Withdraw)
}

impl fmt::Display for LeafKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { code, flags } => write!(f, "UNKNOWN (kind {code}, flags {flags:#06x})"),
            known => f.write_str(known.name()),
        }
    }
}

impl<C> Encode<C> for Leaf {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.bytes(&self.to_bytes())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Leaf {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        Self::from_bytes(d.bytes()?).map_err(|e| decode::Error::message(e).at(at))
    }
}

/// Why a leaf cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum LeafError {
    /// Not exactly 80 bytes.
    #[error("a leaf has {LEAF_BYTES} bytes, not {0}")]
    Length(usize),
    /// Not a leaf of this protocol.
    #[error("wrong leaf magic")]
    Magic,
    /// Reserved byte is not zero.
    #[error("reserved byte is {0}")]
    Reserved(u8),
    /// Kind 0, which no version assigns.
    #[error("invalid leaf kind {0}")]
    Kind(u8),
    /// Flags that the kind does not allow.
    #[error("flags {bits:#06x} do not fit a {kind} leaf")]
    Flags {
        kind: LeafKind,
        /// The flags as received.
        bits: u16,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Leaf {
        Leaf {
            kind: LeafKind::Publish,
            flags: LeafFlags { header_follows: true, urgent: true, withdraw: None },
            time: UnixSeconds(1_790_000_000),
            commitment: Commitment([1; 32]),
            binding: Binding([2; 32]),
        }
    }

    #[test]
    fn a_leaf_round_trips_in_80_bytes() {
        assert_eq!(Leaf::from_bytes(&sample().to_bytes()), Ok(sample()));
    }

    #[test]
    fn unknown_kinds_and_flags_keep_their_bytes_and_are_never_a_known_kind() {
        for (code, flags) in [(99, 0x0003), (10, 0), (16, 0x1003), (16, 0x0007), (18, 0x0500), (7, 0x8000u16)] {
            let mut bytes = sample().to_bytes();
            bytes[4] = code;
            bytes[6..8].copy_from_slice(&flags.to_be_bytes());
            let leaf = Leaf::from_bytes(&bytes).unwrap();
            assert_eq!((leaf.kind, leaf.to_bytes()), (LeafKind::Unknown { code, flags }, bytes));
            assert_eq!((leaf.flags.header_follows, leaf.kind.opening_is_public()), (flags & 1 == 1, code < 16));
        }
    }

    #[test]
    fn every_wrong_field_is_refused_by_name() {
        let check = |at: usize, value: u8, expected: LeafError| {
            let mut bytes = sample().to_bytes();
            bytes[at] = value;
            assert_eq!(Leaf::from_bytes(&bytes), Err(expected), "byte {at}");
        };
        check(0, 0, LeafError::Magic);
        check(4, 0, LeafError::Kind(0));
        check(5, 1, LeafError::Reserved(1));
        check(6, 1, LeafError::Flags { kind: LeafKind::Publish, bits: 0x0103 });
        check(7, 0, LeafError::Flags { kind: LeafKind::Publish, bits: 0 });
        check(4, LeafKind::Private.code(), LeafError::Flags { kind: LeafKind::Private, bits: 3 });
        assert_eq!(Leaf::from_bytes(&sample().to_bytes()[1..]), Err(LeafError::Length(79)));
    }
}
