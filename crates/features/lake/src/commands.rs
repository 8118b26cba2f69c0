//! `cresset connector lake`: Parquet tables of what an account may see.

use std::path::PathBuf;

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::target;
use cresset_api::{CommandResult, Output, Table, files};
use cresset_hub::text::escape_untrusted;

use crate::config::LakeContent;
use crate::export::LakeSummary;
use crate::job::LakeStatus;
use crate::service::{EXPORT, ExportRequest, STATUS};

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] =
    &["cresset connector lake export /var/spool/cresset/lake --account analytics", "cresset connector lake status"];

/// The subcommands of `cresset connector lake`.
#[derive(Debug, Subcommand)]
pub enum LakeCommand {
    /// Write the tables to a directory, or bring an earlier export up to date.
    Export {
        /// Directory to which the hub writes the tables.
        directory: PathBuf,
        /// Export the data that this account (name or id) may see.
        #[arg(long, value_name = "NAME")]
        account: String,
        /// Export only data that policy permits for model training.
        #[arg(long)]
        training: bool,
    },
    /// Show the rows, backlog and last error of each lake in the configuration.
    Status,
}

/// Runs `cresset connector lake`.
pub fn run(client: &ControlClient, command: &LakeCommand, output: Output) -> CommandResult {
    match command {
        LakeCommand::Export { directory, account, training } => {
            let directory = files::to_absolute_path(directory)?;
            let request = ExportRequest { directory, account: account.clone(), training: *training };
            output.print_success(&client.call(EXPORT, &request)?, |summary| format_export_summary(&request, summary))
        }
        LakeCommand::Status => {
            let list = client.call(STATUS, &())?;
            output
                .print_success(&list, |list| target::format_connector_list(&list.lakes, format_status, "lake", "lake"))
        }
    }
}

fn format_export_summary(request: &ExportRequest, summary: &LakeSummary) -> String {
    let mut table = Table::with_heading(2, &["table", "rows"]);
    summary.rows.iter().for_each(|(name, rows)| table.add_row([name, &rows.to_string()]));
    format!(
        "{} is up to date; {} files were written.\n{}Later withdrawals reach these files only when you export again.\n",
        request.directory.display(),
        summary.files_written,
        table.render()
    )
}

/// Formats one lake for `cresset connector lake status`. A lake is a directory or S3 bucket to which the hub keeps exporting
/// data for analysis. Returns a heading with its name and location, and a table of its content, health and row
/// counts.
fn format_status(lake: &LakeStatus) -> String {
    let mut table = Table::new(2);
    table.add_row(["holds", &describe_content(lake)]);
    table.add_row(["state", &target::format_connector_health(&lake.target)]);
    for (name, text) in target::build_error_and_hint_rows(lake.target.error.as_ref()) {
        table.add_row([name, &text]);
    }

    // Hide the row counts after a failure, because the files may then contain fewer rows.
    if lake.target.error.is_none()
        && let Some(summary) = &lake.summary
    {
        for (name, rows) in &summary.rows {
            table.add_row([name, &rows.to_string()]);
        }
    }

    format!("{}: {}\n{}", escape_untrusted(&lake.target.name), escape_untrusted(&lake.location), table.render())
}

/// Says what a lake holds. The account's name is escaped, so that it cannot send control characters to the terminal.
fn describe_content(lake: &LakeStatus) -> String {
    let account = escape_untrusted(lake.account.as_deref().unwrap_or_default());
    match lake.content {
        LakeContent::Tables => format!("tables of the account {account}"),
        LakeContent::Training => format!("training tables of the account {account}"),
        LakeContent::Log => "this hub's log".to_owned(),
    }
}
