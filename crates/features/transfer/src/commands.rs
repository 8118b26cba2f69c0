//! `cresset transfer`: files to and from other consortia.

use std::path::PathBuf;

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::target;
use cresset_api::{CommandResult, Output, Table, files};
use cresset_gateway::TargetStatus;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;

use crate::control::{self, ResendRequest, ResumeRequest};
use crate::export::ExportStatus;
use crate::import::{ImportStatus, MissingFiles, PartnerLogFork};
use crate::service::{PartnerStatus, TransferStatus};

/// Maximum entries per list in the text output. `--json` shows more.
const SHOWN_MAX: usize = 10;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset transfer key --out inside.key",
    "cresset transfer key --replace --out inside.key",
    "cresset transfer status",
    "cresset transfer resend inside --from 412",
    "cresset transfer resume north --reason \"their hub was restored from a backup\"",
    "cresset transfer import-roster north se.suspension",
];

/// The subcommands of `cresset transfer`.
#[derive(Debug, Subcommand)]
pub enum TransferCommand {
    /// Write the public key to which a sender encrypts files for this hub, and print its fingerprint.
    Key {
        /// The key file to give to the sender. Repeating the command writes the same key.
        #[arg(long, short, value_name = "FILE")]
        out: PathBuf,
        /// Make a new key first. Files that are encrypted to the present one no longer open, and must be resent.
        #[arg(long)]
        replace: bool,
    },
    /// Show the partners, and for each transfer its last file and what is missing, set aside or skipped.
    Status,
    /// Resend the current state of all objects in the files from a given number onwards.
    Resend {
        /// The name of the outgoing transfer, or the hub id of its receiver.
        name: String,
        /// The first file that the receiver lacks.
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        from: u64,
    },
    /// Resume an import that stopped because one of the partner's logs has forked.
    Resume {
        /// The partner's name in the roster.
        partner: String,
        /// The reason for resuming, which is stored with the evidence.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Import a partner's roster or suspension. No objects are exchanged with a hub that the partner has suspended or removed.
    ImportRoster {
        /// The partner's name in the roster.
        partner: String,
        /// The partner's roster file, or a file from its `cresset-pki suspend` or `reinstate`.
        file: PathBuf,
    },
}

/// Runs `cresset transfer`: sends the subcommand to the hub's control socket, and prints the response.
pub fn run_transfer_command(client: &ControlClient, command: &TransferCommand, output: Output) -> CommandResult {
    match command {
        TransferCommand::Key { out, replace } => {
            let response = client.call(if *replace { control::REPLACE_KEY } else { control::SHOW_KEY }, &())?;
            files::write(out, response.key.as_bytes())?;
            output.print_success(&response, |response| {
                format!("Wrote {}. Give it to the sender.\nfingerprint {}", out.display(), response.fingerprint)
            })
        }
        TransferCommand::Status => output.print_success(&client.call(control::STATUS, &())?, format_status),
        TransferCommand::Resend { name, from } => {
            let request = ResendRequest { name: name.clone(), from: *from };
            let response = client.call(control::RESEND, &request)?;
            let name = escape_untrusted(&response.target.name);
            output.print_success(&response, |_| {
                format!("Resending to {name} the current state of all objects from file {from} onwards.")
            })
        }
        TransferCommand::Resume { partner, reason } => {
            let request = ResumeRequest { partner: partner.to_owned(), reason: reason.to_owned() };
            let response = client.call(control::RESUME, &request)?;
            output.print_success(&response, |_| format!("Resumed the import from {}.", escape_untrusted(partner)))
        }
        TransferCommand::ImportRoster { partner, file } => {
            let content = files::read_file_or_stdin(file, ROSTER_CHAIN_BYTES_MAX)?;
            let status = client.upload(control::IMPORT_ROSTER.at(partner), &(), content)?;
            output.print_success(&status, |status| match &status.paused {
                Some(reason) => format!("Imported. No objects are transferred: {}", escape_untrusted(reason)),
                None => format!("Imported. The hub that sends for {} is not suspended.", escape_untrusted(partner)),
            })
        }
    }
}

fn format_status(status: &TransferStatus) -> String {
    let mut parts = Vec::from_iter((!status.partners.is_empty()).then(|| format_partners(&status.partners)));
    parts.extend(status.incoming.iter().map(format_incoming).chain(status.outgoing.iter().map(format_outgoing)));
    if status.incoming.is_empty() && status.outgoing.is_empty() {
        parts.push(
            "No transfer is configured. Add a [[transfer_in]] or [[transfer_out]] section to the configuration.".into(),
        );
    }
    parts.join("\n")
}

fn format_partners(partners: &[PartnerStatus]) -> String {
    let mut table = Table::with_heading(0, &["partner", "link", "our hub", "ceiling", "until"]);
    for partner in partners {
        let until = format_utc_time(partner.until) + if partner.in_force { "" } else { ", ENDED" };
        table.add_row([&partner.name, &partner.link, &partner.hub, &partner.ceiling, &until]);
    }
    table.render()
}

/// Formats the state of one incoming transfer, with its missing and rejected files, skipped objects and forks.
fn format_incoming(import: &ImportStatus) -> String {
    let mut table = start_table(&import.target);
    let totals = import.totals;

    table.add_row(["last file", &format_last_file(import.last_file, import.last_imported)]);
    table.add_row(["imported", &format_counts(totals.files, totals.objects, totals.withdrawals)]);

    for missing in &import.missing {
        table.add_row(["missing", &format_gaps(missing)]);
    }
    for file in import.waiting.iter().take(SHOWN_MAX) {
        table.add_row(["waits", &format!("{}: {}", file.file, file.cause)]);
    }
    for file in import.set_aside.iter().rev().take(SHOWN_MAX) {
        table.add_row(["set aside", &format!("{}: {}", file.file, file.cause)]);
    }

    if import.totals.skipped > 0 {
        table.add_row(["skipped", &format!("{} in all; the newest:", import.totals.skipped)]);
    }
    for object in import.skipped.iter().rev().take(SHOWN_MAX) {
        let (cause, hint) = object.cause_and_hint();
        table.add_row(["", &format!("{} in file {}: {cause}", object.uuid, object.file)]);
        if let Some(hint) = hint {
            table.add_row(["", &format!("hint: {hint}")]);
        }
    }

    for fork in &import.forks {
        table.add_row(["fork", &format_fork(fork)]);
    }

    // Print the commands outside the table, which would wrap them.
    let commands: String = import
        .missing
        .iter()
        .map(|missing| {
            format!("  Ask the operator of {} to run:\n    {}\n", escape_untrusted(&missing.sender), missing.resend)
        })
        .collect();
    format!(
        "From {}: {}\n{}{commands}",
        escape_untrusted(&import.target.name),
        escape_untrusted(&import.directory),
        table.render()
    )
}

/// Formats the numbers of missing files, as in `3, 7-9`.
fn format_gaps(missing: &MissingFiles) -> String {
    let mut gaps = Vec::new();
    for (first, last) in missing.gaps.iter().take(SHOWN_MAX) {
        gaps.push(if first == last { first.to_string() } else { format!("{first}-{last}") });
    }
    if missing.gaps.len() > SHOWN_MAX {
        gaps.push(format!("and more, {} in all", missing.files));
    }
    gaps.join(", ")
}

fn format_fork(fork: &PartnerLogFork) -> String {
    let mut text =
        format!("{} at {}, within log size {}; see {}", fork.origin, format_utc_time(fork.time), fork.size, fork.file);
    if let Some(decision) = &fork.resumed {
        text += &format!("; resumed by user {}: {}", decision.user, decision.reason);
    }
    text
}

/// Formats one outgoing transfer for `cresset transfer status`, as a heading and a table: its health, what it may
/// send, and what it has sent. A transfer carries objects to another consortium as a series of numbered files.
fn format_outgoing(export: &ExportStatus) -> String {
    let mut table = start_table(&export.target);

    // The ceiling is the strictest sharing label that may be sent. Without one, no content is sent.
    let scope = export.ceiling.as_ref().map_or_else(|| "only withdrawals".to_owned(), |tlp| format!("up to {tlp}"));
    table.add_row(["sends", &format!("{scope}, as the account {}", export.account)]);
    if let Some(reason) = &export.paused {
        table.add_row(["paused", reason]);
    }

    table.add_row(["last file", &format_last_file(export.last_file, export.last_written)]);
    table.add_row(["sent", &format_counts(export.files, export.sent, export.withdrawn)]);
    if let Some(from) = export.resending_from {
        table.add_row(["resending", &format!("from file {from}")]);
    }
    if let Some(at) = export.restored {
        table.add_row(["restored", &format_utc_time(at)]);
    }

    format!("To {}: {}\n{}", escape_untrusted(&export.target.name), escape_untrusted(&export.directory), table.render())
}

fn format_last_file(number: Option<u64>, at: Option<u64>) -> String {
    match (number, at) {
        (Some(number), Some(at)) => format!("{number}, {}", format_utc_time(at)),
        _ => "none yet".to_owned(),
    }
}

fn format_counts(files: u64, objects: u64, withdrawals: u64) -> String {
    format!("files {files}, objects {objects}, withdrawals {withdrawals}")
}

/// Starts the table of one transfer with its state, and its error if it has one.
fn start_table(status: &TargetStatus) -> Table {
    let mut table = Table::new(2);
    table.add_row(["state", &target::format_connector_health(status)]);
    for (name, text) in target::build_error_and_hint_rows(status.error.as_ref()) {
        table.add_row([name, &text]);
    }
    table
}

#[cfg(test)]
mod tests {
    use crate::import::{MissingFiles, RejectedFile, SkippedObject};

    use super::*;

    #[test]
    fn the_hint_for_a_skipped_object_has_a_line_of_its_own() {
        let skipped = SkippedObject { uuid: "a".into(), file: 3, cause: "it was withdrawn\nhint: correct it".into() };
        let text = format_incoming(&ImportStatus { skipped: vec![skipped], ..ImportStatus::default() });
        assert!(text.lines().any(|line| line.trim() == "hint: correct it") && !text.contains("\\u{a}"), "{text}");
    }

    #[test]
    fn the_command_for_the_sender_has_a_line_of_its_own() {
        let resend = format!("cresset transfer resend {} --from 4", "ab".repeat(16));
        let import = ImportStatus {
            missing: vec![MissingFiles {
                sender: "lu".into(),
                files: 4,
                gaps: vec![(4, 4), (7, 9)],
                resend: resend.clone(),
            }],
            set_aside: vec![RejectedFile {
                file: "a\u{1b}".into(),
                time: Some(1),
                cause: "damaged".into(),
                hint: None,
            }],
            ..ImportStatus::default()
        };
        let text = format_status(&TransferStatus { incoming: vec![import], ..TransferStatus::default() });
        assert!(text.contains("4, 7-9\n") && text.contains("a\\u{1b}: damaged"), "{text}");
        assert!(text.lines().any(|line| line.trim() == resend), "{text}");
    }
}
