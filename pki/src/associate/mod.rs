//! Commands for associates (members without a hub): requesting to join, and decrypting data from hubs.

mod openings;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use cresset_crypto::hpke_open;
use cresset_protocol::ids::{Country, HubId};
use cresset_protocol::limits::{CONTACTS_BYTES_MAX, HUBS_MAX};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::associate::{AssociateRequest, AssociateRole, CheckedAssociate, MANDATE};
use cresset_protocol::membership::contacts::{Contact, ContactDirectory, SealedContactDirectory};
use cresset_protocol::membership::enrolment::VettingEvidence;
use cresset_protocol::suite::Suite;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::{CommandReport, InspectResult};
use crate::{clock, files};

#[derive(Subcommand)]
pub(crate) enum AssociateCommand {
    /// Create an associate's key and its request to join.
    Request(RequestArguments),
    /// Decrypt the hubs' contact details.
    Open(OpenArguments),
    /// Decrypt the backups of a hub's private records, for `cresset-audit`.
    Openings(openings::OpeningsArguments),
}

#[derive(Args)]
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

#[derive(Clone, Copy, ValueEnum)]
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
        AssociateCommand::Open(arguments) => decrypt_and_list_contacts(arguments),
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
        encryption: keyholder::open_or_create_encryption_key(&holder)?.public().clone(),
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

const FILE_BYTES_MAX: usize = HUBS_MAX * CONTACTS_BYTES_MAX + (4 << 10);

#[derive(Args)]
pub(crate) struct OpenArguments {
    /// File written by `cresset peer contacts copy`.
    file: PathBuf,
    /// Configuration of the member's key store.
    #[arg(long, value_name = "CONFIG")]
    member: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
}

/// Decrypts a copy of the contact directory with the associate's key, and lists the contacts of each hub.
fn decrypt_and_list_contacts(arguments: &OpenArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.current();
    let copy = SealedContactDirectory::from_bytes(&files::read(&arguments.file, FILE_BYTES_MAX)?)?;
    let holder = Keyholder::open(&arguments.member)?;

    let SealedContactDirectory { from, to, sealed, .. } = &copy;
    // Use the verified chain's consortium id, not the file's.
    let info = SealedContactDirectory::info(Suite::Hybrid2026, &roster.consortium(), from, to);
    let plaintext = hpke_open(&keyholder::load_encryption_key(&holder)?, &info, &[], sealed)?;
    let directory = ContactDirectory::from_bytes(&plaintext)?;

    let mut lines = vec![format!("Contacts provided by {}", format_hub_name(&roster, from))];
    let mut hubs = Vec::new();
    for (hub, card) in directory.cards.iter().filter(|(_, card)| !card.contacts.is_empty()) {
        lines.push(format!("{}, confirmed {}", format_hub_name(&roster, hub), clock::format_time(card.confirmed)));
        lines.extend(card.contacts.iter().map(format_contact));
        let contacts: Vec<_> = card.contacts.iter().map(contact_to_json).collect();
        hubs.push(json!({ "hub": hub.to_string(), "confirmed": card.confirmed.0, "contacts": contacts }));
    }

    Ok(CommandReport::new(lines, json!({ "from": from.to_string(), "hubs": hubs })))
}

fn contact_to_json(contact: &Contact) -> serde_json::Value {
    json!({
        "role": contact.role, "name": contact.name, "phones": contact.phones, "emails": contact.emails,
        "hours": contact.hours, "languages": contact.languages,
    })
}

fn format_hub_name(roster: &VerifiedRoster, id: &HubId) -> String {
    roster.hub(id).map_or_else(
        || format!("hub {id}, which the roster does not list"),
        |hub| format!("{} {}", hub.country, hub.domain),
    )
}

fn format_contact(contact: &Contact) -> String {
    let Contact { role, name, phones, emails, hours, languages } = contact;
    let addresses = [phones.as_slice(), emails].concat().join(", ");
    format!("  {role}  {name}  {hours}  {}  {addresses}", languages.join(" "))
}

pub(crate) fn inspect_request(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = AssociateRequest::from_bytes(bytes) else { return Ok(None) };
    let checked = CheckedAssociate::read(bytes, &parsed.consortium, clock::now())?;
    let mut lines = describe_request(&checked);
    lines.push(format!("  consortium      {}", parsed.consortium));
    Ok(Some(("associate-request", lines)))
}

pub(crate) fn inspect_contacts(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = SealedContactDirectory::from_bytes(bytes) else { return Ok(None) };
    let lines = vec![
        format!("Contacts of the hubs, encrypted to `{}`", parsed.to),
        format!("  from hub    {}", parsed.from),
        format!("  consortium  {}", parsed.consortium),
    ];
    Ok(Some(("contacts-copy", lines)))
}
