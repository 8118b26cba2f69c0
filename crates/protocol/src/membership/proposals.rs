//! The message with which officers and the issuing service exchange open packet parts (`protocol-spec/23-proposals.md`).

use std::collections::BTreeSet;

use minicbor::{Decode, Decoder, Encode, decode};

use super::chain::RosterChain;
use super::packet::{PACKET_PARTS_MAX, PacketPart, PartKind};
use super::roster::{RosterSignature, SignedRoster};
use crate::codec::{self, CodecError};
use crate::domain;
use crate::hash::sha256;
use crate::ids::{ConsortiumId, HubId, RosterDigest, UnixSeconds};
use crate::limits::{FRAME_BYTES_MAX, ROSTER_BYTES_MAX};

/// Maximum size of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = CONTENT_BYTES_MAX + FRAME_BYTES_MAX;
/// Maximum size of the rosters and parts in one message. The rest follows in the next message.
const CONTENT_BYTES_MAX: usize = 2 * ROSTER_BYTES_MAX;

/// The only kinds that the issuing service takes, in the order in which they are verified.
pub const CARRIED_KINDS: [PartKind; 7] = [
    PartKind::INVITATION,
    PartKind::DECISION,
    PartKind::JOIN_REQUEST,
    PartKind::RENEWAL,
    PartKind::PROPOSAL,
    PartKind::SIGNATURE,
    PartKind::POLICY,
];

/// What an officer signs once, to read at the issuing service without a PIN from then on.
pub fn pass_signing_bytes(consortium: &ConsortiumId) -> Vec<u8> {
    domain::PASS.message(&[consortium.as_bytes()])
}

/// Identifies a part, so that it is not sent twice. It is never signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct PartDigest(
    /// SHA-256 of the kind (two bytes, big-endian) and the part's bytes.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub [u8; 32],
);

impl PartDigest {
    pub fn of(part: &PacketPart) -> Self {
        Self(sha256(&[part.kind.0.to_be_bytes().as_slice(), part.bytes.as_slice()]))
    }
}

/// A request or a response: what the sender has, and what it believes that the receiver lacks. Nothing in it is verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ProposalMessage {
    /// The parts that the sender has.
    #[n(0)]
    pub known_parts: BTreeSet<PartDigest>,
    /// Parts for the receiver.
    #[cbor(n(1), decode_with = "decode_bounded_list")]
    pub parts: Vec<PacketPart>,
    /// The rosters that the sender has.
    #[n(2)]
    pub known_rosters: BTreeSet<RosterDigest>,
    /// Rosters for the receiver, in the order of the chain.
    #[cbor(n(3), decode_with = "decode_bounded_list")]
    pub rosters: Vec<SignedRoster>,
    /// In a response: why parts or rosters of the request were refused.
    #[cbor(n(4), decode_with = "decode_bounded_list")]
    pub refusals: Vec<String>,
    /// In a response: when each hub last signed a call to the service.
    #[cbor(n(5), decode_with = "decode_bounded_list")]
    pub last_calls: Vec<(HubId, UnixSeconds)>,
    /// In a request: the officer's signatures over [`pass_signing_bytes`].
    #[n(6)]
    pub pass: Option<RosterSignature>,
}

impl ProposalMessage {
    /// Parses a message.
    ///
    /// # Errors
    /// The input is not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, MESSAGE_BYTES_MAX)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Builds the reply to `other` in the exchange by which two parties synchronise pending membership changes.
    ///
    /// `parts` are our pending documents, such as join requests, proposals and signatures, and `chain` has our
    /// signed member lists (rosters). The reply lists the digests of both, and carries what `other` lacks, up to
    /// the size limit. The rest follows in the next message.
    pub fn reply_to<'a>(
        other: &Self,
        parts: impl IntoIterator<Item = (PartDigest, &'a PacketPart)>,
        chain: Option<&RosterChain>,
    ) -> Self {
        let mut message = Self::default();
        let mut budget = ContentBudget::default();

        // Rosters get the first share of the size budget.
        for roster in chain.into_iter().flat_map(RosterChain::iter) {
            message.known_rosters.insert(roster.digest());
            let is_missing = !other.known_rosters.contains(&roster.digest());
            if is_missing && budget.add_and_check_limit(codec::encode(roster.signed()).len()) {
                message.rosters.push(roster.signed().clone());
            }
        }

        // Send small parts first. A proposal is only kept along with a signature, so the small signature must not
        // arrive later than the large proposal.
        let mut parts = Vec::from_iter(parts);
        parts.sort_by_key(|(_, part)| part.bytes.len());
        for (digest, part) in parts {
            // Announce every part, even one that we do not send, so that the other side does not send it to us.
            message.known_parts.insert(digest);
            let is_missing = !other.known_parts.contains(&digest);
            if is_missing && budget.add_and_check_limit(part.bytes.len()) {
                message.parts.push(part.clone());
            }
        }

        message
    }
}

/// Counts the rosters and parts of one message against [`CONTENT_BYTES_MAX`].
#[derive(Default)]
struct ContentBudget {
    spent_bytes: usize,
}

impl ContentBudget {
    /// Returns whether `bytes` more fit. After one refusal nothing fits, so the rosters in a message have no gap.
    fn add_and_check_limit(&mut self, bytes: usize) -> bool {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        self.spent_bytes <= CONTENT_BYTES_MAX
    }
}

/// Checks a list's length before allocating, because a decoded item can be 24 times as large as its encoding.
fn decode_bounded_list<'b, C, T: Decode<'b, C>>(
    decoder: &mut Decoder<'b>,
    context: &mut C,
) -> Result<Vec<T>, decode::Error> {
    let count = decoder.array()?.filter(|count| *count <= PACKET_PARTS_MAX as u64);
    let count = count.ok_or_else(|| decode::Error::message("too many parts, rosters or refusals in the message"))?;
    (0..count).map(|_| T::decode(decoder, context)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_list_is_limited() {
        for count in [PACKET_PARTS_MAX, PACKET_PARTS_MAX + 1] {
            let parts = vec![PacketPart { kind: PartKind::POLICY, bytes: Vec::new() }; count];
            let rosters = vec![SignedRoster::new(Vec::new(), Vec::new()); count];
            let refusals = vec![String::new(); count];
            for message in [
                ProposalMessage { parts, ..ProposalMessage::default() },
                ProposalMessage { rosters, ..ProposalMessage::default() },
                ProposalMessage { refusals, ..ProposalMessage::default() },
            ] {
                assert_eq!(ProposalMessage::from_bytes(&message.to_bytes()).is_ok(), count == PACKET_PARTS_MAX);
            }
        }
    }
}
