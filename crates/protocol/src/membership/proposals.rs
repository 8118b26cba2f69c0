//! The message with which officers and hubs exchange open packet parts (`protocol-spec/23-proposals.md`).

use std::collections::BTreeSet;

use minicbor::{Decode, Decoder, Encode, decode};

use super::chain::RosterChain;
use super::packet::{PACKET_PARTS_MAX, PacketPart, PartKind};
use super::roster::SignedRoster;
use crate::codec::{self, CodecError};
use crate::hash::sha256;
use crate::ids::{HubId, RosterDigest, UnixSeconds};
use crate::limits::{FRAME_BYTES_MAX, ROSTER_BYTES_MAX};

/// The route of the HTTPS API to which officers post.
pub const EXCHANGE_ROUTE: &str = "/proposals/exchange";
/// Maximum size of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = CONTENT_BYTES_MAX + FRAME_BYTES_MAX;
/// Maximum size of the rosters and parts in one message. The rest follows in the next message.
const CONTENT_BYTES_MAX: usize = 2 * ROSTER_BYTES_MAX;

/// The extension key under which a hub's response to an officer has the times of the newest checkpoints.
const CHECKPOINT_TIMES_KEY: u64 = 1000;

/// A hub's certificate and its issuers without the root, as an array of DER strings.
pub const CERTIFICATE_CHAIN: PartKind = PartKind(30);

/// The only kinds that hubs carry, in the order in which they are verified. Every hub may read them.
pub const CARRIED_KINDS: [PartKind; 7] = [
    PartKind::DECISION,
    PartKind::JOIN_REQUEST,
    PartKind::RENEWAL,
    PartKind::PROPOSAL,
    PartKind::SIGNATURE,
    PartKind::POLICY,
    CERTIFICATE_CHAIN,
];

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
    /// The rosters that the sender has. Empty between hubs, which have their own protocol for rosters.
    #[n(2)]
    pub known_rosters: BTreeSet<RosterDigest>,
    /// Rosters for the receiver, in the order of the chain.
    #[cbor(n(3), decode_with = "decode_bounded_list")]
    pub rosters: Vec<SignedRoster>,
    /// Present in a hub's response to an officer.
    #[n(4)]
    pub report: Option<HubReport>,
}

/// What a hub tells an officer. It is unsigned, and serves only for warnings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HubReport {
    /// Why parts or rosters of the request were refused.
    #[cbor(n(0), decode_with = "decode_bounded_list")]
    pub refusals: Vec<String>,
    /// Whether there are other active hubs, and none of them is connected.
    #[n(1)]
    pub is_isolated: bool,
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

    /// Canonical bytes of a hub's response, with the time of the newest checkpoint that it has of each member.
    pub fn to_bytes_with_checkpoint_times(&self, times: &[(HubId, UnixSeconds)]) -> Vec<u8> {
        codec::encode_with_extension(self, CHECKPOINT_TIMES_KEY, &times)
    }

    /// Reads the unverified checkpoint times of an encoded response. Release 0.4.0 sends none.
    pub fn read_checkpoint_times(bytes: &[u8]) -> Vec<(HubId, UnixSeconds)> {
        codec::decode_extension(bytes, CHECKPOINT_TIMES_KEY).unwrap_or_default()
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
        let digests = Vec::from_iter(chain.iter().flat_map(|chain| chain.iter()).map(|roster| roster.digest()));
        let load = |digest: &RosterDigest| Some(chain?.by_digest(digest)?.signed().clone());
        Self::reply_with_stored_rosters(other, parts, &digests, load)
    }

    /// Like [`ProposalMessage::reply_to`], for a chain that is not all in memory. `rosters` are its digests in order, and
    /// `load` reads one. No roster follows one that cannot be read.
    pub fn reply_with_stored_rosters<'a>(
        other: &Self,
        parts: impl IntoIterator<Item = (PartDigest, &'a PacketPart)>,
        rosters: &[RosterDigest],
        mut load: impl FnMut(&RosterDigest) -> Option<SignedRoster>,
    ) -> Self {
        let mut message = Self { known_rosters: rosters.iter().copied().collect(), ..Self::default() };
        let mut budget = ContentBudget::default();

        // Rosters get the first share of the size budget.
        for digest in rosters.iter().filter(|digest| !other.known_rosters.contains(digest)) {
            match load(digest) {
                Some(roster) if budget.add_and_check_limit(codec::encode(&roster).len()) => {
                    message.rosters.push(roster)
                }
                _ => break,
            }
        }

        // Only some kinds of document travel by this exchange.
        let mut parts: Vec<_> = parts.into_iter().filter(|(_, part)| CARRIED_KINDS.contains(&part.kind)).collect();

        // Send small parts first. A proposal is only kept along with a signature, so the small signature must not
        // arrive later than the large proposal.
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
            let report = Some(HubReport { refusals: vec![String::new(); count], is_isolated: false });
            for message in [
                ProposalMessage { parts, ..ProposalMessage::default() },
                ProposalMessage { rosters, ..ProposalMessage::default() },
                ProposalMessage { report, ..ProposalMessage::default() },
            ] {
                assert_eq!(ProposalMessage::from_bytes(&message.to_bytes()).is_ok(), count == PACKET_PARTS_MAX);
            }
        }
    }
}
