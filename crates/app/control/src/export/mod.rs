//! `cresset audit export`: an audit bundle.

pub mod bundle;
pub mod confirmation;
pub mod fetched;
mod increment;
mod readme;
pub mod scheduled;
#[cfg(test)]
mod tests;
pub mod types;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::COLUMNS;
use cresset_api::output::table::wrap;
use cresset_api::routes::run_blocking;
use cresset_api::{CommandError, CommandResult, Operation, Output, Routes, files};
use cresset_cli::period;
use cresset_hub::catalog::Catalog;
use cresset_hub::duration;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::policy::PolicyService;
use cresset_hub::text::{escape_untrusted, format_time_span};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::Store;

use self::bundle::{BundleExporter, RunningHub};
use self::types::{ExportRequest, ExportResponse};
use confirmation::LogConfirmation;
use types::TitleSelection;

/// Request: `{"directory": "/absolute/path", "generation": 1}`; optional: `"archive": true` (the path is a new tar
/// file), `"since"`, `"until"` (Unix time), `"hubs": ["EE"]`, `"wait_s"` (at most 300: first wait for connected hubs to
/// confirm the log), `"titles": "without-red"` or `"with-red"`.
/// Response: an audit bundle is written there (2.13), with the private records of that generation of the own log;
/// without `generation`, of the current one; the answer's `signed` and `warnings` say what it lacks. `titles` counts
/// those. `confirmation` has the other Member States (`of`), their `majority` (null below two), `confirmed_size`,
/// `confirmed_until` (10.6), the `first_unconfirmed` leaf that needs a confirmation, and the states that are `missing`
/// for it.
const EXPORT: Operation<ExportRequest, ExportResponse> =
    Operation::post("/v1/export").recorded_as(ActionKind::Export).naming("directory");

/// Default wait for confirmations. Hubs confirm a leaf a little over a minute after they receive it.
const WAIT_S: u64 = 120;

/// Exports audit bundles.
#[derive(Clone)]
pub struct AuditExportService {
    pub(super) store: Arc<Store>,
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) catalog: Arc<Catalog>,
}

pub(crate) fn routes(exports: AuditExportService) -> Router {
    Routes::new(exports)
        .awaiting(EXPORT, async |exports, _, request| Ok(exports.export_bundle(request).await?))
        .finish()
}

impl AuditExportService {
    /// Writes an audit bundle.
    pub async fn export_bundle(&self, request: ExportRequest) -> Result<ExportResponse, ServiceError> {
        let control = self.clone();
        let request_copy = request.clone();
        let resolved = run_blocking(move || control.to_exporter().validate_request(&request_copy)).await?;

        // Skip the wait if the export will fail anyway because its directory is not empty.
        let is_occupied = std::fs::read_dir(&resolved.path).is_ok_and(|mut entries| entries.next().is_some());
        let is_current_log = resolved.own_log == self.lifecycle.log.id;
        if is_current_log
            && !is_occupied
            && let Some(seconds) = request.wait_s
        {
            confirmation::wait_until_confirmed(&self.lifecycle, resolved.period.until, Duration::from_secs(seconds))
                .await?;
        }

        let control = self.clone();
        run_blocking(move || control.to_exporter().write_bundle(request, resolved)).await
    }

    fn to_exporter(&self) -> BundleExporter<'_> {
        let log = &self.lifecycle.log;
        BundleExporter {
            store: &self.store,
            membership: &log.membership,
            data_dir: &log.data_dir,
            me: log.me,
            log: log.id,
            origin: &log.origin,
            clock: &log.clock,
            running: Some(RunningHub { lifecycle: &self.lifecycle, policy: &self.policy, catalog: &self.catalog }),
        }
    }
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset audit export /var/spool/cresset/bundle.tar",
    "cresset audit export /var/spool/cresset/march.tar --since 2026-03 --until 2026-03 --hub EE",
    "cresset audit export /var/spool/cresset/bundle.tar --titles --wait 5m",
];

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
    output.print_success(&client.call(EXPORT, &request).map_err(ClientError::with_write_hint)?, render_export)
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
