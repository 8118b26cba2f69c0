//! `cresset roster proposals`.

use cresset_api::client::ControlClient;
use cresset_api::output::format_warning_lines;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use crate::feature::OVERVIEW;
use crate::overview::{ProposalOverview, WaitingItem};

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &["cresset roster proposals"];

/// Runs `cresset roster proposals`.
pub fn run(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(OVERVIEW, &())?, format_overview)
}

/// Formats the output of `cresset roster proposals`: the roster, what waits for which officer, and when each hub's
/// certificate expires.
fn format_overview(overview: &ProposalOverview) -> String {
    let expires = format_utc_time(overview.roster_expires);
    let mut sections = vec![format!("Roster version {}, valid until {expires}.\n", overview.roster_version)];

    sections.extend(overview.waiting.iter().map(format_waiting_item));
    if overview.waiting.is_empty() {
        sections.push("No request or proposal is open.\n".to_owned());
    }

    let mut table = Table::with_heading(0, &["hub", "certificate valid until"]);
    for certificate in &overview.certificates {
        table.add_row([&certificate.hub, &certificate.expires.map_or_else(|| "unknown".to_owned(), format_utc_time)]);
    }
    sections.push(table.render());

    sections.join("\n") + format_warning_lines(&overview.warnings).as_str()
}

/// Formats one open request or proposal, with the officers that it waits for.
fn format_waiting_item(item: &WaitingItem) -> String {
    let mut table = Table::new(2);
    table.add_row(["state", &item.state]);
    if !item.who.is_empty() {
        table.add_row(["waits for", &format!("{}: `cresset-pki continue`", item.who.join(", "))]);
    }
    table.add_row(["digest", &item.digest]);
    if let Some(expires) = item.expires {
        table.add_row(["expires", &format_utc_time(expires)]);
    }
    format!("{}\n{}", escape_untrusted(&item.what), table.render())
}
