//! Pagination cursors. A cursor reveals no more than the reader's hits do, so it needs no encryption and survives a restart.

use cresset_hub::access::TimePosition;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use crate::error::QueryError;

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
                let after = group.after.map_or_default(encode_position);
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
