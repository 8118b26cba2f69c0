//! `cresset inbox`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, Output};
use cresset_gateway::work::WorkState;
use cresset_hub::text::{escape_untrusted, format_utc_time, title_with_exercise_marker};

use super::types::{Inbox, InboxChange, InboxEntry, InboxQuery, ShiftNote};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset inbox",
    "cresset inbox list --account duty-officer",
    "cresset inbox show review-7",
    "cresset inbox take review-7",
    "cresset inbox give-back review-7",
    "cresset inbox note review-7 \"Asked the author; expect a call at nine\"",
    "cresset inbox done alert-5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
];

#[derive(Debug, Args)]
pub struct InboxArguments {
    #[command(subcommand)]
    command: Option<InboxCommand>,
    /// Use the inbox of this account, by name or id [default: the operators', which has every item].
    #[arg(long, global = true, value_name = "NAME")]
    account: Option<String>,
}

#[derive(Debug, Subcommand)]
enum InboxCommand {
    /// List what waits, by deadline, and what somebody has in hand. This is the default.
    List,
    /// Show one item with all its notes.
    Show(ItemArgument),
    /// Become the owner of an item. With --account, that person does.
    Take(ItemArgument),
    /// Leave an item without an owner.
    GiveBack(ItemArgument),
    /// Add a note for the next shift. It stays at this hub.
    Note {
        #[command(flatten)]
        item: ItemArgument,
        /// The note.
        text: String,
    },
    /// Take an item off the list that is in hand or only needs reading.
    Done(ItemArgument),
}

#[derive(Debug, Args)]
struct ItemArgument {
    /// The id of the item, as `cresset inbox` lists it.
    id: String,
}

pub fn run_inbox_command(client: &ControlClient, arguments: &InboxArguments, output: Output) -> CommandResult {
    let query = InboxQuery { account: arguments.account.clone() };

    let (item, change, result) = match &arguments.command {
        None | Some(InboxCommand::List) => {
            return output.print_success(&client.call(super::LIST, &query)?, render_inbox);
        }
        Some(InboxCommand::Show(item)) => {
            let entry = client.call(super::SHOW.at(&item.id), &query)?;
            return output.print_success(&entry, |entry| render_entry(entry, &entry.notes));
        }
        Some(InboxCommand::Take(item)) => (item, InboxChange::Take, "The item has a new owner."),
        Some(InboxCommand::GiveBack(item)) => (item, InboxChange::GiveBack, "The item has no owner now."),
        Some(InboxCommand::Note { item, text }) => (item, InboxChange::Note(text.clone()), "The note is stored."),
        Some(InboxCommand::Done(item)) => (item, InboxChange::Done, "The item is off the list."),
    };

    let request = AccountScopedRequest { account: arguments.account.clone(), request: change };
    let entry = client.call(super::CHANGE.at(&item.id), &request)?;
    output.print_success(&entry, |entry| format!("{result}\n\n{}", render_entry(entry, &entry.notes)))
}

fn render_inbox(inbox: &Inbox) -> String {
    if inbox.items.is_empty() {
        return "Nothing is waiting.\n".to_owned();
    }

    let open = inbox.items.iter().filter(|entry| entry.item.is_open()).count();
    let overdue = inbox.items.iter().filter(|entry| entry.overdue).count();
    let mut text = format!("{open} waiting, {overdue} overdue, {} in hand.\n", inbox.items.len() - open);
    if inbox.omitted > 0 {
        text += &format!("{} more appear as you work through these.\n", inbox.omitted);
    }

    for entry in &inbox.items {
        text += "\n";
        text += &render_entry(entry, entry.notes.last());
    }
    text
}

fn render_entry<'n>(entry: &InboxEntry, notes: impl IntoIterator<Item = &'n ShiftNote>) -> String {
    let item = &entry.item;
    let state = match (item.state, item.due) {
        (WorkState::Waiting, Some(due)) if entry.overdue => format!("OVERDUE since {}", format_utc_time(due)),
        (WorkState::Waiting, Some(due)) => format!("due {}", format_utc_time(due)),
        (WorkState::Waiting | WorkState::Unread, _) => format!("{} since {}", item.state, format_utc_time(item.since)),
        (WorkState::InHand, _) => "in hand".to_owned(),
        (WorkState::Closed, _) => "closed".to_owned(),
    };
    let severity = item.severity.map(|severity| format!(", {severity}")).unwrap_or_default();

    let mut lines = vec![format!("{}, {}{severity}, {state}", item.id, item.tlp), item.summary.clone()];
    lines.extend(item.details.iter().cloned());
    lines.extend(entry.owner.iter().map(|owner| format!("Owner: {}", owner.name)));
    for note in notes {
        lines.push(format!("Note by {}, {}:", note.by.name, format_utc_time(note.at)));
        lines.extend(note.text.lines().map(|line| format!("> {line}")));
    }
    lines.extend((entry.closed_notes > 0).then(|| "Its TLP:RED notes open only in the console.".to_owned()));
    lines.push(format!("Next: {}", item.command));

    let title = escape_untrusted(&title_with_exercise_marker(&item.title, item.exercise));
    lines.iter().fold(title + "\n", |text, line| text + "  " + &escape_untrusted(line) + "\n")
}
