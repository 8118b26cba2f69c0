//! `cresset withdraw` and `cresset object withdrawals`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandResult, ExitCode, Output, Table};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::types::{
    AllowContentRequest, ConfirmDestructionRequest, CopyState, CopyStatus, HubReceipt, OwnWithdrawal,
    ReceivedWithdrawal, WithdrawRequest, WithdrawResponse, WithdrawalsResponse,
};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset withdraw 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --class error --reason \"false positive\"",
    "cresset object withdrawals 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset object withdrawals confirm 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset object withdrawals allow 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --reason \"withdrawn by mistake\"",
];

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct WithdrawalsArguments {
    /// Show one object, with each hub's receipt.
    uuid: Option<String>,
    /// Maximum number of withdrawals of each kind to list [default: 50].
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(subcommand)]
    command: Option<WithdrawalsCommand>,
}

#[derive(Debug, Subcommand)]
enum WithdrawalsCommand {
    /// Destroy this hub's copy of a withdrawn object now, unless it is under a legal hold.
    Confirm(ConfirmDestructionRequest),
    /// Let the content of a withdrawn object be published at this hub again.
    Allow(AllowContentRequest),
}

pub fn withdraw(client: &ControlClient, request: &WithdrawRequest, output: Output) -> CommandResult {
    let answer = client.call(super::WITHDRAW, request)?;
    output.print(&answer, render_withdrawal);
    Ok(if answer.signed || answer.dry_run { ExitCode::Ok } else { ExitCode::Pending })
}

pub fn run_withdrawals_command(
    client: &ControlClient,
    arguments: &WithdrawalsArguments,
    output: Output,
) -> CommandResult {
    match &arguments.command {
        Some(WithdrawalsCommand::Confirm(request)) => {
            output.print_success(&client.call(super::CONFIRM, request)?, render_confirmed_destruction)
        }
        Some(WithdrawalsCommand::Allow(request)) => {
            let record = client.call(super::ALLOW, request)?;
            output.print_success(&record, |_| {
                format!("The content of {} can be published again, as a new version.", request.object)
            })
        }
        None => {
            let query = super::WithdrawalListQuery { object: arguments.uuid.clone(), limit: arguments.limit };
            let answer = client.call(super::LIST, &query)?;
            output.print_success(&answer, if arguments.uuid.is_some() { render_details } else { render_list })
        }
    }
}

/// Renders the result of `cresset withdraw`.
pub fn render_withdrawal(answer: &WithdrawResponse) -> String {
    let WithdrawResponse { object, class, .. } = answer;
    let versions = pluralise_count(answer.versions, "version");

    let mut table = Table::new(2);
    let nobody = if answer.recipients_incomplete { "unknown" } else { "no other hub" };
    let recipients = if answer.recipients.is_empty() { nobody.to_owned() } else { answer.recipients.join(" ") };
    table.add_row(["given to", &recipients]);
    if answer.recipients_incomplete {
        table.add_row([
            "note",
            "a restore lost the record of its release; if it had TLP:RED parts, call the hubs that got them",
        ]);
    }

    if answer.dry_run {
        for uuid in &answer.derived {
            table.add_row(["derived", &format!("{uuid} would be withdrawn with it")]);
        }
        return format!("{object} would be withdrawn ({class}, {versions}).\n{}Nothing was changed.", table.render());
    }

    table.add_row(["this hub", &answer.here.as_ref().map_or_else(String::new, describe_copy)]);
    for uuid in &answer.derived {
        table.add_row(["derived", &format!("{uuid} is withdrawn with it")]);
    }
    for hub in &answer.undelivered {
        table.add_row(["NOT SENT to", &hub.to_string()]);
    }

    let verb = if answer.repeated { "was withdrawn before" } else { "is withdrawn" };
    let warning = if answer.signed {
        ""
    } else {
        "The withdrawal is stored but not signed yet, so other hubs do not know it; `cresset status` says why.\n"
    };
    format!(
        "{object} {verb} ({class}, {versions}).\n{}{warning}Receipts: cresset object withdrawals {object}",
        table.render()
    )
}

/// Renders one line per withdrawal.
pub fn render_list(answer: &WithdrawalsResponse) -> String {
    let mut parts = Vec::new();
    if !answer.own.is_empty() {
        let mut table = Table::with_heading(2, &["object", "class", "when", "recipients"]);
        answer.own.iter().for_each(|own| {
            table.add_row([&own.object, &own.class, &format_utc_time(own.at), &summarise_receipts(own)])
        });
        parts.push(format!("Withdrawn by this hub\n{}", table.render()));
        parts.push(
            "`cresset object withdrawals UUID` shows each hub's receipt, and what receipts do not cover.\n".to_owned(),
        );
    }
    parts.extend(render_received_withdrawals(&answer.received));
    parts.extend(render_kept_envelopes(answer));
    parts.extend(render_misp_copies(answer));
    if answer.omitted > 0 {
        parts.push(format!("{} more are not listed; raise --limit.\n", answer.omitted));
    }
    if parts.is_empty() { "Nothing has been withdrawn.".to_owned() } else { parts.join("\n") }
}

/// Renders one withdrawal with each hub's receipt.
pub fn render_details(answer: &WithdrawalsResponse) -> String {
    let mut sections = Vec::new();
    for own in &answer.own {
        let by = if own.by.is_empty() { String::new() } else { format!(" by {}", escape_untrusted(&own.by)) };
        let unseen: String = answer.unseen_channels.iter().map(|channel| format!("  - {channel}\n")).collect();
        sections.push(format!(
            "{}  {}, {}\nWithdrawn {}{by}: {}\n\n{}\nReceipts are each hub's own statement; its auditor can check them. They do not cover:\n{unseen}",
            own.object,
            own.class,
            pluralise_count(own.versions, "version"),
            format_utc_time(own.at),
            escape_untrusted(&own.reason),
            render_receipts(own),
            ));
    }

    sections.extend(render_received_withdrawals(&answer.received));
    sections.extend(render_kept_envelopes(answer));
    sections.extend(render_misp_copies(answer));
    sections.join("\n")
}

/// Renders a table of what each hub, beginning with this one, has done with its copy of a withdrawn object.
fn render_receipts(own: &OwnWithdrawal) -> String {
    let mut table = Table::with_heading(2, &["hub", "role", "state", "detail"]);
    match &own.here {
        Some(copy) => table.add_row(["this hub", "owner", copy.state.name(), &format_copy_detail(copy)]),
        None => table.add_row(["this hub", "owner", "kept", "a later version is in force"]),
    }

    let non_recipient_role = if own.recipients_incomplete { "unknown" } else { "relay" };
    for hub in &own.hubs {
        let role = if hub.recipient { "recipient" } else { non_recipient_role };
        let explanation = describe_receipt(hub);
        table.add_row([&format!("{} {}", hub.country, hub.domain), role, receipt_state_name(hub), &explanation]);
    }
    table.render()
}

/// Says why a hub was not told of the withdrawal, or else what it last reported about its copy.
fn describe_receipt(hub: &HubReceipt) -> String {
    if let Some(reason) = hub.undelivered {
        return reason.advice().to_owned();
    }

    let detail = format_copy_detail(&hub.copy);
    match hub.reported {
        Some(at) if !hub.connected => detail + &format!("; unreachable, last heard {}", format_utc_time(at)),
        _ => detail,
    }
}

fn render_confirmed_destruction(answer: &WithdrawalsResponse) -> String {
    let mut table = Table::new(0);
    answer.received.iter().for_each(|withdrawal| table.add_row([&withdrawal.object, &describe_copy(&withdrawal.here)]));
    let outcome = if answer.received.is_empty() {
        "No object of that hub waits to be destroyed.".to_owned()
    } else {
        table.render()
    };

    let mut parts = vec![outcome];
    parts.extend(render_kept_envelopes(answer));
    parts.join("\n")
}

fn render_kept_envelopes(answer: &WithdrawalsResponse) -> Vec<String> {
    let mut parts = Vec::new();
    for (domain, count) in &answer.kept_envelopes {
        parts.push(format!(
            "Unopened envelopes that {domain} has withdrawn, kept as evidence: {count}. To destroy all that it withdrew:\n  \
             cresset object withdrawals confirm --from {domain}\n"
        ));
    }
    parts
}

fn render_misp_copies(answer: &WithdrawalsResponse) -> Option<String> {
    let mut table = Table::with_heading(2, &["object", "server", "state", "detail"]);
    for copy in &answer.misp_servers {
        table.add_row([&copy.object, &escape_untrusted(&copy.server), &copy.state, &copy.detail]);
    }
    (!answer.misp_servers.is_empty()).then(|| format!("On this hub's MISP servers\n{}", table.render()))
}

fn render_received_withdrawals(withdrawals: &[ReceivedWithdrawal]) -> Vec<String> {
    let mut table = Table::with_heading(2, &["object", "from", "class", "copy here"]);
    withdrawals
        .iter()
        .for_each(|one| table.add_row([&one.object, &one.country, &one.class, &describe_copy(&one.here)]));
    let mut parts =
        Vec::from_iter((!withdrawals.is_empty()).then(|| format!("Withdrawn by other hubs\n{}", table.render())));
    if let Some(mass) = withdrawals.iter().find(|one| one.mass && one.here.awaits_operator_confirmation()) {
        parts.push(format!(
            "{0} has withdrawn unusually many objects, or was in quarantine; its key may be stolen. Call that hub, and then:\n  \
             cresset object withdrawals confirm --from {0}\n",
            mass.domain
        ));
    } else if withdrawals
        .iter()
        .any(|one| one.here.awaits_operator_confirmation() || one.here.state == CopyState::Scheduled)
    {
        let commands = "Destroy one now: cresset object withdrawals confirm UUID\nKeep one:        cresset object legal-hold add UUID --ground TEXT\n";
        parts.push(commands.to_owned());
    }
    parts
}

/// How many recipients are in each state.
fn summarise_receipts(own: &OwnWithdrawal) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    own.hubs
        .iter()
        .filter(|hub| hub.recipient)
        .for_each(|hub| *counts.entry(receipt_state_name(hub)).or_default() += 1);
    let counts: Vec<String> = counts.into_iter().map(|(state, count)| format!("{count} {state}")).collect();
    let nobody = if own.recipients_incomplete { "unknown" } else { "none" };
    if counts.is_empty() { nobody.to_owned() } else { counts.join(", ") }
}

fn receipt_state_name(hub: &HubReceipt) -> &str {
    if hub.undelivered.is_some() { "undelivered" } else { hub.copy.state.name() }
}

fn describe_copy(copy: &CopyStatus) -> String {
    match copy.state {
        CopyState::Destroyed => format!("destroyed {}", format_copy_detail(copy)),
        _ => format_copy_detail(copy),
    }
}

fn format_copy_detail(copy: &CopyStatus) -> String {
    let at = copy.destruction.map_or_default(format_utc_time);
    match copy.state {
        CopyState::Destroyed => at,
        CopyState::Scheduled => format!("not served; to be destroyed {at}"),
        CopyState::Held => format!("not served; legal hold: {}", copy.ground.as_deref().unwrap_or_default()),
        CopyState::NoCopy => "never stored it, and does not relay it".to_owned(),
        CopyState::Revoked => "not served; kept".to_owned(),
        CopyState::AwaitsPerson => "not served; a person decides on destruction".to_owned(),
        CopyState::Pending => "has not seen the withdrawal yet".to_owned(),
        CopyState::Overdue => "neither destroyed nor held after 72 hours; call that hub".to_owned(),
        CopyState::Unsupported => "still serves it: its Cresset version ignores withdrawals".to_owned(),
        CopyState::Unreachable => "has not answered; it complies when it reconnects".to_owned(),
    }
}
