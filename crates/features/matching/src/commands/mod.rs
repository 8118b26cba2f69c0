//! `cresset match`.

mod text;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};
use cresset_hub::duration;
use cresset_interop::intake::{IntakeError, decode};
use cresset_interop::read_rows;

use crate::control::{self, ListQuery, WaitParams};
use crate::values::check_values;
use crate::views::{MatchQueryForm, QueryView, RevealForm, Verdict};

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
        MatchCommand::Ask(arguments) => submit_query_and_print_results(client, arguments, output),

        // The hub waits up to `wait` seconds for outstanding answers.
        MatchCommand::Show { id, wait } => {
            let query = client.call(control::SHOW.at(id), &WaitParams { wait_s: *wait })?;
            Ok(print_results(&query, output))
        }

        // After a match, disclose the value to that hub and ask what it knows.
        MatchCommand::Reveal { id, value, to, text: question } => {
            let form = RevealForm { value: value.clone(), to: to.clone(), text: question.clone().unwrap_or_default() };
            output.print_success(&client.call(control::REVEAL.at(id), &form)?, text::format_revealed_value)
        }
        MatchCommand::List { limit } => {
            output.print_success(&client.call(control::OVERVIEW, &ListQuery { limit: *limit })?, text::format_overview)
        }

        // These two decide on a query that another hub has sent to us.
        MatchCommand::Approve { id } => {
            output.print_success(&client.call(control::APPROVE.at(id), &())?, text::format_decision)
        }
        MatchCommand::Reject { id } => {
            output.print_success(&client.call(control::REFUSE.at(id), &())?, text::format_decision)
        }

        // Rebuild the offer, the keyed hashes of our own values that others match against.
        MatchCommand::Refresh => {
            output.print_success(&client.call(control::REFRESH_OFFER, &())?, text::format_own_offer)
        }
    }
}

fn submit_query_and_print_results(client: &ControlClient, arguments: &AskArguments, output: Output) -> CommandResult {
    let AskArguments { values, file, reason, to, wait } = arguments;
    let mut form =
        MatchQueryForm { values: values.clone(), reason: reason.clone().unwrap_or_default(), to: to.clone() };
    if let Some(file) = file {
        form.values.extend(read_values(file)?);
    }

    let query = client.call(control::ASK.with_parameter("wait_s", wait), &form)?;
    Ok(print_results(&query, output))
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
    output.print(query, text::format_query);
    match query.verdict {
        Verdict::Match => ExitCode::Ok,
        Verdict::NoMatch => ExitCode::NotFound,
        Verdict::Unknown => ExitCode::Pending,
    }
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
