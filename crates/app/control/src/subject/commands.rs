//! `cresset subject`: a data subject's rights of access, erasure and rectification.
//!
//! Its output never includes the value, so it can be kept on file.

use std::io::{self, BufRead};

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table};
use cresset_hub::subject::{
    ErasedObject, ErasureReport, RemainderAction, SubjectAllowRequest, SubjectDataItem, SubjectEraseRequest,
    SubjectFindRequest, SubjectObjectMatch, SubjectSearchResults,
};
use cresset_hub::text::escape_untrusted;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset subject find jane.doe@mail.example",
    "cresset subject erase jane.doe@mail.example --republish --reason \"request 2026-17\"",
    "cresset subject rectify \"Jane Deo\" --to \"Jane Doe\"",
    "cresset subject allow jane.doe@mail.example --reason \"consent of 2026-05-04\"",
];

#[derive(Debug, Subcommand)]
pub enum SubjectCommand {
    /// Find a value in all versions and queues, and list who received it.
    Find(SubjectValueArgument),
    /// Erase a value everywhere, after you confirm the plan. This hub's objects that contain it are withdrawn from all hubs, and
    /// the hub rejects the value from then on.
    Erase {
        #[command(flatten)]
        change: SubjectChangeArguments,
        /// Publish own objects again without the value, to the same hubs and groups.
        #[arg(long)]
        republish: bool,
    },
    /// Correct a value in this hub's objects and republish them, after you confirm the plan. Their earlier versions are withdrawn
    /// and destroyed.
    Rectify {
        #[command(flatten)]
        change: SubjectChangeArguments,
        /// The correct value.
        #[arg(long, value_name = "VALUE")]
        to: String,
    },
    /// Let a value that was erased or corrected be published and received again.
    Allow {
        #[command(flatten)]
        value: SubjectValueArgument,
        /// Reason; recorded with your user id. It must not contain the value.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

#[derive(Args)]
pub struct SubjectValueArgument {
    /// A name, address, number or other text; matched as a whole word in any case and spelling. `-` reads it from standard input, which keeps it out
    /// of the shell's history.
    value: String,
}

/// Redacts the value, which is personal data.
impl std::fmt::Debug for SubjectValueArgument {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SubjectValueArgument").finish_non_exhaustive()
    }
}

#[derive(Debug, Args)]
pub struct SubjectChangeArguments {
    #[command(flatten)]
    value: SubjectValueArgument,
    /// Reason, such as the number of the request; recorded with your user id. It must not contain the value.
    #[arg(long, value_name = "TEXT", default_value = "request of a data subject")]
    reason: String,
    /// Carry out the plan without asking.
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct SubjectChangeReport {
    found: SubjectSearchResults,
    /// Absent if the plan was not carried out.
    done: Option<ErasureReport>,
}

pub fn run_subject_command(client: &ControlClient, command: &SubjectCommand, output: Output) -> CommandResult {
    match command {
        SubjectCommand::Find(value) => output.print_success(
            &find_value(client, &value.read_from_argument_or_stdin(), &RemainderAction::Withdraw)?,
            render_findings,
        ),
        SubjectCommand::Erase { change, republish: false } => {
            erase_or_rectify(client, change, &RemainderAction::Withdraw, output)
        }
        SubjectCommand::Erase { change, republish: true } => {
            erase_or_rectify(client, change, &RemainderAction::Republish, output)
        }
        SubjectCommand::Rectify { change, to } => {
            erase_or_rectify(client, change, &RemainderAction::Replace(to.clone()), output)
        }
        SubjectCommand::Allow { value, reason } => {
            let request = SubjectAllowRequest { value: value.read_from_argument_or_stdin(), reason: reason.clone() };
            let record = client.call(super::ALLOW, &request)?;
            output.print_success(&record, |_| "The value can be published and received again.".to_owned())
        }
    }
}

impl SubjectValueArgument {
    fn read_from_argument_or_stdin(&self) -> String {
        if self.value == "-" { read_line() } else { self.value.clone() }
    }
}

/// Reads a line from standard input. At the end of input it is empty, which callers accept neither as a value nor as consent.
fn read_line() -> String {
    io::stdin().lock().lines().next().and_then(Result::ok).unwrap_or_default()
}

fn new_progress_bar(what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len}");
    ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar())).with_message(what)
}

/// Searches the hub for a value. Each request covers a part of the store, so this repeats them and adds up the
/// results.
fn find_value(
    client: &ControlClient,
    value: &str,
    rest: &RemainderAction,
) -> Result<SubjectSearchResults, CommandError> {
    let mut results = SubjectSearchResults::default();
    let bar = new_progress_bar("searching");

    loop {
        let request = SubjectFindRequest { value: value.to_owned(), rest: rest.clone(), from: results.next.take() };
        let step = client.call(super::FIND, &request)?;

        results.objects.extend(step.objects);
        results = SubjectSearchResults {
            objects: results.objects,
            searched: results.searched + step.searched,
            unreadable: results.unreadable + step.unreadable,
            total: results.total.or(step.total),
            ..step
        };

        bar.set_length(results.total.unwrap_or_default());
        bar.set_position(results.searched);
        if results.next.is_none() {
            bar.finish_and_clear();
            return Ok(results);
        }
    }
}

/// Carries out a person's request to erase or correct a value about them, such as an e-mail address. Finds the
/// value, prints what would change, and does it once the user confirms. `rest` says what becomes of each object
/// that contains it: withdrawn whole, published again without it, or published with a replacement.
fn erase_or_rectify(
    client: &ControlClient,
    change: &SubjectChangeArguments,
    rest: &RemainderAction,
    output: Output,
) -> CommandResult {
    let value = change.value.read_from_argument_or_stdin();
    let mut found = find_value(client, &value, rest)?;

    // A copy that a withdrawal destroys during the search counts as unreadable. A second search no longer meets it.
    if found.unreadable > 0 {
        found = find_value(client, &value, rest)?;
    }

    // Print the plan first: after the erasure, the recipients of the value can no longer be determined.
    let plan = format!("{}{}", render_findings(&found), render_plan(&found, rest));
    if output.json {
        eprint!("{plan}")
    } else {
        print!("{plan}")
    }

    // Besides shared objects, other stored items may hold the value. Ask first, unless `--yes` was given.
    let (objects, items) = select_objects_and_items(&found, rest);
    let has_work = !objects.is_empty() || !items.is_empty();
    if has_work && !change.yes && !ask_for_confirmation() {
        output.print(&SubjectChangeReport { found, done: None }, |_| "\nNothing was changed.".to_owned());
        return Ok(ExitCode::Failure);
    }

    let reason = change.reason.clone();
    let template =
        SubjectEraseRequest { value, rest: rest.clone(), reason, objects: Vec::new(), items: Default::default() };
    let report = send_erase_requests(client, &template, items, &objects)?;

    let exit_code = choose_exit_code(rest, &found, &report);
    let summary = match rest {
        _ if has_work => render_erasure(&report),
        RemainderAction::Replace(_) => "Nothing was changed.".to_owned(),
        _ => "Nothing had to be erased. This hub refuses the value from now on.".to_owned(),
    };
    output.print(&SubjectChangeReport { found, done: Some(report) }, |_| summary);
    Ok(exit_code)
}

/// An obstacle to publishing again fails a correction, but does not stop an erasure. A version that could not be searched may
/// still have the value.
fn choose_exit_code(rest: &RemainderAction, found: &SubjectSearchResults, report: &ErasureReport) -> ExitCode {
    if found.unreadable > 0 {
        return ExitCode::Integrity;
    }

    let is_correction = matches!(rest, RemainderAction::Replace(_));
    if is_correction && has_unpublishable_object(found, report) { ExitCode::Failure } else { ExitCode::Ok }
}

/// Returns the UUIDs of the objects to change, and the other items to change.
fn select_objects_and_items<'f>(
    found: &'f SubjectSearchResults,
    rest: &RemainderAction,
) -> (Vec<&'f String>, &'f [SubjectDataItem]) {
    // A correction changes only this hub's own objects, and only those that can be published again.
    let is_correction = matches!(rest, RemainderAction::Replace(_));
    let objects: Vec<&String> = found
        .objects
        .iter()
        .filter(|object| !is_correction || (object.own && object.obstacle.is_none()))
        .map(|object| &object.uuid)
        .collect();
    let items = if is_correction { &[] } else { found.items.as_slice() };
    (objects, items)
}

/// Asks the user whether to go on, and returns whether they agree.
fn ask_for_confirmation() -> bool {
    eprint!("This cannot be undone. Type `yes` to continue: ");
    read_line().trim().eq_ignore_ascii_case("yes")
}

/// Whether any of the objects cannot be published again.
fn has_unpublishable_object(found: &SubjectSearchResults, report: &ErasureReport) -> bool {
    found.objects.iter().any(|object| object.obstacle.is_some())
        || report.objects.iter().any(|object| object.obstacle.is_some())
}

/// Has the hub erase a person's data step by step, with a progress bar: one request for all `items` (stored data
/// other than shared objects), then one for each of the `objects`. `template` holds the value and the reason.
/// Returns the joined reports, and stops at the first error.
fn send_erase_requests(
    client: &ControlClient,
    template: &SubjectEraseRequest,
    items: &[SubjectDataItem],
    objects: &[&String],
) -> Result<ErasureReport, CommandError> {
    // One request covers all items, and one each object. A value that is not found may still be on its way, so an erasure
    // always sends a request, which suppresses it.
    let mut requests = Vec::new();
    let is_correction = matches!(template.rest, RemainderAction::Replace(_));
    if !items.is_empty() || (objects.is_empty() && !is_correction) {
        requests.push(SubjectEraseRequest { items: items.iter().cloned().collect(), ..template.clone() });
    }
    for &uuid in objects {
        requests.push(SubjectEraseRequest { objects: vec![uuid.clone()], ..template.clone() });
    }

    let bar = new_progress_bar("erasing");
    bar.set_length(objects.len() as u64);

    let mut report = ErasureReport::default();
    for request in requests {
        // What was erased before an error cannot be found again, so print it now.
        let step = client.call(super::ERASE, &request).inspect_err(|_| {
            eprintln!("{}Keep the list above, and run the command again for the remainder.", render_erasure(&report));
        })?;

        bar.inc(step.objects.len() as u64);
        report.objects.extend(step.objects);
        report.items.extend(step.items);
        report.held_items.extend(step.held_items);
    }

    bar.finish_and_clear();
    Ok(report)
}

const DERIVED_WARNING: &str = "warning: every hub's notes, case entries and other derived objects go too, even those without \
                               the value, because other hubs are not told it; their authors can add them again\n";

/// Renders where the value was found, and who received it.
pub fn render_findings(found: &SubjectSearchResults) -> String {
    let objects = found.objects.len();
    let items = found.items.len();
    let mut text =
        format!("Searched {} versions. Objects with the value: {objects}. Other items: {items}.\n", found.searched);
    if found.unreadable > 0 {
        let remedy = "run `cresset log fsck`, and look for `an embedded file cannot be searched` in the service log";
        text.push_str(&format!("warning: {} versions cannot be read whole; {remedy}\n", found.unreadable));
    }

    text.extend(found.objects.iter().map(render_object_match));
    if items > 0 {
        text.push_str("\nOther items:\n");
        text.extend(found.items.iter().map(|entry| format!("  {}\n", describe_item(entry))));
    }

    if !found.kept.is_empty() {
        text.push_str("\nAn erasure leaves the value in:\n");
        text.extend(found.kept.iter().map(|place| format!("  - {place}\n")));
    }
    text.push_str("\nThis hub cannot see:\n");
    text.extend(found.unseen.iter().map(|place| format!("  - {place}\n")));
    text
}

fn render_object_match(object: &SubjectObjectMatch) -> String {
    let state = if object.served { "being served" } else { "not served" };
    let hubs = if object.own { join_or_none(&object.hubs) } else { "ask its owner".to_owned() };
    let accounts = object.accounts.iter().map(|account| format!("{} ({})", account.name, account.how));

    let mut table = Table::new(2);
    table.add_row(["from", if object.own { "this hub" } else { &object.origin }]);
    table.add_row(["versions", &format!("{} ({state})", join_or_none(&object.versions))]);
    table.add_row(["found in", &join_or_none(&object.places)]);
    table.add_row(["sent to hubs", &hubs]);
    table.add_row(["accounts", &join_or_none(accounts)]);
    if let Some(ground) = &object.legal_hold {
        table.add_row(["legal hold", ground]);
    }
    format!("\n{}  {}\n{}", object.uuid, escape_untrusted(&object.format), table.render())
}

/// Renders what `erase` or `rectify` is about to do with each object and item. Empty if nothing was found.
pub fn render_plan(found: &SubjectSearchResults, rest: &RemainderAction) -> String {
    if found.objects.is_empty() && found.items.is_empty() {
        return String::new();
    }

    let mut table = Table::new(2);
    let mut has_derived = false;
    for object in &found.objects {
        table.add_row([&object.uuid, &describe_planned_action(object, rest)]);
        for derived in list_withdrawn_derivatives(object, rest) {
            table.add_row([derived, &format!("withdraw and destroy: it is derived from {}", object.uuid)]);
            has_derived = true;
        }
    }

    for item in &found.items {
        let action = match rest {
            RemainderAction::Replace(_) => "no change: edit it, or erase it",
            _ if item.keeps_rest && item.object.is_none() => "take the value out, and keep the rest",
            _ if item.keeps_rest => "take the value out; the rest stays queued",
            _ => "delete it as a whole",
        };
        table.add_row([&format!("{} {}", item.kind, escape_untrusted(&item.id)), action]);
    }

    let warning = if has_derived { DERIVED_WARNING } else { "" };
    format!("\nPlan:\n{}{warning}\n", table.render())
}

/// Lists the derived objects that are withdrawn together with this one.
fn list_withdrawn_derivatives<'o>(object: &'o SubjectObjectMatch, rest: &RemainderAction) -> &'o [String] {
    // An object that cannot be corrected is not withdrawn, so its derived objects stay.
    if matches!(rest, RemainderAction::Replace(_)) && object.obstacle.is_some() {
        return &[];
    }
    &object.derived
}

fn describe_planned_action(object: &SubjectObjectMatch, rest: &RemainderAction) -> String {
    let destroy = if object.legal_hold.is_some() { "stop serving (legal hold)" } else { "destroy" };
    let newest = object.versions.last().copied().unwrap_or_default();
    let withdraw = format!("withdraw from all hubs and {destroy} all versions up to {newest}");
    match (rest, &object.obstacle) {
        (RemainderAction::Replace(_), _) if !object.own => format!("no change: ask {} to correct it", object.origin),
        _ if object.keeps_rest => {
            format!("take the value out here, and keep the rest; ask {} to erase it", object.origin)
        }
        _ if !object.own => format!("{destroy} these versions here; ask {} to withdraw them", object.origin),
        (RemainderAction::Replace(_), Some(obstacle)) => format!("no change: {obstacle}; correct it at its source"),
        (_, Some(obstacle)) => format!("{withdraw}; the rest is LOST here: {obstacle}"),
        _ if !object.served => withdraw,
        (RemainderAction::Withdraw, None) => format!("{withdraw}; the rest is lost here unless you add --republish"),
        (RemainderAction::Republish, None) => format!("publish it again without the value; {withdraw}"),
        (RemainderAction::Replace(_), None) => format!("publish it corrected; {withdraw}"),
    }
}

/// Renders the result of an erasure or rectification.
fn render_erasure(report: &ErasureReport) -> String {
    let mut table = Table::new(2);
    for object in &report.objects {
        table.add_row([&object.uuid, &describe_erasure_steps(object)]);
    }
    let mut text = format!("Done:\n{}", table.render());

    for entry in &report.items {
        let name = describe_item(entry);
        text += &if !entry.keeps_rest {
            format!("  deleted {name}\n")
        } else if entry.object.is_none() {
            format!("  took the value out of {name}\n")
        } else {
            format!("  took the value out of {name}; the rest waits under a new number\n")
        };
    }
    for entry in &report.held_items {
        text += &format!("  a legal hold keeps {}\n", describe_item(entry));
    }

    if report.objects.iter().any(|object| object.withdrawn) {
        text.push_str("`cresset object withdrawals UUID` shows which hubs have destroyed their copy.\n");
    }
    text
}

/// Lists, in one line, what an erasure did to an object.
fn describe_erasure_steps(object: &ErasedObject) -> String {
    let mut steps = Vec::from_iter(describe_republication(object));
    if object.awaits_review {
        steps.push("parts wait in `cresset review list`".to_owned());
    }
    if !object.redacted.is_empty() {
        steps.push(format!("value taken out of {}, the rest stays", join_or_none(&object.redacted)));
    }
    if let Some(obstacle) = &object.obstacle {
        steps.push(format!("not published again: {obstacle}"));
    }

    if object.withdrawn {
        steps.push("withdrawn".to_owned());
    }
    if !object.destroyed.is_empty() {
        steps.push(format!("destroyed {}", join_or_none(&object.destroyed)));
    }
    if let Some(ground) = &object.legal_hold {
        steps.push(format!("kept, not served: {ground}"));
    }

    if steps.is_empty() { "no longer has the value".to_owned() } else { steps.join("; ") }
}

fn describe_republication(object: &ErasedObject) -> Option<String> {
    let (uuid, version) = object.republished.as_ref()?;
    let name = if *uuid == object.uuid { format!("version {version}") } else { uuid.clone() };
    Some(match &object.not_released {
        _ if !object.shared_with.is_empty() => format!("published as {name} to {}", join_or_none(&object.shared_with)),
        Some(reason) => format!("kept as {name} at this hub only: {reason}"),
        None => format!("kept as {name} at this hub only"),
    })
}

fn describe_item(item: &SubjectDataItem) -> String {
    let object = item.object.as_ref().map_or_default(|uuid| format!(" on {uuid}"));
    format!("{} {}{object}", item.kind, escape_untrusted(&item.id))
}

fn join_or_none(members: impl IntoIterator<Item = impl ToString>) -> String {
    let members: Vec<String> = members.into_iter().map(|member| member.to_string()).collect();
    if members.is_empty() { "none".to_owned() } else { members.join(", ") }
}
