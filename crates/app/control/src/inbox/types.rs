//! Requests and responses of the inbox. Times are POSIX seconds.

use std::collections::BTreeMap;

use cresset_api::output::join_abridged;
use cresset_gateway::work::WorkItem;
use serde::{Deserialize, Serialize};

const IDS_NAMED_MAX: usize = 5;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inbox {
    /// How many items wait or are unread, listed or not.
    pub waiting: usize,
    /// How many of them are past their deadline.
    pub overdue: usize,
    /// One for each cause. An item counts in the group of each of its causes.
    pub groups: Vec<InboxGroup>,
    /// The open items by deadline, then those that somebody has in hand.
    pub items: Vec<InboxEntry>,
    /// How many further items there are.
    pub omitted: usize,
}

/// The items that wait for one cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InboxGroup {
    pub cause: String,
    pub count: usize,
    /// The number of its newest item.
    pub up_to: u64,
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
    /// Lists only the items that wait for this cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

cresset_protocol::states! {
    /// How a person settles what waits.
    Verdict {
        Approve = "approve",
        Reject = "reject",
        Answer = "answer",
    }
}

/// A decision about one item, or about a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InboxDecision {
    pub verdict: Verdict,
    pub items: Selection,
    pub reason: String,
    #[serde(default)]
    pub answer: Answer,
    #[serde(default)]
    pub recipients: Recipients,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub struct Selection {
    /// The id of one item, as `cresset inbox` lists it.
    #[arg(required_unless_present = "cause", conflicts_with_all = ["cause", "up_to"])]
    pub id: Option<String>,
    /// All items that wait for this cause, such as second-person:energy.
    #[arg(long)]
    pub cause: Option<String>,
    /// Leave out the items that came after this number, which `cresset inbox` gives with each cause.
    #[arg(long, value_name = "N")]
    pub up_to: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
#[group(required = true, multiple = true)]
pub struct Answer {
    /// TLP for content whose label is missing or unreadable, or whose text may restrict it: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    pub label: Option<String>,
    /// Replace the MISP distribution that holds back your own event: connected, all.
    #[arg(long, value_name = "LEVEL")]
    pub distribution: Option<String>,
    /// Whom the identifiers belong to: attacker, victim, bystander.
    #[arg(long, conflicts_with = "label")]
    pub role: Option<String>,
    /// The text that looked like a restriction is not one. The content keeps its label.
    #[arg(long, conflicts_with_all = ["label", "role"])]
    pub false_alarm: bool,
    /// For one item: the numbers of the units that --role applies to [default: all that need a role].
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "role", conflicts_with = "cause")]
    pub units: Vec<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub struct Recipients {
    /// For an answer or a contribution: hubs by country or domain, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    pub to: Option<String>,
    /// For an answer or a contribution: sharing groups, comma-separated.
    #[arg(long, value_name = "NAME,..")]
    pub group: Option<String>,
}

/// What became of the items of a decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Settlement {
    pub items: Vec<SettledItem>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SettledItem {
    /// Its id before the decision.
    pub id: String,
    /// A published object's outcome; `admitted`, `rejected`, or `settled` by another decision. A `refused` item still waits.
    pub outcome: String,
    /// What it waits for now, or why it was kept or refused.
    pub reason: Option<String>,
}

impl Settlement {
    pub fn has(&self, outcome: &str) -> bool {
        self.items.iter().any(|item| item.outcome == outcome)
    }

    /// Counts the outcomes, as in `24 shared, 2 waiting`.
    pub fn summarise(&self) -> String {
        let mut counts = BTreeMap::<&str, usize>::new();
        for item in &self.items {
            *counts.entry(&item.outcome).or_default() += 1;
        }
        Vec::from_iter(counts.iter().map(|(outcome, count)| format!("{count} {outcome}"))).join(", ")
    }

    /// One line for each reason, with the items that it concerns.
    pub fn explain(&self) -> Vec<String> {
        let mut ids = BTreeMap::<String, Vec<&str>>::new();
        for SettledItem { id, outcome, reason } in &self.items {
            if let Some(reason) = reason {
                ids.entry(format!("{outcome}: {reason}")).or_default().push(id);
            }
        }
        ids.into_iter().map(|(text, ids)| format!("{} {text}", join_abridged(ids, IDS_NAMED_MAX))).collect()
    }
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
