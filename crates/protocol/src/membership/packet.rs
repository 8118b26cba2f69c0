//! The packet: one file with everything that the next key holder or hub needs (`protocol-spec/05-membership.md`).
//!
//! A packet is an unsigned set of parts. Its reader verifies each part as if it had arrived as a separate file.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode, decode, encode};

use super::welcome::WelcomeBundle;
use crate::codec::{self, CodecError};
use crate::ids::HubId;
use crate::limits::{ROSTER_CHAIN_BYTES_MAX, ROSTER_FILE_BYTES_MAX};

/// Maximum size of all parts of a packet except its rosters.
pub const OTHER_PARTS_BYTES_MAX: usize = 128 << 20;
/// Maximum size of a packet that a hub receives in one piece.
pub const PACKET_BYTES_MAX: usize = ROSTER_CHAIN_BYTES_MAX + OTHER_PARTS_BYTES_MAX;
/// Maximum size of a packet that a key holder reads from a file.
pub const PACKET_FILE_BYTES_MAX: usize = ROSTER_FILE_BYTES_MAX + OTHER_PARTS_BYTES_MAX;
/// Maximum number of parts. Enough for 256 requests with the decisions of 32 officers on each.
pub const PACKET_PARTS_MAX: usize = 16_384;
/// The encoded start of every packet: an array of two items, of which the first is [`FORMAT`].
const HEADER: &[u8] = b"\x82\x70cresset packet 2";
const FORMAT: &str = "cresset packet 2";

/// What a part contains. Readers skip kinds that they do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct PartKind(
    /// The number on the wire.
    #[n(0)]
    pub u16,
);

impl PartKind {
    /// The founding plan, in TOML.
    pub const PLAN: Self = Self(0);
    /// A signed step of the founding ceremony.
    pub const FOUNDING_STEP: Self = Self(1);
    /// The roster chain from version 0.
    pub const ROSTERS: Self = Self(2);
    /// The PEM certificate of the root, the issuing CA or a hub.
    pub const CERTIFICATE: Self = Self(3);
    /// A policy bundle that the roster or a proposal names.
    pub const POLICY: Self = Self(4);
    /// A hub's or an associate's request to join.
    pub const JOIN_REQUEST: Self = Self(5);
    /// A hub's request for new keys or a certificate.
    pub const RENEWAL: Self = Self(6);
    /// The keys of a new officer.
    pub const OFFICER_OFFER: Self = Self(7);
    /// An officer's approval or rejection of a request to join.
    pub const DECISION: Self = Self(8);
    /// The body of the next roster version.
    pub const PROPOSAL: Self = Self(9);
    /// An officer's signature of a proposal.
    pub const SIGNATURE: Self = Self(10);
    /// A welcome bundle. Its roster chain may stop at version 0, because the packet has the whole chain.
    pub const WELCOME: Self = Self(11);
    /// The issuing CA's PKCS#10 request to the root, in DER.
    pub const ISSUING_REQUEST: Self = Self(12);
    /// The request of a hub that has lost its token.
    pub const RECOVERY: Self = Self(13);
    /// A key holder's proof that an offline token still works.
    pub const TOKEN_CHECK: Self = Self(14);
    /// An officer's invitation to a hub, without its secret.
    pub const INVITATION: Self = Self(15);
    /// The certificates of a new root.
    pub const ROOT_OFFER: Self = Self(20);
    /// The old root's consent to a new root.
    pub const ROOT_HANDOVER: Self = Self(21);
}

/// One unverified part of a packet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct PacketPart {
    /// What the bytes are.
    #[n(0)]
    pub kind: PartKind,
    /// The same bytes as in a separate file of this kind.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub bytes: Vec<u8>,
}

/// A set of unverified parts. Their order and repetition have no meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packet {
    parts: BTreeSet<PacketPart>,
}

impl Packet {
    /// Whether the bytes start like a packet. This tells a damaged packet from another kind of file.
    pub fn has_header(bytes: &[u8]) -> bool {
        bytes.starts_with(HEADER)
    }

    /// Parses a packet without verifying its parts.
    ///
    /// # Errors
    /// The input is not a canonical packet, or exceeds a limit.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, PACKET_FILE_BYTES_MAX)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Adds a part, unless the packet already has it.
    pub fn insert(&mut self, kind: PartKind, bytes: Vec<u8>) {
        self.parts.insert(PacketPart { kind, bytes });
    }

    /// All parts, by ascending kind.
    pub fn parts(&self) -> impl Iterator<Item = &PacketPart> {
        self.parts.iter()
    }

    /// The bytes of each part of one kind.
    pub fn of_kind(&self, kind: PartKind) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().filter(move |part| part.kind == kind).map(|part| part.bytes.as_slice())
    }

    /// The encoded roster chain; the longest, if there are several.
    pub fn rosters(&self) -> Option<&[u8]> {
        self.of_kind(PartKind::ROSTERS).max_by_key(|bytes| bytes.len())
    }

    /// The encoded welcome bundle that is addressed to a hub.
    pub fn welcome(&self, hub: &HubId) -> Option<&[u8]> {
        self.of_kind(PartKind::WELCOME)
            .find(|bytes| WelcomeBundle::from_bytes(bytes).is_ok_and(|welcome| welcome.hub == *hub))
    }
}

impl FromIterator<PacketPart> for Packet {
    fn from_iter<I: IntoIterator<Item = PacketPart>>(parts: I) -> Self {
        Self { parts: parts.into_iter().collect() }
    }
}

impl<C> Encode<C> for Packet {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut minicbor::Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.array(2)?.str(FORMAT)?.encode_with(&self.parts, context)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Packet {
    fn decode(decoder: &mut minicbor::Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        if decoder.array()? != Some(2) || decoder.str()? != FORMAT {
            return Err(decode::Error::message("not a packet"));
        }
        let count = decoder.array()?.filter(|count| *count <= PACKET_PARTS_MAX as u64);
        let count = count.ok_or_else(|| decode::Error::message("too many parts in the packet"))?;
        (0..count).map(|_| decoder.decode_with::<C, PacketPart>(context)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(kinds: impl IntoIterator<Item = u16>) -> Packet {
        kinds.into_iter().map(|kind| PacketPart { kind: PartKind(kind), bytes: vec![7] }).collect()
    }

    #[test]
    fn order_and_repetition_do_not_change_the_bytes() {
        let bytes = packet([999, 2, 2]).to_bytes();
        assert_eq!(bytes, packet([2, 999]).to_bytes());
        assert_eq!(Packet::from_bytes(&bytes).unwrap().rosters(), Some([7].as_slice()));
    }

    #[test]
    fn truncated_and_oversized_packets_are_recognised_and_refused() {
        let mut truncated = packet([1]).to_bytes();
        truncated.pop();
        let oversized = packet(0..=u16::try_from(PACKET_PARTS_MAX).unwrap()).to_bytes();
        assert!(Packet::has_header(&truncated) && Packet::has_header(&oversized));
        assert!(matches!(Packet::from_bytes(&truncated), Err(CodecError::NotCanonical { .. })));
        assert!(matches!(Packet::from_bytes(&oversized), Err(CodecError::Shape(_))));
    }
}
