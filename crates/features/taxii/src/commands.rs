//! `cresset connector taxii`: collections of other servers that this hub polls.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::target;
use cresset_api::{CommandResult, ExitCode, Output};
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};

use crate::client::{PollState, SourceStatus};
use crate::gateway::{POLL, PollQuery, STATUS};

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &["cresset connector taxii status", "cresset connector taxii poll partner"];

/// The subcommands of `cresset connector taxii`.
#[derive(Debug, Subcommand)]
pub enum TaxiiCommand {
    /// Show each collection's progress, rejected objects and last error.
    Status,
    /// Fetch a collection's new objects now, and publish them.
    Poll {
        /// The collection's name in the configuration.
        name: String,
        /// Read the whole collection again. Known objects are not published twice.
        #[arg(long)]
        from_start: bool,
    },
}

/// Runs `cresset connector taxii`.
pub fn run(client: &ControlClient, command: &TaxiiCommand, output: Output) -> CommandResult {
    match command {
        TaxiiCommand::Status => {
            let list = client.call(STATUS, &())?;
            output.print_success(&list, |list| {
                target::format_connector_list(&list.sources, format_source, "TAXII server", "taxii")
            })
        }
        TaxiiCommand::Poll { name, from_start } => {
            let source = client.call(POLL.at(name), &PollQuery { from_start: *from_start })?;
            output.print(&source, format_source);
            Ok(if source.state.error.is_none() { ExitCode::Ok } else { ExitCode::Failure })
        }
    }
}

fn format_source(source: &SourceStatus) -> String {
    let PollState { url, added_after, polled, error, added, known, rejected, rejections, .. } = &source.state;
    let every = if source.every_s == 0 {
        "by command".to_owned()
    } else {
        format!("every {}", format_time_span(source.every_s))
    };
    let mut rows = vec![
        ("polled", format!("{}, {every}", polled.map_or_else(|| "never".to_owned(), format_utc_time))),
        ("objects", format!("{added} added, {known} known, {rejected} rejected")),
    ];
    rows.extend(added_after.iter().map(|time| ("read up to", time.clone())));
    rows.extend(rejections.iter().map(|line| ("rejected", line.clone())));
    rows.extend(target::build_error_and_hint_rows(error.as_ref()));

    let rows: String =
        rows.iter().map(|(name, value)| format!("  {name:<10}  {}\n", escape_untrusted(value))).collect();
    format!("{}: {}\n{rows}", escape_untrusted(&source.name), escape_untrusted(url))
}
