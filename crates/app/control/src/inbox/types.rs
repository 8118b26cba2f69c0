//! Requests and responses of the inbox. Times are POSIX seconds.

use cresset_gateway::work::WorkItem;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inbox {
    /// The open items by deadline, then those that somebody has in hand.
    pub items: Vec<InboxEntry>,
    /// How many further items there are.
    pub omitted: usize,
}

/// A work item with what this hub's staff have added.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InboxEntry {
    #[serde(flatten)]
    pub item: WorkItem,
    /// Whether it still waits after its deadline.
    pub overdue: bool,
    pub owner: Option<Person>,
    /// The notes for the next shift, oldest first.
    pub notes: Vec<ShiftNote>,
    /// How many notes are left out because they are TLP:RED, which the reader may open in the console.
    pub closed_notes: usize,
}

/// A Unix user or an account.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Person {
    /// The number by which `cresset audit orders` knows the person.
    pub user: u32,
    pub name: String,
}

/// A note that stays at this hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShiftNote {
    pub by: Person,
    pub at: u64,
    pub text: String,
}

/// What a person does with an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InboxChange {
    /// Become its owner, also in place of somebody else.
    Take,
    /// Leave it without an owner.
    GiveBack,
    /// Add a note. Whoever does so for an item that no longer waits and has no owner takes it, so that the note is found.
    Note(String),
    /// Mark it as read, for this person only.
    Read,
    /// Mark it as read and give it back. Refused while it waits for a decision.
    Done,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct InboxQuery {
    /// Name or id of the account whose inbox it is.
    pub account: Option<String>,
}

/// What the menu shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkCount {
    /// Items that wait or are unread.
    pub open: usize,
    /// Those of them whose deadline has passed.
    pub overdue: usize,
    /// Those of them that are absent hubs.
    pub away: usize,
}
