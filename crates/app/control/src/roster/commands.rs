//! `cresset roster`: importing what the officers have signed.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{CommandResult, ExitCode, Output, files};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::roster::SignedRoster;

use super::{ConsentQuery, RosterImportResponse};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset roster import roster.cbor",
    "cresset roster consent next.body --digest HEX -o hub-at.consent",
    "cresset roster switch roster.cbor --digest HEX",
    "cresset roster crl import issuing.crl",
];

#[derive(Debug, Subcommand)]
pub enum RosterCommand {
    /// Import a newer roster, a suspension or a policy bundle, and pass it on to the other hubs.
    Import {
        /// Packet or roster file, or a file from `cresset-pki suspend`, `reinstate` or `policy bundle`.
        file: PathBuf,
    },
    /// Approve a roster when too few officers are left to sign it.
    Consent(RosterConsentArguments),
    /// Leave a chain of rosters that has split from the one that most hubs follow. Two users must run this.
    Switch(RosterSwitchArguments),
}

pub fn import_officer_file(client: &ControlClient, file: &Path, output: Output) -> CommandResult {
    let bytes = files::read_file_with_rosters(file, |rosters| upload_rosters(client, rosters))??;
    output.print_success(&client.upload(super::IMPORT, &(), bytes)?, render_import)
}

/// Hands a portion of a long chain to the running hub.
pub fn upload_rosters(client: &ControlClient, rosters: Vec<SignedRoster>) -> Result<(), ClientError> {
    let file = RosterFile { rosters }.to_bytes();
    client.upload(super::IMPORT, &(), file).map(drop)
}

#[derive(Debug, Args)]
pub struct RosterSwitchArguments {
    /// The officers' newest roster.cbor.
    file: PathBuf,
    /// The digest of its newest version, as other hubs read it to you from `cresset-pki roster show`.
    #[arg(long, value_name = "HEX")]
    digest: String,
}

/// Submits this user's approval of another chain. The hub switches to it once two users have approved.
pub fn switch_chain(client: &ControlClient, arguments: &RosterSwitchArguments, output: Output) -> CommandResult {
    let file = files::read_file_or_stdin(&arguments.file, ROSTER_CHAIN_BYTES_MAX)?;
    let query = ConsentQuery { digest: arguments.digest.clone() };
    let answer = client.upload(super::consent::SWITCH, &query, file)?;

    if answer.until.is_some() {
        output.print(&answer, |answer| render_first_approval(&answer.users, answer.version, answer.until));
        return Ok(ExitCode::Pending);
    }
    output.print_success(&answer, |answer| {
        format!(
            "This hub now follows roster version {}. It releases nothing until more than half of the hubs have confirmed that \
             version; `cresset peer list` shows them.\nIf it released anything under the chain that it has left, tell your auditor: \
             the audit will report those releases.\n",
            answer.version
        )
    })
}

#[derive(Debug, Args)]
pub struct RosterConsentArguments {
    /// Unsigned roster from the new officers. `cresset-pki roster diff --body` shows what it changes.
    body: PathBuf,
    /// Its digest, obtained through a second channel such as the telephone.
    #[arg(long, value_name = "HEX")]
    pub(crate) digest: String,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

/// Submits this user's approval of a rescue roster. Once two users have approved, writes the proof for the
/// officers.
pub fn consent_to_roster(client: &ControlClient, arguments: &RosterConsentArguments, output: Output) -> CommandResult {
    let body = files::read_file_or_stdin(&arguments.body, ROSTER_BYTES_MAX)?;
    let query = ConsentQuery { digest: arguments.digest.clone() };
    let answer = client.upload(super::consent::CONSENT, &query, body)?;

    let Some(logged) = &answer.logged else {
        output.print(&answer, |answer| render_first_approval(&answer.users, answer.version, answer.until));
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

fn render_first_approval(users: &[u32], version: u64, until: Option<u64>) -> String {
    let users = users.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let deadline = until.map(|until| format!(" before {}", format_utc_time(until))).unwrap_or_default();
    format!(
        "Recorded: user {users} agrees to roster version {version}.\nA second user must run the same command{deadline}.\n"
    )
}

/// Renders the result of `cresset roster import`.
fn render_import(answer: &RosterImportResponse) -> String {
    let suspended = answer.suspended.iter().map(|hub| {
        let officer = escape_untrusted(&hub.officer);
        let until = format_utc_time(hub.until);
        let reason = escape_untrusted(&hub.reason);
        format!("{} {} is suspended by `{officer}` until {until}: {reason}\n", hub.country, hub.domain)
    });
    let suspended: String = suspended.collect();
    let policy = answer.policy.as_ref().map(|policy| {
        let when =
            if policy.agreed { "is in force" } else { "is kept, and comes into force with the roster that names it" };
        format!(
            "Policy bundle {} version {} ({}) {when}.\n",
            escape_untrusted(&policy.name),
            policy.version,
            policy.digest
        )
    });
    let policy = policy.unwrap_or_default();
    format!("{policy}Roster version {} is in force: {} active hubs.\n{suspended}", answer.version, answer.hubs)
}
