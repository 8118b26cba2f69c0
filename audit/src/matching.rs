//! What the share of a message of private matching tells an auditor (`protocol-spec/19-matching.md`): its kind and its size class.

use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

const MEDIA_TYPE: &str = "application/vnd.cresset.match+json";
/// Tags in each attribute of an offer.
const TAGS_PER_ATTRIBUTE: u64 = 1_024;
/// Padded count of the smallest offers, whose other fields outnumber their attributes with tags.
const SMALLEST_OFFER: u64 = 16;

/// One message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    /// Elements of a query or an answer, and the most tags that an offer can have, padding included; 0 for a refusal.
    pub(crate) size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Offer,
    Query,
    Answer,
    Refusal,
}

impl Message {
    /// `None` unless format and marking are those of a message, so that nothing else can pass for one and drop out of the lists.
    pub(crate) fn of(share: &PublishShare) -> Option<Self> {
        let marking = &share.marking;
        if share.media_type != MEDIA_TYPE || marking.tlp != Tlp::AmberStrict || marking.purposes.len() != 1 {
            return None;
        }
        let name = marking.purposes.first()?.strip_prefix("match-")?;
        let kind =
            [Kind::Offer, Kind::Query, Kind::Answer, Kind::Refusal].into_iter().find(|kind| kind.name() == name)?;
        // The other fields double the unit's region, and the system leaves double the tree.
        let attributes = share.padded_count / 4;
        let size = match kind {
            Kind::Offer if share.padded_count <= SMALLEST_OFFER => 2 * TAGS_PER_ATTRIBUTE,
            Kind::Offer => attributes * TAGS_PER_ATTRIBUTE,
            Kind::Query | Kind::Answer => attributes,
            Kind::Refusal => 0,
        };
        Some(Self { kind, size })
    }
}

impl Kind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Offer => "offer",
            Self::Query => "query",
            Self::Answer => "answer",
            Self::Refusal => "refusal",
        }
    }
}
