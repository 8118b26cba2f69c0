//! What readers get of cases and notes. Times are POSIX seconds.

use cresset_interop::alert::tlp_label;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

use crate::views::HubName;

/// Joint cases, the most recently changed first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseList {
    pub cases: Vec<CaseEntry>,
    /// Whether older cases are left out.
    pub more: bool,
}

/// A joint case in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseEntry {
    /// The case's UUID.
    pub id: String,
    /// The title. Lists leave it empty if it is TLP:RED.
    pub title: String,
    /// The hub that opened the case.
    pub from: HubName,
    /// Whether this hub opened it.
    pub own: bool,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether the case is part of an exercise.
    pub exercise: bool,
    /// Whether its hub has marked it as complete. Lists do not say so of TLP:RED.
    pub closed: bool,
    /// When the case, or its newest addition, was stored here.
    pub updated: u64,
}

/// A joint case with everything in it that the reader may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseDetail {
    pub case: CaseEntry,
    /// What it is about.
    pub description: String,
    /// The additions, and the notes and messages about the case and its objects, oldest first.
    pub timeline: Vec<TimelineEntry>,
    /// Whether older entries are left out.
    pub more: bool,
}

/// The notes on an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteList {
    /// The notes, oldest first.
    pub notes: Vec<TimelineEntry>,
    /// Whether older notes are left out.
    pub more: bool,
}

/// A note, an added object or a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    /// The UUID of the object that carries the entry. Withdrawing that object removes the entry.
    pub id: String,
    /// What it is.
    pub kind: TimelineEntryKind,
    /// The hub that wrote it.
    pub from: HubName,
    /// Whether this hub wrote it.
    pub own: bool,
    /// Whether this hub can replace it with a new version.
    pub replaceable: bool,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether it is part of an exercise.
    pub exercise: bool,
    /// When its hub says that it was written, but not later than it was stored here.
    pub at: u64,
    /// Whether it was changed since.
    pub changed: bool,
    /// Plain text; may be empty beside an added object.
    pub text: String,
    /// The object that was added, or the object of the case that the entry is about.
    pub object: Option<LinkedObject>,
}

/// The kinds of [`TimelineEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimelineEntryKind {
    Note,
    /// An object was added to the case.
    Object,
    /// A request for information.
    Request,
    /// An answer to a request.
    Answer,
    /// A false-positive report.
    FalsePositive,
}

/// An object that an entry names, as the reader sees it now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedObject {
    /// Its UUID.
    pub id: String,
    /// Its title; empty if that is TLP:RED or withheld.
    pub title: String,
    /// The hub that published it.
    pub from: HubName,
    /// The strictest label of its visible parts.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether it has exercise data.
    pub exercise: bool,
}

impl TimelineEntryKind {
    /// Its name for display.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Note => "Note",
            Self::Object => "Added object",
            Self::Request => "Request",
            Self::Answer => "Answer",
            Self::FalsePositive => "False-positive report",
        }
    }
}
