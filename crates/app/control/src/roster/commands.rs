//! `cresset roster`: importing what the officers have signed.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::{ControlClient, QueryStringBuilder};
use cresset_api::{CommandResult, ExitCode, Output, files};
use cresset_hub::text::format_utc_time;
use cresset_protocol::limits::ROSTER_BYTES_MAX;

use super::text;
use super::types::ConsentResponse;

#[derive(Debug, Subcommand)]
pub enum RosterCommand {
    /// Import a newer roster, a suspension or a policy bundle, and pass it on to the other hubs.
    Import {
        /// Packet or roster file, or a file from `cresset-pki suspend`, `reinstate` or `policy bundle`.
        file: PathBuf,
    },
    /// Approve a roster when too few officers are left to sign it.
    Consent(RosterConsentArguments),
}

pub fn import_officer_file(client: &ControlClient, file: &Path, output: Output) -> CommandResult {
    let bytes = files::read_file_or_stdin(file, cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX)?;
    output.print_success(&client.upload("/v1/roster", QueryStringBuilder::default(), bytes)?, text::render_import)
}

#[derive(Debug, Args)]
pub struct RosterConsentArguments {
    /// Unsigned roster from the new officers. `cresset-pki roster diff --body` shows what it changes.
    pub(crate) body: PathBuf,
    /// Its digest, obtained through a second channel such as the telephone.
    #[arg(long, value_name = "HEX")]
    pub(crate) digest: String,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

/// Submits this user's approval of a rescue roster. Once two users have approved, writes the proof for the
/// officers.
pub fn consent_to_roster(client: &ControlClient, arguments: &RosterConsentArguments, output: Output) -> CommandResult {
    let body = files::read_file_or_stdin(&arguments.body, ROSTER_BYTES_MAX)?;
    let query = QueryStringBuilder::from_parameter("digest", Some(&arguments.digest));
    let answer: ConsentResponse = client.upload("/v1/roster/consent", query, body)?;

    let Some(logged) = &answer.logged else {
        output.print(&answer, render_first_approval);
        return Ok(ExitCode::Pending);
    };

    files::write_decoded_hex(&arguments.out, &logged.consent)?;
    output.print_success(&answer, |answer| {
        format!(
            "This hub agrees to roster version {} without the old quorum (leaf {}).\nSend {} to the new officers; more than half of the \
             active hubs and the root key have to agree.\n",
            answer.version,
            logged.index,
            arguments.out.display()
        )
    })
}

fn render_first_approval(answer: &ConsentResponse) -> String {
    let users = answer.users.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let deadline = answer.until.map(|until| format!(" before {}", format_utc_time(until))).unwrap_or_default();
    format!(
        "Recorded: user {users} agrees to roster version {}.\nA second user must run the same command{deadline}.\n",
        answer.version
    )
}
