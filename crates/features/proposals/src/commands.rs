//! `cresset proposals`.

use cresset_api::client::ControlClient;
use cresset_api::output::warnings;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::{clean, time};

use crate::overview::ProposalOverview;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &["cresset proposals"];

/// Runs `cresset proposals`.
pub fn run(client: &ControlClient, output: Output) -> CommandResult {
    output.finish(&client.get::<ProposalOverview>("/v1/proposals")?, text)
}

/// Formats the output of `cresset proposals`: the roster, what waits for which officer, and when each hub's
/// certificate expires.
fn text(overview: &ProposalOverview) -> String {
    let expires = time(overview.roster_expires);
    let mut sections = vec![format!("Roster version {}, valid until {expires}.\n", overview.roster_version)];

    for item in &overview.waiting {
        let mut table = Table::new(2);
        table.row(["state", &item.state]);
        if !item.who.is_empty() {
            table.row(["waits for", &format!("{}: `cresset-pki continue`", item.who.join(", "))]);
        }
        table.row(["digest", &item.digest]);
        if let Some(expires) = item.expires {
            table.row(["expires", &time(expires)]);
        }
        sections.push(format!("{}\n{}", clean(&item.what), table.render()));
    }
    if overview.waiting.is_empty() {
        sections.push("No request or proposal is open.\n".to_owned());
    }

    let mut table = Table::headed(0, &["hub", "certificate valid until"]);
    for certificate in &overview.certificates {
        table.row([&certificate.hub, &certificate.expires.map_or_else(|| "unknown".to_owned(), time)]);
    }
    sections.push(table.render());

    sections.join("\n") + warnings(&overview.warnings).as_str()
}
