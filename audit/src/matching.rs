//! Derives the kind and size class of a private-matching message from its PUBLISH record (`protocol-spec/19-matching.md`).

use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

const MEDIA_TYPE: &str = "application/vnd.cresset.match+json";
const TAGS_PER_ATTRIBUTE: u64 = 1_024;
/// The padded attribute count of the smallest offers, in which the other fields outnumber the tag attributes.
const SMALLEST_OFFER: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MatchMessageSummary {
    pub(crate) kind: MatchSummaryKind,
    /// The element count of a query or response, or an offer's maximum tag count, including padding. 0 for a rejection.
    pub(crate) size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchSummaryKind {
    Offer,
    Query,
    Answer,
    Refusal,
}

impl MatchMessageSummary {
    /// Requires the exact format and marking of a message, so that no other object can pose as one and escape the release lists.
    pub(crate) fn of(share: &PublishShare) -> Option<Self> {
        let marking = &share.marking;
        if share.media_type != MEDIA_TYPE || marking.tlp != Tlp::AmberStrict || marking.purposes.len() != 1 {
            return None;
        }
        let name = marking.purposes.first()?.strip_prefix("match-")?;
        let kind =
            [MatchSummaryKind::Offer, MatchSummaryKind::Query, MatchSummaryKind::Answer, MatchSummaryKind::Refusal]
                .into_iter()
                .find(|kind| kind.name() == name)?;
        // The padded count is four times the number of data attributes: the other fields double it, and so do the system leaves.
        let attributes = share.padded_count / 4;
        let size = match kind {
            MatchSummaryKind::Offer if share.padded_count <= SMALLEST_OFFER => 2 * TAGS_PER_ATTRIBUTE,
            MatchSummaryKind::Offer => attributes * TAGS_PER_ATTRIBUTE,
            MatchSummaryKind::Query | MatchSummaryKind::Answer => attributes,
            MatchSummaryKind::Refusal => 0,
        };
        Some(Self { kind, size })
    }
}

impl MatchSummaryKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Offer => "offer",
            Self::Query => "query",
            Self::Answer => "answer",
            Self::Refusal => "refusal",
        }
    }
}
