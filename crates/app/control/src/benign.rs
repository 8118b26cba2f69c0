//! `cresset blocklist benign`: values that are kept out of block lists and detection streams.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::caller::Caller;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::output::{format_warning_lines, join_abridged};
use cresset_api::{Call, CommandError, CommandResult, ExitCode, Operation, Output, Routes, Table, files};
use cresset_hub::benign::{BenignEntry, BenignEntryKind, BenignEntryOptions, BenignValueService};
use cresset_hub::duration;
use cresset_hub::error::ServiceError;
use cresset_hub::review::quality::find_warning_list_files;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::warninglist::LIST_BYTES_MAX;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};

/// Maximum request size; enough for ten thousand values of typical length.
pub(crate) const ORDER_BYTES_MAX: usize = 4 << 20;
/// Maximum number of values that the record of an operator action names.
pub(crate) const RECORDED_VALUES_MAX: usize = 20;

/// Response: the operators' `entries` that are in force, and the names of the `configured_lists`.
const LIST: Operation<(), BenignResponse> = Operation::get("/v1/benign");

/// Request: `{"order": "add", "values": ["..."], "reason": "...", "expires_in_s": null}`; the other orders are `allow`
/// and `remove`.
/// Response: the `entries` that were added or removed; all or none.
const CHANGE: Operation<BenignRequest, BenignResponse> = Operation::post("/v1/benign").up_to(ORDER_BYTES_MAX);

/// Request: a MISP warning list; `reason`, `expires_in_s`.
/// Response: imports it in place of a list with its name; its entry, and `warnings`.
const IMPORT: Operation<ImportQuery, BenignResponse> = Operation::post_query("/v1/benign/lists");

/// The query of `POST /v1/benign/lists`, whose body is a MISP warning list.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportQuery {
    pub reason: String,
    pub expires_in_s: Option<u64>,
}

/// Manages the allowlist of benign values.
#[derive(Clone)]
pub struct BenignValues {
    pub(super) benign: Arc<BenignValueService>,

    pub(super) action_log: OperatorActionLog,
}

pub(crate) fn routes(benign: BenignValues) -> Router {
    Routes::new(benign)
        .blocking(LIST, list_entries)
        .blocking(CHANGE, |benign, call, request| benign.apply_and_record_change(call.caller, request))
        .awaiting(IMPORT, async |benign, mut call, query| {
            let json = call.read_upload(LIST_BYTES_MAX).await?;
            Ok(block_in_place(|| benign.import_list(call.caller, json, query))?)
        })
        .finish()
}

fn list_entries(control: &BenignValues, _: &Call, (): ()) -> Result<BenignResponse, ServiceError> {
    let configured_lists = control.benign.configured_lists().iter().map(|list| list.name.clone()).collect();
    Ok(BenignResponse { entries: control.benign.entries_in_force(), configured_lists, warnings: Vec::new() })
}

impl BenignValues {
    /// Applies a change and records the operator who made it. Blocks the thread.
    pub fn apply_and_record_change(
        &self,
        caller: Caller,
        request: BenignRequest,
    ) -> Result<BenignResponse, ServiceError> {
        if request.values.is_empty() {
            return Err(ServiceError::usage_error("the request contains no values"));
        }
        let (uid, options) = resolve_uid_and_entry_options(caller, request.reason, request.expires_in_s)?;
        let (verb, entries) = match request.order {
            BenignChange::Add => {
                ("mark as benign", self.benign.mark_benign_or_allowed(&request.values, false, &options)?)
            }
            BenignChange::Allow => {
                ("allow in block lists", self.benign.mark_benign_or_allowed(&request.values, true, &options)?)
            }
            BenignChange::Remove => ("remove from the guard", self.benign.remove(&request.values)?),
        };
        self.record_action(verb, &entries, uid, options);
        Ok(BenignResponse { entries, ..BenignResponse::default() })
    }

    /// Imports a warning list and records the operator who did so. Blocks the thread.
    pub fn import_list(
        &self,
        caller: Caller,
        json: Vec<u8>,
        query: ImportQuery,
    ) -> Result<BenignResponse, ServiceError> {
        let (uid, options) = resolve_uid_and_entry_options(caller, query.reason, query.expires_in_s)?;
        let (entry, list) = self.benign.import_warning_list(json, &options)?;
        let mut answer = BenignResponse { entries: vec![entry], ..BenignResponse::default() };
        if list.unusable > 0 {
            answer.warnings.push(format!("`{}`: {} of {} entries cannot be used", list.name, list.unusable, list.len));
        }
        if self
            .benign
            .configured_lists()
            .iter()
            .any(|configured| configured.name == list.name && configured.version > list.version)
        {
            answer.warnings.push(format!("`{}`: the newer version in [publish] warninglists applies", list.name));
        }
        self.record_action("import a warning list", &answer.entries, uid, options);
        Ok(answer)
    }

    fn record_action(&self, verb: &str, entries: &[BenignEntry], uid: u32, options: BenignEntryOptions) {
        let values = join_abridged(entries.iter().map(|entry| &entry.value), RECORDED_VALUES_MAX);
        self.action_log.record_action(uid, format!("{verb}: {values}"), options.reason);
    }
}

pub(crate) fn resolve_uid_and_entry_options(
    caller: Caller,
    reason: String,
    lifetime_s: Option<u64>,
) -> Result<(u32, BenignEntryOptions), ServiceError> {
    let uid = caller.require_uid()?;
    Ok((uid, BenignEntryOptions { by: format!("user {uid}"), reason: validate_operator_reason(reason)?, lifetime_s }))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BenignRequest {
    pub order: BenignChange,
    /// The values, in any notation, or the names of lists to remove.
    pub values: Vec<String>,
    /// The reason, which is recorded.
    pub reason: String,
    /// Seconds until the entries expire.
    pub expires_in_s: Option<u64>,
}

/// The change to make to the allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenignChange {
    /// Keeps the values out of block lists.
    Add,
    /// Allows the values in block lists even though they are known to be benign.
    Allow,
    /// Removes the entries for the values.
    Remove,
}

/// The active entries, or the entries that a request changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BenignResponse {
    pub entries: Vec<BenignEntry>,
    /// Names of the lists in `[publish] warninglists`; only in the response to `GET`.
    #[serde(default)]
    pub configured_lists: Vec<String>,
    /// What the operator should know about the change.
    #[serde(default)]
    pub warnings: Vec<String>,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset blocklist benign add 192.0.2.0/24 --reason \"national resolver\"",
    "cresset blocklist benign allow 203.0.113.7 --expires 7d --reason \"compromised\"",
    "cresset blocklist benign import misp-warninglists/lists/cisco_top20k --reason \"top domains\"",
    "cresset blocklist benign remove 192.0.2.0/24",
    "cresset blocklist benign list",
];

#[derive(Debug, Subcommand)]
pub enum BenignCommand {
    /// Keep values out of block lists. A domain covers its subdomains, and a network its addresses.
    Add {
        /// Addresses, networks, domains, URLs, e-mail addresses or hashes.
        #[arg(value_name = "VALUE", required = true)]
        values: Vec<String>,
        #[command(flatten)]
        terms: BenignEntryArguments,
    },
    /// Allow values in block lists even though they are known to be benign.
    Allow {
        /// The values. Resolvers block an allowed domain with all its subdomains. The UUID of a feed allows its networks that are
        /// wide or contain a public resolver.
        #[arg(value_name = "VALUE", required = true)]
        values: Vec<String>,
        #[command(flatten)]
        terms: BenignEntryArguments,
    },
    /// Add MISP warning lists, or replace those with the same names.
    Import {
        /// A `list.json`, a directory of lists, or a copy of misp-warninglists.
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<PathBuf>,
        #[command(flatten)]
        terms: BenignEntryArguments,
    },
    /// Remove entries or imported lists.
    Remove {
        /// Values, or names of lists.
        #[arg(value_name = "VALUE", required = true)]
        values: Vec<String>,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT", default_value = "no longer needed")]
        reason: String,
    },
    /// List the active entries and warning lists.
    List,
}

#[derive(Debug, Args)]
pub struct BenignEntryArguments {
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Expire after this time, such as `12h` or `90d` [default: never].
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    expires: Option<u64>,
}

pub fn run_benign_command(client: &ControlClient, command: &BenignCommand, output: Output) -> CommandResult {
    let (order, values, reason, expires_in_s) = match command {
        BenignCommand::Add { values, terms } => (BenignChange::Add, values, &terms.reason, terms.expires),
        BenignCommand::Allow { values, terms } => (BenignChange::Allow, values, &terms.reason, terms.expires),
        BenignCommand::Remove { values, reason } => (BenignChange::Remove, values, reason, None),
        BenignCommand::Import { paths, terms } => return import_lists(client, paths, terms, output),
        BenignCommand::List => return output.print_success(&client.call(LIST, &())?, render_active_entries),
    };
    let request = BenignRequest { order, values: values.clone(), reason: reason.clone(), expires_in_s };
    let answer = client.call(CHANGE, &request)?;
    let heading = match order {
        BenignChange::Add => "Kept out of block lists and detection streams:",
        BenignChange::Allow => "Allowed in block lists and detection streams:",
        BenignChange::Remove => "Removed:",
    };
    output.print_success(&answer, |answer| format!("{heading}\n{}", render_entry_table(&answer.entries)))
}

/// Imports lists of known harmless values, such as public DNS resolvers, which must stay out of block lists. Each
/// list is sent by itself, so that an invalid one does not stop the others. Prints one combined report, and returns
/// a failure exit code if any list was skipped.
fn import_lists(
    client: &ControlClient,
    paths: &[PathBuf],
    options: &BenignEntryArguments,
    output: Output,
) -> CommandResult {
    let lists = find_list_files(paths)?;
    let query = ImportQuery { reason: options.reason.clone(), expires_in_s: options.expires };

    let mut answer = BenignResponse::default();
    let mut exit_code = ExitCode::Ok;
    for path in &lists {
        let list = files::read_file_or_stdin(path, LIST_BYTES_MAX);
        match list.and_then(|list| Ok(client.upload(IMPORT, &query, list)?)) {
            Ok(imported) => {
                answer.entries.extend(imported.entries);
                answer.warnings.extend(imported.warnings);
            }

            // One bad list among several: warn and carry on.
            Err(error) if lists.len() > 1 && is_caused_by_list_file(&error) => {
                answer.warnings.push(format!("`{}` was skipped: {error}", path.display()));
                exit_code = ExitCode::Failure;
            }

            // This is the only list, or the error is not about the list at all.
            Err(error) => return Err(error),
        }
    }

    output.print(&answer, |answer| {
        format!("Imported:\n{}{}", render_entry_table(&answer.entries), format_warning_lines(&answer.warnings))
    });
    Ok(exit_code)
}

/// Replaces each directory with the warning lists in it. A directory without any is an error.
fn find_list_files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, CommandError> {
    let mut lists = Vec::new();
    for path in paths {
        if !path.is_dir() {
            lists.push(path.clone());
            continue;
        }

        let files = find_warning_list_files(path).map_err(|source| CommandError::file_error(path, source))?;
        if files.is_empty() {
            let source = std::io::Error::new(std::io::ErrorKind::NotFound, "no NAME.json or NAME/list.json found");
            return Err(CommandError::file_error(path, source));
        }
        lists.extend(files);
    }
    Ok(lists)
}

fn is_caused_by_list_file(error: &CommandError) -> bool {
    match error {
        CommandError::Client(ClientError::Refused(answer)) => answer.code == ErrorCode::Refused,
        other => matches!(other, CommandError::TooLong { .. } | CommandError::File { .. }),
    }
}

fn render_active_entries(answer: &BenignResponse) -> String {
    let mut text = match answer.entries.is_empty() {
        true => "No benign values were added. The built-in ones and the consortium's own names apply.\n".to_owned(),
        false => render_entry_table(&answer.entries),
    };
    for name in &answer.configured_lists {
        text.push_str(&format!("From [publish] warninglists: {}\n", escape_untrusted(name)));
    }
    text
}

fn render_entry_table(entries: &[BenignEntry]) -> String {
    let mut table = Table::with_heading(0, &["value", "kind", "expires", "by", "reason"]);
    for entry in entries {
        let kind = match entry.kind {
            BenignEntryKind::Benign => "benign",
            BenignEntryKind::Allowed => "allowed",
            BenignEntryKind::WarningList => "warning list",
            BenignEntryKind::Refused => "refused sites",
        };
        let expires = entry.expires.map_or_else(|| "never".to_owned(), format_utc_time);
        table.add_row([&entry.value, kind, &expires, &entry.by, &entry.reason]);
    }
    table.render()
}
