//! `cresset review contribution`: reviews the documents that accounts have submitted.

use std::path::PathBuf;

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::publish;
use cresset_api::{CommandResult, ExitCode, Output, Table, files};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::{ContributionList, ContributionResponse, ContributionSummary, PublishContribution, RefuseContribution};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset review contribution list",
    "cresset review contribution show 3",
    "cresset review contribution approve 3 --group energy",
    "cresset review contribution reject 3 --reason \"duplicate\"",
];

#[derive(Debug, Subcommand)]
pub enum ContributionCommand {
    /// List the pending contributions, oldest first.
    List,
    /// Show a contribution.
    Show {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Also save the document to a file, for example to make a plan for approval.
        #[arg(long, short, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Approve a contribution and publish it, under the same rules as `cresset publish`.
    Approve {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Sharing groups by name or id, comma-separated.
        #[arg(long, value_name = "GROUP,..")]
        group: Option<String>,
        /// Hubs by country, domain or id, comma-separated.
        #[arg(long, value_name = "HUB,..")]
        to: Option<String>,
        /// Show who would receive what, and send nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Reject a contribution. The author of a MISP event sees the reason; any other document is deleted.
    Reject {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Reason; shown to the author.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// Runs a `cresset review contribution` subcommand and prints its result.
pub fn run_contribution_command(
    client: &ControlClient,
    command: &ContributionCommand,
    output: Output,
) -> CommandResult {
    match command {
        ContributionCommand::List => output.print_success(&client.call(super::LIST, &())?, render_list),
        ContributionCommand::Show { id, out } => {
            let answer = client.call(super::SHOW.at(id), &())?;
            if let Some(path) = out {
                files::write_private(path, answer.native.as_bytes())?;
            }
            output.print_success(&answer, render_contribution)
        }
        ContributionCommand::Approve { id, group, to, dry_run } => {
            let request = PublishContribution { id: *id, group: group.clone(), to: to.clone(), dry_run: *dry_run };
            let answer = client.call(super::PUBLISH, &request)?;
            output.print(&answer, |answer| publish::PublishText::new(output).format_response(answer));
            Ok(if *dry_run { ExitCode::Ok } else { cresset_api::output::publish::exit_code(&answer) })
        }
        ContributionCommand::Reject { id, reason } => {
            let request = RefuseContribution { id: *id, reason: reason.clone() };
            output.print_success(&client.call(super::REFUSE, &request)?, render_refusal)
        }
    }
}

const REPLACED_MAX: usize = 20;

/// Renders the pending contributions.
pub fn render_list(answer: &ContributionList) -> String {
    if answer.contributions.is_empty() {
        return "No contributions are pending.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "since", "organisation", "account", "event"]);
    for line in &answer.contributions {
        let title = if line.taken { format!("{} (UUID taken)", line.title) } else { line.title.clone() };
        table.add_row([&line.id.to_string(), &format_utc_time(line.since), &line.organisation, &line.account, &title]);
    }
    format!("{}\n`cresset review contribution show ID` shows the details.\n", table.render())
}

/// Renders a contribution's content and the possible next steps.
pub fn render_contribution(answer: &ContributionResponse) -> String {
    let ContributionSummary { id, media_type, .. } = &answer.summary;

    // Only MISP events have no media type, and only their authors can read why they were refused.
    let refusal = if media_type.is_some() { "deletes it" } else { "rejects it and tells its author why" };

    let mut units = Table::with_heading(0, &["unit", "tlp", "what", "value"]);
    for contributed in &answer.units {
        units.add_row([
            &format!("#{}", contributed.unit.position),
            &contributed.unit.tlp,
            &contributed.unit.label,
            &contributed.value,
        ]);
    }

    format!(
        "{}\n{}\nWhat you can do\n\
             * `cresset review contribution approve {id} --dry-run` says who would get what\n\
             * `cresset review contribution approve {id}` publishes it\n\
             * `cresset review contribution reject {id} --reason ...` {refusal}\n",
        render_metadata_table(answer),
        units.render()
    )
}

/// Renders who contributed what, and which stored objects it would replace.
fn render_metadata_table(answer: &ContributionResponse) -> String {
    let ContributionSummary { event, version, title, account, organisation, since, taken, .. } = &answer.summary;

    let mut facts = Table::new(0);
    facts.add_row(["event", &format!("{event} version {version}")]);
    facts.add_row(["title", title]);
    facts.add_row(["from", &format!("{account}, {organisation}")]);
    facts.add_row(["since", &format_utc_time(*since)]);

    for replaced in answer.replaces.iter().take(REPLACED_MAX) {
        facts.add_row(["replaces", &format!("{} of {}", replaced.id, replaced.owner)]);
    }
    if answer.replaces.len() > REPLACED_MAX {
        facts.add_row(["", &format!("and {} more; --json lists all", answer.replaces.len() - REPLACED_MAX)]);
    }
    if *taken {
        facts.add_row(["UUID", "already used by another owner's object: reject this contribution. Do not mention that object to the author, who may not be allowed to see it"]);
    }
    facts.render()
}

fn render_refusal(line: &ContributionSummary) -> String {
    let event = escape_untrusted(&line.event);
    let account = escape_untrusted(&line.account);
    match line.media_type {
        None => format!("{event}: refused. {account} can read the reason.\n"),
        Some(_) => {
            format!("{event}: refused and deleted. Tell {account} why: only MISP clients can read the reason.\n")
        }
    }
}
