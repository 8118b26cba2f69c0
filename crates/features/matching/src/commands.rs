//! `cresset match`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_alerts::HubName;
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table, files};
use cresset_hub::duration;
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};
use cresset_interop::intake::{IntakeError, decode};
use cresset_interop::read_rows;

use crate::control::{self, ListQuery, WaitParams};
use crate::values::check_values;
use crate::views::{
    HolderState, HolderView, IncomingReveal, MatchQueryForm, MatchingOverview, OfferMetadata, OwnOffer, QueryView,
    ReceivedQuery, ReceivedState, RevealForm, RevealedValue, Verdict,
};

const LIST_BYTES_MAX: usize = 8 << 20;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset match ask 203.0.113.7 evil.example --reason \"case 4711\"",
    "cresset match ask --file suspects.txt --to EE,FI --wait 1m",
    "cresset match show 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset match reveal 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e 203.0.113.7 --to EE --text \"Since when?\"",
    "cresset match list",
    "cresset match approve 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset match reject 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset match refresh",
];

/// The subcommands of `cresset match`.
#[derive(Debug, Subcommand)]
pub enum MatchCommand {
    /// Ask which hubs have these values, without revealing them. Exits with 0 for a match, 5 for no match, 3 if unknown.
    Ask(AskArguments),
    /// Show the results of a query, with the same exit codes as `ask`.
    Show {
        /// The id of the query.
        id: String,
        /// Wait this long for hubs that have not answered (10s, 5m).
        #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds, default_value = "0")]
        wait: u64,
    },
    /// Reveal a matched value to one hub, as TLP:AMBER+STRICT, and ask that hub about it.
    Reveal {
        /// The id of the query.
        id: String,
        /// The value to reveal.
        value: String,
        /// The hub, by country, domain or id.
        #[arg(long, value_name = "HUB")]
        to: String,
        /// Your question.
        #[arg(long)]
        text: Option<String>,
    },
    /// List the offers, your queries, other hubs' queries, and values that were revealed to you.
    List {
        /// Maximum number of entries in each list [default: 20].
        #[arg(long)]
        limit: Option<usize>,
    },
    /// Answer another hub's query that waits for approval.
    Approve {
        /// The id of the query.
        id: String,
    },
    /// Refuse another hub's query that waits for approval.
    Reject {
        /// The id of the query.
        id: String,
    },
    /// Replace this hub's matching key, and resend its offer (its hashed values) now.
    Refresh,
}

/// The arguments of `cresset match ask`.
#[derive(Debug, Args)]
pub struct AskArguments {
    /// Addresses, domains, URLs, hashes or other values, defanged or not. No networks and no wildcards.
    #[arg(value_name = "VALUE", required_unless_present = "file")]
    values: Vec<String>,
    /// Read more values from this file, one per line or as CSV; `-` for standard input. 1,024 values at most.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The reason for the query. It is not sent to other hubs.
    #[arg(long)]
    reason: Option<String>,
    /// Ask only these hubs, by country, domain or id [default: all that take part].
    #[arg(long, value_name = "HUB,..", value_delimiter = ',')]
    to: Vec<String>,
    /// Wait this long for the answers (10s, 5m; 0 for no wait).
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds, default_value = "5s")]
    wait: u64,
}

/// Runs `cresset match`.
pub fn run(client: &ControlClient, command: &MatchCommand, output: Output) -> CommandResult {
    let tells_verdict = matches!(command, MatchCommand::Ask(_) | MatchCommand::Show { .. });
    send_request_and_print(client, command, output).map_err(|error| match error.exit_code() {
        // Use another exit code, or a script would mistake a missing file or query for "no match".
        ExitCode::NotFound if tells_verdict => CommandError::NoResult(Box::new(error)),
        _ => error,
    })
}

/// Sends the request of one subcommand to the running hub, and prints the response.
///
/// `cresset match` lets an analyst ask whether other hubs know a value, such as an address, without showing it to
/// them. `id` identifies such a query.
fn send_request_and_print(client: &ControlClient, command: &MatchCommand, output: Output) -> CommandResult {
    match command {
        MatchCommand::Ask(AskArguments { values, file, reason, to, wait }) => {
            let mut form =
                MatchQueryForm { values: values.clone(), reason: reason.clone().unwrap_or_default(), to: to.clone() };
            if let Some(file) = file {
                form.values.extend(read_values(file)?);
            }
            Ok(print_results(&client.call(control::ASK.with_parameter("wait_s", wait), &form)?, output))
        }

        // The hub waits up to `wait` seconds for outstanding answers.
        MatchCommand::Show { id, wait } => {
            let query = client.call(control::SHOW.at(id), &WaitParams { wait_s: *wait })?;
            Ok(print_results(&query, output))
        }

        // After a match, disclose the value to that hub and ask what it knows.
        MatchCommand::Reveal { id, value, to, text: question } => {
            let form = RevealForm { value: value.clone(), to: to.clone(), text: question.clone().unwrap_or_default() };
            output.print_success(&client.call(control::REVEAL.at(id), &form)?, format_revealed_value)
        }
        MatchCommand::List { limit } => {
            output.print_success(&client.call(control::OVERVIEW, &ListQuery { limit: *limit })?, format_overview)
        }

        // These two decide on a query that another hub has sent to us.
        MatchCommand::Approve { id } => {
            output.print_success(&client.call(control::APPROVE.at(id), &())?, format_decision)
        }
        MatchCommand::Reject { id } => {
            output.print_success(&client.call(control::REFUSE.at(id), &())?, format_decision)
        }

        // Rebuild the offer, the keyed hashes of our own values that others match against.
        MatchCommand::Refresh => output.print_success(&client.call(control::REFRESH_OFFER, &())?, format_own_offer),
    }
}

/// Reads and validates a file's lines. Validating here makes line numbers in errors refer to the file.
fn read_values(file: &Path) -> Result<Vec<String>, CommandError> {
    let unreadable = |error: IntakeError| {
        CommandError::input_error(file, error.to_string(), "save the list as text or CSV in UTF-8")
    };
    // This rejects workbooks, because only their first sheet would be queried.
    let text = decode(files::read_file_or_stdin(file, LIST_BYTES_MAX)?, LIST_BYTES_MAX).map_err(unreadable)?;
    let mut lines = Vec::new();
    for row in read_rows(text, LIST_BYTES_MAX, |_| false).map_err(unreadable)?.rows {
        lines.resize(row.line - 1, String::new());
        lines.extend(row.cells);
    }
    check_values(&lines).map_err(|error| CommandError::input_error(file, error.to_string(), error.hint()))?;
    Ok(lines)
}

fn print_results(query: &QueryView, output: Output) -> ExitCode {
    output.print(query, format_query);
    match query.verdict {
        Verdict::Match => ExitCode::Ok,
        Verdict::NoMatch => ExitCode::NotFound,
        Verdict::Unknown => ExitCode::Pending,
    }
}

/// For a query with more values than this, list only the matches and the `text` values, which may be mistyped indicators.
const VALUES_LISTED_MAX: usize = 32;
/// The kind of a value that is not an address, name, URL or hash.
const PLAIN_TEXT: &str = "text";

/// Formats the results of a query: the verdict, then the result for each hub and each value.
fn format_query(query: &QueryView) -> String {
    let reason = if query.reason.is_empty() { String::new() } else { format!(": {}", escape_untrusted(&query.reason)) };
    let verdict = replace_hyphens_with_spaces(query.verdict.name());
    let count = pluralise_count(query.values.len(), "value");
    let mut out = format!("Query {}: {verdict}\n  {count}, asked at {}{reason}\n", query.id, format_utc_time(query.at));

    out += &format_queried_hubs(query);
    out += &format_values(query);
    out += &format_revealed_values_section(query);

    if query.hubs.iter().any(|holder| holder.state == HolderState::Waiting) {
        out += &format!("\nFor later answers: cresset match show {}\n", query.id);
    }
    out
}

/// Formats the section with each queried hub's result.
fn format_queried_hubs(query: &QueryView) -> String {
    let mut hubs = Table::new(4);
    for holder in &query.hubs {
        hubs.add_row([
            short_hub_name(&holder.hub),
            &replace_hyphens_with_spaces(holder.state.name()),
            &format_hub_result_details(holder, query.at),
        ]);
    }
    hubs.render_section("Hubs")
}

/// Formats the section with the values that were revealed to other hubs.
fn format_revealed_values_section(query: &QueryView) -> String {
    let mut reveals = Table::new(4);
    for reveal in &query.revealed {
        reveals.add_row([
            short_hub_name(&reveal.to),
            reveal.request.as_deref().unwrap_or("no request was sent"),
            &reveal.value,
        ]);
    }
    reveals.render_section("Revealed")
}

fn format_hub_result_details(holder: &HolderView, queried_at: u64) -> String {
    let mut remarks = Vec::new();
    if holder.matches > 0 {
        remarks.push(pluralise_count(holder.matches, "value"));
    }
    remarks.extend(holder.detail.clone());
    match holder.offer_at {
        Some(at) if at > queried_at => remarks.push("offer made after the query".to_owned()),
        Some(at) => remarks.push(format!("offer made {} before the query", format_time_span(queried_at - at))),
        None => {}
    }
    remarks.join("; ")
}

fn format_values(query: &QueryView) -> String {
    let mut table = Table::new(4);
    let mut unlisted = 0;
    for value in &query.values {
        if query.values.len() > VALUES_LISTED_MAX && value.verdict != Verdict::Match && value.kind != PLAIN_TEXT {
            unlisted += 1;
            continue;
        }
        let result = if value.hubs.is_empty() {
            replace_hyphens_with_spaces(value.verdict.name())
        } else {
            format!("at {}", join_hub_names(&value.hubs))
        };
        table.add_row([&result, &value.kind, &value.value]);
    }

    let mut out = table.render_section("Values");
    if unlisted > 0 {
        out +=
            &format!("    No hub has reported the other {}; --json lists all.\n", pluralise_count(unlisted, "value"));
    }
    out
}

fn format_revealed_value(revealed: &RevealedValue) -> String {
    let value = escape_untrusted(&revealed.value);
    let hub = short_hub_name(&revealed.to);
    let request = revealed.request.as_deref();
    format!("{value} is revealed to {hub}.\nFor its answer: cresset alert messages {}\n", request.unwrap_or_default())
}

fn format_own_offer(offer: &OwnOffer) -> String {
    let values = pluralise_count(offer.values, "value");
    let mut out =
        format!("Offer of {}: {values}, sent to {}.\n", format_utc_time(offer.at), join_hub_names(&offer.recipients));
    if offer.held_back > 0 {
        out += &format!("Held back for their markings: {}.\n", pluralise_count(offer.held_back, "indicator"));
    }
    if offer.is_cut {
        out += "warning: the offer is full, so older values are left out\n";
    }
    out
}

fn format_decision(query: &ReceivedQuery) -> String {
    format!("Query {} of {}: {}\n", query.id, short_hub_name(&query.from), format_state(query))
}

/// Formats the output of `cresset match list`: this hub's offer, then one section for each list.
fn format_overview(overview: &MatchingOverview) -> String {
    let mut out = match &overview.offer {
        _ if !overview.takes_part => "This hub does not take part: it lacks the roster role `matching`.\n".to_owned(),
        Some(own) => format_own_offer(own),
        None if overview.offers => {
            "This hub has no offer at the moment; `cresset status` shows any failure.\n".to_owned()
        }
        None => "This hub makes no offer: its configuration has no [matching] section.\n".to_owned(),
    };

    let mut hubs = Table::new(4);
    for peer in &overview.hubs {
        hubs.add_row([short_hub_name(&peer.hub), &format_peer_offer(peer.offer)]);
    }
    out += &hubs.render_section("Other hubs");

    out += &format_sent_queries(overview);
    out += &format_received_queries(overview);
    for reveal in &overview.revealed {
        out += &format_incoming_reveal(reveal);
    }
    out
}

fn format_sent_queries(overview: &MatchingOverview) -> String {
    let mut queries = Table::new(4);
    for query in &overview.queries {
        let count = pluralise_count(query.values, "value");
        let verdict = replace_hyphens_with_spaces(query.verdict.name());
        queries.add_row([&query.id, &format_utc_time(query.at), &count, &verdict, &query.reason]);
    }
    queries.render_section("Your queries")
}

fn format_received_queries(overview: &MatchingOverview) -> String {
    let mut received = Table::new(4);
    for query in &overview.received {
        received.add_row([
            &query.id,
            &format_utc_time(query.at),
            short_hub_name(&query.from),
            &format!("up to {}", query.size),
            &format_state(query),
        ]);
    }
    received.render_section("Queries of other hubs")
}

fn format_peer_offer(offer: Option<OfferMetadata>) -> String {
    let Some(offer) = offer else { return "no offer".to_owned() };
    let approval = if offer.needs_approval { ", each query after approval" } else { "" };
    let created = format_utc_time(offer.at);
    format!("offer of {created}, up to {} values; answers {} a day{approval}", offer.size, offer.per_day)
}

fn format_incoming_reveal(revealed: &IncomingReveal) -> String {
    let mut table = Table::new(4);
    table.add_row(["asks", &revealed.text]);
    for object in &revealed.holding.objects {
        table.add_row(["you have", &format!("{}  {}", object.uuid, object.title)]);
    }
    if revealed.holding.more {
        table.add_row(["you have", "more objects; find them with `cresset search`"]);
    }
    table.add_row(["to reply", &format!("cresset alert answer {} --text TEXT", revealed.request)]);
    table.render_section(&format!(
        "{} has revealed {}",
        short_hub_name(&revealed.from),
        escape_untrusted(&revealed.holding.value)
    ))
}

fn format_state(query: &ReceivedQuery) -> String {
    let state = if query.state == ReceivedState::Waiting { "waits for approval" } else { query.state.name() };
    let mut out = state.to_owned();
    if let Some(detail) = &query.detail {
        out += &format!(" ({detail})");
    }
    if let Some(by) = &query.by {
        out += &format!(", by {by}");
    }
    escape_untrusted(&out)
}

fn replace_hyphens_with_spaces(name: &str) -> String {
    name.replace('-', " ")
}

fn short_hub_name(hub: &HubName) -> &str {
    if hub.country.is_empty() { &hub.domain } else { &hub.country }
}

fn join_hub_names(hubs: &[HubName]) -> String {
    Vec::from_iter(hubs.iter().map(short_hub_name)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_a_spreadsheet_saves_it_and_keeps_its_line_numbers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}# case 4711\r\n\r\nbücher.example;Domäne\r\n").unwrap();
        assert_eq!(read_values(file.path()).unwrap(), ["", "", "bücher.example;Domäne"]);
    }

    #[test]
    fn a_missing_list_does_not_exit_like_no_match() {
        let directory = tempfile::tempdir().unwrap();
        let client = ControlClient::new(&directory.path().join("socket"));
        let file = Some(directory.path().join("typo.txt"));
        let ask = MatchCommand::Ask(AskArguments { values: Vec::new(), file, reason: None, to: Vec::new(), wait: 0 });
        let error = run(&client, &ask, Output::TEXT).unwrap_err();
        assert_eq!(error.exit_code(), ExitCode::Failure);
        assert!(error.to_string().contains("typo.txt"), "{error}");
    }
}
