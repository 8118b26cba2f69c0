//! The response of a search.
//!
//! Pagination cursors. A cursor reveals no more than the reader's hits do, so it needs no encryption and survives a restart.

use cresset_hub::access::TimePosition;
use cresset_hub::text::{format_utc_time, title_with_exercise_marker};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::snippet::Snippet;
use crate::error::QueryError;
use crate::export::format_csv_row;
use crate::row::ObjectRow;

/// A page of hits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchPage {
    /// The hits, in the requested order.
    pub hits: Vec<ObjectSearchHit>,
    /// The `cursor` of the next page; `null` on the last.
    pub next: Option<String>,
    /// The total number of hits. Known only if there is a single page, or all hits were sorted together.
    pub total: Option<usize>,
    /// Whether the words were matched as prefixes, and as endings in titles and names, because no report has them as whole words.
    pub as_prefixes: bool,
    /// Whether the hits are published catalogues such as ATT&CK, because no report matches. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_catalogues: bool,
    /// For each topic whose name can mean several entities, a sentence that offers them. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ambiguous: Vec<String>,
    /// Present if there are too many hits to rank together: they are ranked in groups of this size. Objects with all words in their
    /// title or names fill the first groups, and the latest to arrive come first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ranked_in_groups_of: Option<usize>,
    /// Whether the hub is still indexing after an upgrade. The hits are complete, but searches are slow.
    pub indexing: bool,
    /// Whether the hub cannot read some of its objects, so that hits may be missing.
    pub incomplete: bool,
}

/// An object that a search found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SearchHit)]
pub struct ObjectSearchHit {
    /// The object.
    pub object: ObjectRow,
    /// Where it matched; `null` if only filters selected it.
    pub snippet: Option<Snippet>,
}

impl SearchPage {
    /// Renders the hits as CSV with a header row.
    pub fn to_csv(&self) -> String {
        let mut csv =
            "uuid,title,format,tlp,country,organisation,stored_at,tags,field,match,imported_from,reported\r\n"
                .to_owned();

        for ObjectSearchHit { object, snippet } in &self.hits {
            csv += &format_csv_row([
                &object.uuid,
                &title_with_exercise_marker(&object.title, object.exercise),
                &object.format,
                object.tlp.label(),
                object.country.as_deref().unwrap_or_default(),
                object.organisation.as_deref().unwrap_or_default(),
                &format_utc_time(object.stored_at),
                &object.tags.join(" | "),
                snippet.as_ref().map_or("", |snippet| snippet.field.as_str()),
                &snippet.as_ref().map(Snippet::format_line).unwrap_or_default(),
                object.imported_from.as_deref().unwrap_or_default(),
                &object.format_reported_day(),
            ]);
        }
        csv
    }
}

/// How words are matched. A search tries the next mode only if the one before finds nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MatchMode {
    /// Whole words and parts of names, in reports.
    Words = 0,
    /// Also prefixes and endings.
    Prefixes = 1,
    /// Whole words and parts of names, in published catalogues.
    Catalogues = 2,
}

/// Where the next page begins.
#[derive(Clone, Copy)]
pub(super) struct ObjectSearchCursor {
    pub(super) mode: MatchMode,
    pub(super) start: PageStart,
}

#[derive(Clone, Copy)]
pub(super) enum PageStart {
    After(TimePosition),
    /// In a group of ranked hits: below a rank, or at its top.
    Ranked(GroupStart, Option<Rank>),
}

/// Where a group of ranked hits begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct GroupStart {
    /// Whether objects that match in their headlines may be left.
    pub(super) in_headlines: bool,
    pub(super) after: Option<TimePosition>,
}

/// A hit's place in its group. The greatest comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) in_headlines: bool,
    pub(super) score: u16,
    pub(super) reported: u64,
    pub(super) position: TimePosition,
}

impl GroupStart {
    pub(super) const FIRST: Self = Self { in_headlines: true, after: None };
}

impl ObjectSearchCursor {
    pub(super) fn encode(self) -> String {
        let start = match self.start {
            PageStart::After(position) => encode_position(position),
            PageStart::Ranked(group, below) => {
                let after = group.after.map(encode_position).unwrap_or_default();
                let below = below.map(|Rank { in_headlines, score, reported, position }| {
                    format!(".{}.{score}.{reported}.{}", u8::from(in_headlines), encode_position(position))
                });
                format!(".{}.{after}{}", u8::from(group.in_headlines), below.unwrap_or_default())
            }
        };
        format!("{}{start}", self.mode as u8)
    }

    /// Decodes a cursor. Only the exact text that [`Self::encode`] writes is accepted.
    pub(super) fn decode(text: &str) -> Result<Self, QueryError> {
        Self::parse(text).filter(|cursor| cursor.encode() == text).ok_or_else(invalid_cursor_error)
    }

    /// Parses the digit of the match mode, followed by a position or by the dotted fields of a ranked page.
    fn parse(text: &str) -> Option<Self> {
        let (digit, rest) = text.split_at_checked(1)?;
        let modes = [MatchMode::Words, MatchMode::Prefixes, MatchMode::Catalogues];
        let mode = *modes.get(digit.parse::<usize>().ok()?)?;
        Some(Self { mode, start: PageStart::parse(rest)? })
    }
}

impl PageStart {
    /// Parses a position, or the dotted fields of a ranked page.
    fn parse(text: &str) -> Option<Self> {
        match Vec::from_iter(text.split('.')).as_slice() {
            [position] => Some(Self::After(decode_position(position)?)),
            ["", in_headlines, after, rank @ ..] => {
                let group = GroupStart { in_headlines: *in_headlines == "1", after: decode_position(after) };
                let below = if rank.is_empty() { None } else { Some(Rank::parse(rank)?) };
                Some(Self::Ranked(group, below))
            }
            _ => None,
        }
    }
}

impl Rank {
    /// Parses the last four fields of a ranked page's cursor.
    fn parse(fields: &[&str]) -> Option<Self> {
        let [in_headlines, score, reported, position] = fields else { return None };
        Some(Self {
            in_headlines: *in_headlines == "1",
            score: score.parse().ok()?,
            reported: reported.parse().ok()?,
            position: decode_position(position)?,
        })
    }
}

pub(crate) fn encode_position(TimePosition { stored, uuid }: TimePosition) -> String {
    format!("{:016x}{:032x}", stored.0, u128::from_be_bytes(uuid.0))
}

pub(crate) fn decode_position(text: &str) -> Option<TimePosition> {
    let (stored, uuid) = text.split_at_checked(16)?;
    let stored = UnixSeconds(u64::from_str_radix(stored, 16).ok()?);
    Some(TimePosition { stored, uuid: ObjectUuid(u128::from_str_radix(uuid, 16).ok()?.to_be_bytes()) })
}

pub(super) fn invalid_cursor_error() -> QueryError {
    QueryError::new("cursor", "the cursor does not continue this search; start again without it")
}
