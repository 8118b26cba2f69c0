//! `cresset account import` and `export`.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, Output, Table, files};
use cresset_constituents::commands::fetch_previews_and_print_registration;
use cresset_gateway::accounts::{IMPORT_BYTES_MAX, ImportOptions, ImportReport};
use cresset_hub::text::escape_untrusted;

use crate::accounts::{EXPORT, ExportQuery, IMPORT};

/// Maximum number of changed accounts in the text output; `--json` lists all.
const LISTED_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct ImportArguments {
    /// CSV or a spreadsheet with a header. `cresset account export` shows the columns; only `organisation` is needed.
    file: PathBuf,
    /// Check the file and show what would change.
    #[arg(long)]
    dry_run: bool,
    /// File to write the new API keys to. It must not exist yet, and is readable only by its owner.
    #[arg(long, value_name = "FILE", default_value = "account-keys.csv")]
    keys_out: PathBuf,
    /// Days until the new keys expire.
    #[arg(long, default_value_t = 365)]
    days: u64,
    /// Make the new keys read-only.
    #[arg(long)]
    read_only: bool,
    /// Also give a new key to each enabled account that exists. Older keys stay valid for two weeks.
    #[arg(long)]
    new_keys: bool,
    /// Leave out the column with this heading. Repeat it for several.
    #[arg(long, value_name = "HEADING")]
    ignore_column: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ExportArguments {
    /// Only accounts that `cresset account list --search TEXT` finds.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Write to this file instead of standard output.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Imports accounts from a table, and writes their new API keys to a private file.
pub(super) fn import_accounts(client: &ControlClient, arguments: &ImportArguments, output: Output) -> CommandResult {
    let table = files::read_file_or_stdin(&arguments.file, IMPORT_BYTES_MAX)?;
    let keys_path = arguments.keys_out.as_path();

    // Always begin with a dry run, which tells whether the import will generate keys.
    let mut report = send_import(client, arguments, &table, /* dry_run */ true)?;
    if !arguments.dry_run {
        // The hub returns each key only once, so create the output file before it generates any.
        let key_file = if report.keys > 0 { Some(create_key_file(keys_path)?) } else { None };
        let outcome = send_import(client, arguments, &table, /* dry_run */ false);
        report = save_keys_or_remove_file(outcome, key_file, keys_path)?;
    }

    fetch_previews_and_print_registration(
        client,
        output,
        &report,
        render_import_report(&report, keys_path),
        &report.products,
    )
}

/// Uploads the table with the command's options.
fn send_import(
    client: &ControlClient,
    arguments: &ImportArguments,
    table: &[u8],
    dry_run: bool,
) -> Result<ImportReport, ClientError> {
    let ignored: Vec<String> = arguments.ignore_column.iter().map(|heading| heading.replace(',', " ")).collect();
    let ImportArguments { days, read_only, new_keys, .. } = *arguments;
    let options = ImportOptions { dry_run, days, read_only, new_keys, ignore_columns: ignored.join(",") };
    client.upload(IMPORT, &options, table.to_vec())
}

/// Saves the keys that an import has generated. If there are none, removes the file that was created for them.
fn save_keys_or_remove_file(
    outcome: Result<ImportReport, ClientError>,
    key_file: Option<File>,
    keys_path: &Path,
) -> Result<ImportReport, CommandError> {
    let has_keys = outcome.as_ref().is_ok_and(|report| report.keys > 0);
    if key_file.is_some() && !has_keys {
        // If the removal fails, the next import reports the leftover file.
        let _ = std::fs::remove_file(keys_path);
    }

    let mut report = outcome?;
    if has_keys {
        let key_file = match key_file {
            Some(file) => file,
            None => create_key_file(keys_path)?,
        };
        move_keys_to_file(key_file, keys_path, &mut report)?;
    }
    Ok(report)
}

pub(super) fn export_accounts(client: &ControlClient, arguments: &ExportArguments, output: Output) -> CommandResult {
    let table = client.call(EXPORT, &ExportQuery { search: arguments.search.clone() })?;
    let Some(path) = &arguments.out else { return output.print_success(&table, |table| table.csv.clone()) };
    files::write_private(path, table.csv.as_bytes())?;
    let accounts = table.csv.lines().count().saturating_sub(1);
    let written = serde_json::json!({ "accounts": accounts, "file": path.display().to_string() });
    output.print_success(&written, |_| format!("Wrote {} to {}.", pluralise_count(accounts, "account"), path.display()))
}

fn create_key_file(path: &Path) -> Result<File, CommandError> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => CommandError::input_error(
            path,
            "it exists, and may hold the keys of an earlier import",
            "pass those keys on and delete the file, or name another with --keys-out",
        ),
        _ => CommandError::file_error(path, error),
    })
}

/// Moves the keys from the report to the file, so that they are not printed.
fn move_keys_to_file(mut file: File, path: &Path, report: &mut ImportReport) -> Result<(), CommandError> {
    let text = report.take_new_keys_as_csv();
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(|error| {
        let cause = format!("the accounts are imported, but their keys cannot be written: {error}");
        CommandError::input_error(path, cause, "import the file again with --new-keys and another --keys-out")
    })
}

/// Renders the totals of an import, the first changed accounts, and where their keys were written.
fn render_import_report(report: &ImportReport, keys_path: &Path) -> String {
    let ImportReport { created, updated, unchanged, .. } = report;
    let heading = if report.dry_run { "Dry run, nothing is changed" } else { "Imported" };

    let mut lines = vec![format!("{heading}: {created} new, {updated} updated, {unchanged} unchanged.")];

    let mut table = Table::new(2);
    for account in report.accounts.iter().take(LISTED_MAX) {
        let line = format!("line {}", account.line);
        let change = if account.created { "new" } else { "updated" };
        table.add_row([line.as_str(), change, account.name.as_str(), account.organisation.as_str()]);
    }

    lines.extend(table.render().lines().map(str::to_owned));
    let unlisted = report.accounts.len().saturating_sub(LISTED_MAX);
    if unlisted > 0 {
        lines.push(format!("  and {unlisted} more"));
    }

    if report.keys > 0 && !report.dry_run {
        let count = pluralise_count(report.keys, "API key");
        let file = escape_untrusted(&keys_path.display().to_string());
        lines.push(format!(
            "Wrote {count} to {file}. Pass them on and delete the file: the hub stores only their hashes."
        ));
    }
    if report.without_assets > 0 {
        let count = pluralise_count(report.without_assets, "account");
        lines.push(format!("warning: {count} with a need to know and without assets will see no victims"));
    }

    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use cresset_gateway::accounts::ImportedAccount;

    use super::*;

    #[test]
    fn keys_go_to_a_new_private_file_and_leave_the_report() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys.csv");
        let account = ImportedAccount {
            line: 2,
            created: true,
            id: Some("d28856775b34f9e4".into()),
            name: "=soc".into(),
            organisation: "Grid, Ltd".into(),
            email: None,
            key: Some("KEY".into()),
        };
        let mut report = ImportReport { keys: 1, accounts: vec![account], ..ImportReport::default() };
        move_keys_to_file(create_key_file(&path).unwrap(), &path, &mut report).unwrap();
        let expected = "id,name,organisation,email,key\nd28856775b34f9e4,\"'=soc\",\"Grid, Ltd\",,KEY\n";
        assert_eq!(std::fs::read_to_string(&path).unwrap(), expected);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(report.accounts[0].key, None);
        assert!(create_key_file(&path).unwrap_err().to_string().contains("it exists"));
    }
}
