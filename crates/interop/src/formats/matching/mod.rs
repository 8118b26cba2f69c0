//! Messages of private matching, by which hubs compare values without revealing them (`protocol-spec/19-matching.md`).
//!
//! A message is one unit. Its marking names its kind as a purpose, and each group element is one attribute, so an auditor reads kind
//! and size class from the share alone.

mod format;
mod message;

pub use format::{MATCH_MEDIA_TYPE, MatchFormat};
pub use message::{
    EncodedGroupElement, LIFETIME_S, MATCHABLE_PURPOSE, MatchBody, MatchMessage, MatchRejectionReason, QUERY_SIZES,
    TAGS_MAX, TAGS_MIN, answer_ids,
};
