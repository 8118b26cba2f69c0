//! Derives the kind and size class of a private-matching message from its PUBLISH record (`protocol-spec/19-matching.md`).

use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

const MEDIA_TYPE: &str = "application/vnd.cresset.match+json";
const TAGS_PER_ATTRIBUTE: u64 = 1_024;
/// The padded attribute count of the smallest offers. Fixed fields dominate them, so the usual size formula does not apply.
const SMALLEST_OFFER: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MatchSummary {
    pub(crate) kind: MatchKind,
    /// The element count of a query or response, or an offer's maximum tag count, including padding. 0 for a rejection.
    pub(crate) size: u64,
}

cresset_protocol::states! {
    pub(crate) enum MatchKind {
        Offer = "offer",
        Query = "query",
        Answer = "answer",
        Refusal = "refusal",
    }
}

impl MatchSummary {
    /// Requires the exact format and marking of a message, so that no other object can pose as one and escape the release lists.
    pub(crate) fn from_publish_share(share: &PublishShare) -> Option<Self> {
        let marking = &share.marking;
        if share.media_type != MEDIA_TYPE || marking.tlp != Tlp::AmberStrict || marking.purposes.len() != 1 {
            return None;
        }

        let name = marking.purposes.first()?.strip_prefix("match-")?;
        let kind = [MatchKind::Offer, MatchKind::Query, MatchKind::Answer, MatchKind::Refusal]
            .into_iter()
            .find(|kind| kind.name() == name)?;

        // Padding to a power of two doubles the count twice (for fixed fields, then system leaves): 16 elements give 64.
        let attributes = share.padded_count / 4;
        let size = match kind {
            MatchKind::Offer if share.padded_count <= SMALLEST_OFFER => 2 * TAGS_PER_ATTRIBUTE,
            MatchKind::Offer => attributes * TAGS_PER_ATTRIBUTE,
            MatchKind::Query | MatchKind::Answer => attributes,
            MatchKind::Refusal => 0,
        };
        Some(Self { kind, size })
    }
}
