//! Commands for associates (members without a hub): requesting to join, and decrypting data from hubs.

pub(crate) mod inspect;
mod open;
mod openings;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use cresset_protocol::ids::Country;
use cresset_protocol::membership::associate::{AssociateRequest, AssociateRole, CheckedAssociate, MANDATE};
use cresset_protocol::membership::enrolment::VettingEvidence;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::{clock, encryption_key, files, membership};

#[derive(Debug, Subcommand)]
pub(crate) enum AssociateCommand {
    /// Create an associate's key and its request to join.
    Request(RequestArguments),
    /// Decrypt the hubs' contact details.
    Open(open::OpenArguments),
    /// Decrypt the backups of a hub's private records, for `cresset-audit`.
    Openings(openings::OpeningsArguments),
}

#[derive(Debug, Args)]
pub(crate) struct RequestArguments {
    /// Configuration of the member's key store; its `role` is the name in the roster, for example `court-of-auditors`.
    #[arg(long, value_name = "CONFIG")]
    member: PathBuf,
    /// Kind of member. It decides what the member can read.
    #[arg(long, value_enum)]
    role: RoleArgument,
    /// Country whose law applies: two letters, `EU` for bodies of the Union.
    #[arg(long, value_name = "COUNTRY")]
    jurisdiction: String,
    /// The mandate under which it joins; only its SHA-256 is sent.
    #[arg(long, value_name = "FILE")]
    evidence: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    consortium: String,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RoleArgument {
    /// Reads the contacts of the hubs.
    Coordinator,
    /// Reads the contacts of the hubs.
    EuBody,
    /// Is in the roster, and can read nothing.
    Partner,
    /// Reads the backups of every hub's private records.
    Auditor,
}

pub(crate) fn run_associate_command(command: &AssociateCommand) -> Result<CommandReport> {
    match command {
        AssociateCommand::Request(arguments) => create_key_and_join_request(arguments),
        AssociateCommand::Open(arguments) => open::decrypt_and_list_contacts(arguments),
        AssociateCommand::Openings(arguments) => openings::decrypt_backups_into_bundle(arguments),
    }
}

/// Writes the application of an associate: a body, such as an auditor, that joins the consortium without running a
/// hub. The file states who applies and the public key to which hubs should encrypt data for it. Returns the text
/// and JSON to print, with the digest by which the consortium's officers confirm that the file is genuine.
fn create_key_and_join_request(arguments: &RequestArguments) -> Result<CommandReport> {
    let consortium = membership::parse_or_read_consortium_id(&arguments.consortium)?;
    let jurisdiction_error = |_| PkiError::bad_value("jurisdiction (two letters)", &arguments.jurisdiction);
    let jurisdiction = Country::parse(&arguments.jurisdiction.to_ascii_uppercase()).map_err(jurisdiction_error)?;

    // The document that proves the applicant's mandate is referred to only by its hash.
    let evidence = VettingEvidence { kind: MANDATE.to_owned(), digest: files::hash_evidence(&arguments.evidence)? };

    // Open the applicant's key store. Its encryption key is created here if it has none yet.
    let holder = Keyholder::open(&arguments.member)?;
    let request = AssociateRequest {
        consortium,
        name: holder.role()?.to_owned(),
        role: arguments.role.into(),
        jurisdiction,
        encryption: encryption_key::open_or_create(&holder)?.public().clone(),
        created: clock::now(),
        evidence: vec![evidence],
    };

    // Read the request back as an officer would, so that an invalid one is never written.
    let bytes = request.to_bytes();
    let checked = CheckedAssociate::read(&bytes, &consortium, clock::now())?;
    files::write(&arguments.out, &bytes)?;

    let mut lines = describe_request(&checked);
    lines.push(format!("  written to {}", arguments.out.display()));
    lines.push("Next: send it to the officers, and read them the digest over a second channel.".to_owned());
    let json = json!({ "name": request.name, "digest": HEXLOWER.encode(checked.digest()), "file": arguments.out });
    Ok(CommandReport::new(lines, json))
}

pub(crate) fn describe_request(checked: &CheckedAssociate) -> Vec<String> {
    let request = checked.request();
    let mut lines = vec![
        format!("Request of `{}` to join without a hub, as {}", request.name, request.role.word()),
        format!("  digest          {}", HEXLOWER.encode(checked.digest())),
        format!("  may read        {}", request.role.rights()),
        format!("  jurisdiction    {}", cresset_cli::country::describe_code(request.jurisdiction.as_str())),
        format!("  made            {}", clock::format_time(request.created)),
    ];
    let evidence = request.evidence.iter();
    lines.extend(evidence.map(|seen| format!("  evidence        {} {}", seen.kind, HEXLOWER.encode(&seen.digest))));
    lines
}

impl From<RoleArgument> for AssociateRole {
    fn from(role: RoleArgument) -> Self {
        match role {
            RoleArgument::Coordinator => Self::Coordinator,
            RoleArgument::EuBody => Self::EuBody,
            RoleArgument::Partner => Self::Partner,
            RoleArgument::Auditor => Self::Auditor,
        }
    }
}
