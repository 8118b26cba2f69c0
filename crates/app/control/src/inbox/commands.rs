//! `cresset inbox`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, ExitCode, Output};
use cresset_gateway::work::WorkState;
use cresset_hub::text::{escape_untrusted, format_utc_time, title_with_exercise_marker};

use super::decide::find_verdict;
use super::types::{
    Answer, Inbox, InboxChange, InboxDecision, InboxEntry, InboxGroup, InboxQuery, Recipients, Selection, ShiftNote,
    Verdict,
};

/// If more items than this have a cause, the list shows only their groups.
const GROUPED_ITEMS_SHOWN_MAX: usize = 3;

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset inbox",
    "cresset inbox list --account duty-officer",
    "cresset inbox list --cause second-person:energy",
    "cresset inbox show review-7",
    "cresset inbox approve --cause second-person:energy --up-to 57 --reason checked",
    "cresset inbox answer --cause question:unknown-label --label green --reason \"asked the source\"",
    "cresset inbox reject review-7 --reason \"sent by mistake\"",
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
    /// List what waits, grouped by cause, and what somebody has in hand. This is the default.
    List {
        /// List the items that wait for this cause.
        #[arg(long)]
        cause: Option<String>,
    },
    /// Show one item with all its notes.
    Show(ItemArgument),
    /// Release your hub's objects or contributions, or accept another hub's. Nobody approves their own publish.
    Approve {
        #[command(flatten)]
        decision: DecisionArguments,
        #[command(flatten)]
        recipients: Recipients,
    },
    /// Leave your hub's objects unsent, refuse contributions, or erase another hub's objects.
    Reject(DecisionArguments),
    /// Supply a missing label, role or distribution, or dismiss a false alarm, and publish the new versions.
    Answer {
        #[command(flatten)]
        decision: DecisionArguments,
        #[command(flatten)]
        answer: Answer,
        #[command(flatten)]
        recipients: Recipients,
    },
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

#[derive(Debug, Args)]
struct DecisionArguments {
    #[command(flatten)]
    items: Selection,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

pub fn run_inbox_command(client: &ControlClient, arguments: &InboxArguments, output: Output) -> CommandResult {
    let query = InboxQuery { account: arguments.account.clone(), cause: None };
    let list = |cause: Option<String>| {
        let query = InboxQuery { cause, ..query.clone() };
        output.print_success(&client.call(super::LIST, &query)?, |inbox| render_inbox(inbox, &query))
    };
    let decide = |verdict, decision: &DecisionArguments, answer, recipients| {
        let items = decision.items.clone();
        let reason = decision.reason.clone();
        let request = InboxDecision { verdict, items, reason, answer, recipients };
        send_decision(client, &AccountScopedRequest { account: arguments.account.clone(), request }, output)
    };

    let (item, change, result) = match &arguments.command {
        None => return list(None),
        Some(InboxCommand::List { cause }) => return list(cause.clone()),
        Some(InboxCommand::Approve { decision, recipients }) => {
            return decide(Verdict::Approve, decision, Answer::default(), recipients.clone());
        }
        Some(InboxCommand::Reject(decision)) => {
            return decide(Verdict::Reject, decision, Answer::default(), Recipients::default());
        }
        Some(InboxCommand::Answer { decision, answer, recipients }) => {
            return decide(Verdict::Answer, decision, answer.clone(), recipients.clone());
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

fn send_decision(
    client: &ControlClient,
    request: &AccountScopedRequest<InboxDecision>,
    output: Output,
) -> CommandResult {
    let settlement = client.call(super::DECIDE, request)?;
    output.print(&settlement, |settlement| {
        let lines = settlement.explain();
        lines.iter().fold(settlement.summarise(), |text, line| text + "\n  " + &escape_untrusted(line))
    });

    if settlement.has("refused") {
        return Ok(ExitCode::Failure);
    }
    Ok(if settlement.has("waiting") { ExitCode::Pending } else { ExitCode::Ok })
}

fn render_inbox(inbox: &Inbox, query: &InboxQuery) -> String {
    if inbox.items.is_empty() {
        return "Nothing is waiting.\n".to_owned();
    }

    let in_hand = inbox.items.len() + inbox.omitted - inbox.waiting;
    let mut text = format!("{} waiting, {} overdue, {in_hand} in hand.\n", inbox.waiting, inbox.overdue);
    text.extend(inbox.groups.iter().map(render_group));

    // What a colleague has taken or annotated is a message to the next shift, so no group hides it.
    let is_in_group =
        |entry: &&InboxEntry| !entry.item.causes.is_empty() && entry.owner.is_none() && entry.notes.is_empty();
    let folds_groups =
        query.cause.is_none() && inbox.items.iter().filter(is_in_group).count() > GROUPED_ITEMS_SHOWN_MAX;
    for entry in inbox.items.iter().filter(|entry| !(folds_groups && is_in_group(entry))) {
        text += "\n";
        text += &render_entry(entry, entry.notes.last());
    }

    if folds_groups {
        text += "\n`cresset inbox list --cause CAUSE` lists the items of a group.\n";
    } else if inbox.omitted > 0 {
        text += &format!("\n{} more appear as you work through these.\n", inbox.omitted);
    }
    text
}

fn render_group(InboxGroup { cause, count, up_to }: &InboxGroup) -> String {
    let options = match cause.as_str() {
        "question:misp-distribution" => " --distribution connected",
        "question:unknown-role-review" => " --role ROLE",
        _ if find_verdict(cause) == Some(Verdict::Answer) => " --label TLP",
        _ => "",
    };
    let cause = escape_untrusted(cause);
    let next = match find_verdict(&cause) {
        Some(verdict) => format!("cresset inbox {verdict} --cause {cause} --up-to {up_to}{options} --reason TEXT"),
        None => format!("cresset inbox list --cause {cause}"),
    };
    format!("\n{cause}  {}, up to {up_to}\n  Next: {next}\n", pluralise_count(*count, "item"))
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
    let severity = item.severity.map_or_default(|severity| format!(", {severity}"));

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

#[cfg(test)]
mod tests {
    use cresset_gateway::work::{WorkItem, WorkKind};
    use cresset_protocol::object::marking::Tlp;

    use super::*;

    #[test]
    fn hundreds_of_items_fit_a_screen_with_the_command_for_each_group() {
        let causes = ["second-person:energy", "question:unknown-label", "hold"];
        let entry = |(number, cause): (usize, &&str)| {
            let item = WorkItem::new(WorkKind::Review, format!("review-{number}"), Tlp::Green, 0);
            let item = WorkItem { causes: vec![(*cause).to_owned()], ..item };
            InboxEntry { item, overdue: false, owner: None, notes: Vec::new(), closed_notes: 0 }
        };
        let items = causes.iter().cycle().take(300).enumerate().map(entry).collect();
        let groups = causes.map(|cause| InboxGroup { cause: cause.to_owned(), count: 100, up_to: 299 }).into();
        let inbox = Inbox { waiting: 300, overdue: 0, groups, items, omitted: 0 };

        let text = render_inbox(&inbox, &InboxQuery::default());
        assert!(text.lines().count() <= 24, "{text}");
        for expected in [
            "300 waiting, 0 overdue, 0 in hand.",
            "second-person:energy  100 items, up to 299",
            "cresset inbox approve --cause second-person:energy --up-to 299 --reason TEXT",
            "cresset inbox answer --cause question:unknown-label --up-to 299 --label TLP --reason TEXT",
            "cresset inbox list --cause hold",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}
