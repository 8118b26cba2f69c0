//! `cresset audit export`: an audit bundle.

use std::path::PathBuf;

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::COLUMNS;
use cresset_api::output::table::wrap;
use cresset_api::{CommandError, CommandResult, Output, files};
use cresset_cli::period;
use cresset_hub::duration;
use cresset_hub::text::{escape_untrusted, format_time_span};
use cresset_protocol::ids::UnixSeconds;

use super::confirmation::LogConfirmation;
use super::types::{ExportRequest, ExportResponse, TitleSelection};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset audit export /var/spool/cresset/bundle.tar",
    "cresset audit export /var/spool/cresset/march.tar --since 2026-03 --until 2026-03 --hub EE",
    "cresset audit export /var/spool/cresset/bundle.tar --titles --wait 5m",
];

/// Default wait for confirmations. Hubs confirm a leaf a little over a minute after they receive it.
const WAIT_S: u64 = 120;

#[derive(Debug, Args)]
pub struct ExportArguments {
    /// Where to write the bundle: a signed archive if PATH ends in `.tar`, otherwise a directory. PATH must be new, and the running hub must be allowed to write there.
    #[arg(value_name = "PATH")]
    pub(crate) directory: PathBuf,
    /// Export the private records of this earlier generation of the hub's log instead of the current one.
    #[arg(long, value_name = "NUMBER")]
    generation: Option<u32>,
    /// Leave out private records before this time: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start)]
    pub(crate) since: Option<UnixSeconds>,
    /// Leave out private records after this time. A year, month or day counts in full.
    #[arg(long, value_name = "TIME", value_parser = period::parse_end)]
    pub(crate) until: Option<UnixSeconds>,
    /// Export only the private records that concern this hub: releases to it and receipts of its objects. Repeatable.
    #[arg(long, value_name = "HUB", visible_alias = "concerning")]
    pub(crate) hub: Vec<String>,
    /// First wait up to this long, at most 5m, for connected hubs to confirm the newest leaves [default: 2m; 0 with --json].
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    wait: Option<u64>,
    /// Add the titles of the released objects, except TLP:RED ones. The auditor cannot verify them.
    #[arg(long)]
    titles: bool,
    /// Also add titles that are TLP:RED.
    #[arg(long, requires = "titles")]
    red_titles: bool,
}

/// Asks the hub to write an audit bundle, and prints what was exported.
pub fn export_audit_bundle(client: &ControlClient, arguments: &ExportArguments, output: Output) -> CommandResult {
    // With `--json` the default is not to wait: a script can check `confirmation` instead.
    let wait_s = match arguments.wait {
        Some(0) => None,
        Some(seconds) => Some(seconds),
        None if output.json => None,
        None => Some(WAIT_S),
    };
    let request = build_request(arguments, wait_s)?;

    if !output.json
        && let Some(wait) = wait_s.map(format_time_span)
    {
        eprintln!("If the newest leaves are not confirmed yet, this waits up to {wait}. `--wait 0` skips the wait.");
    }
    output.print_success(&client.call(super::EXPORT, &request).map_err(ClientError::with_write_hint)?, render_export)
}

/// Translates the command's arguments into a request. A path that ends in `.tar` asks for an archive.
pub fn build_request(arguments: &ExportArguments, wait_s: Option<u64>) -> Result<ExportRequest, CommandError> {
    let directory = &arguments.directory;
    let titles = if arguments.red_titles { TitleSelection::WithRed } else { TitleSelection::WithoutRed };
    Ok(ExportRequest {
        directory: files::to_absolute_path(directory)?.to_string_lossy().into_owned(),
        generation: arguments.generation,
        archive: directory.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("tar")),
        since: arguments.since.map(|time| time.0),
        until: arguments.until.map(|time| time.0),
        hubs: arguments.hub.clone(),
        wait_s,
        titles: arguments.titles.then_some(titles),
    })
}

/// Renders the result of an export.
pub fn render_export(answer: &ExportResponse) -> String {
    let directory = escape_untrusted(&answer.directory);
    let signed = match (answer.signed, answer.warnings.is_empty()) {
        (true, _) => ", signed by this hub",
        (false, true) => "; a name that ends in .tar gives one signed archive",
        (false, false) => "",
    };
    let warnings = cresset_api::output::format_warning_lines(&answer.warnings);
    let mut notes: Vec<String> = answer.confirmation.iter().flat_map(LogConfirmation::explain_status).collect();
    notes.extend(answer.titles.map(|count| {
        format!("Titles in the bundle: {count}. Protect the bundle as their TLP labels require; later erasures do not apply to it.")
    }));
    let notes: String = notes.iter().flat_map(|note| wrap(note, COLUMNS)).map(|line| line + "\n").collect();
    format!("Wrote {} leaves in {} files to {directory}{signed}\n{notes}{warnings}", answer.leaves, answer.files)
}
