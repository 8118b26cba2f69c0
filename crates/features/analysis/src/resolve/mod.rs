//! The resolver: what a value or name is, how it matches, who has reported it, and whether the hub blocks it.
//!
//! The search box, pasted lists, logs, `cresset lookup` and assistants all ask here, so they agree. A value is tried as itself,
//! and then by its host and parent domains. A name is tried as a tag, and then as an entity of the catalogues.

mod candidates;
mod holders;
mod resolver;
mod urls;

use cresset_hub::access::{Query, SearchTerm, TimelineQuery};
use cresset_hub::detection::{ExclusionReason, ValueAssessment};
use cresset_ui::text::defang;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::candidates::{detect_type_and_search_terms, is_plain_text_value};
pub(crate) use self::holders::{Holder, shorten_comment};
pub use self::resolver::decide_blocking;
pub(crate) use self::resolver::{Resolution, explain_benign, find_named_topics, resolve_values};

/// The short answer about a value, tag or topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProfileVerdict {
    /// No object contains the subject.
    #[default]
    Unknown,
    /// Objects contain the subject, but none marks it for detection.
    Reported,
    /// A valid indicator for detection.
    Active,
    /// A valid indicator that is too old to be blocked.
    Stale,
    /// No report of the indicator is currently valid.
    Expired,
    /// A sighting that applies to the reader marks the indicator as a false positive.
    FalsePositive,
    /// A benign value, which is never used for detection.
    Benign,
    /// A vulnerability that is known to be exploited.
    Exploited,
}

/// What a value was found by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MatchKind {
    /// The value itself, or a network or wildcard that covers it.
    Value,
    /// A URL with the same host and path, and no other query.
    Url,
    /// The host of a URL or port, or the domain of a mailbox.
    Host,
    /// A parent domain, down to the registered one.
    Parent,
    /// The actor, malware or campaign of this name.
    Name,
}

/// What a value was found by, if not by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IndirectMatch {
    /// How it relates to the value.
    pub by: MatchKind,
    /// The URL, host or domain that is known, or the topic as `KIND:NAME`.
    pub value: String,
}

/// Whether the block lists have a value: those of the hub's own organisation for its staff, and otherwise the account's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Blocking {
    /// Whether the text list or the zone blocks it, by any of its reports or by an indicator above it.
    pub blocked: bool,
    /// The entry that blocks it, if that is not the value itself: its host, or a domain, wildcard or network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    /// Why it is not blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl ProfileVerdict {
    /// The display name.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unknown => "Not known",
            Self::Reported => "Reported",
            Self::Active => "Active indicator",
            Self::Stale => "Stale indicator",
            Self::Expired => "Not valid now",
            Self::FalsePositive => "False positive",
            Self::Benign => "Benign",
            Self::Exploited => "Known to be exploited",
        }
    }

    /// Whether a match in a log calls for action.
    pub const fn is_hit(self) -> bool {
        matches!(self, Self::Active | Self::Exploited)
    }

    /// The colour of the verdict on a page.
    pub const fn tone(self) -> &'static str {
        match self {
            Self::Active | Self::Exploited => "bad",
            Self::Stale => "warn",
            Self::Benign | Self::FalsePositive => "ok",
            Self::Reported | Self::Expired => "info",
            Self::Unknown => "idle",
        }
    }

    pub(crate) fn from_assessment(assessment: &ValueAssessment) -> Self {
        match assessment.exclusion_reason(0) {
            None if assessment.is_stale() => Self::Stale,
            None => Self::Active,
            Some(ExclusionReason::ReportedFalsePositive(_)) => Self::FalsePositive,
            Some(_) => Self::Expired,
        }
    }
}

impl IndirectMatch {
    /// Such as `its host is known`.
    pub const fn describe(&self) -> &'static str {
        match self.by {
            MatchKind::Value => "it is known",
            MatchKind::Url => "its URL is known",
            MatchKind::Host => "its host is known",
            MatchKind::Parent => "its parent domain is known",
            MatchKind::Name => "its name is known",
        }
    }
}

impl Blocking {
    fn by_entry(entry: String) -> Self {
        Self { blocked: true, entry: Some(entry), reason: None }
    }

    fn excluded(reason: String) -> Self {
        Self { blocked: false, entry: None, reason: Some(reason) }
    }

    /// Such as `Not blocked: known as benign`.
    pub fn describe(&self) -> String {
        match (&self.reason, &self.entry) {
            (Some(reason), _) => format!("Not blocked: {reason}"),
            (None, Some(entry)) => format!("In the block lists as {}", defang(entry)),
            (None, None) => "In the block lists".to_owned(),
        }
    }
}

/// The objects that have any of the `terms`, newest first.
pub(crate) fn build_timeline(terms: Vec<SearchTerm>) -> TimelineQuery {
    TimelineQuery { query: Query { terms: vec![terms], ..Query::default() }, ..TimelineQuery::default() }
}
