//! `cresset peer contacts`: duty contacts of this hub and the others.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{ApiError, Call, CommandError, CommandResult, Operation, Output, Routes, Table, files};
use cresset_crypto::hpke_seal;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::sync::{Replicator, contacts};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CONTACTS_BYTES_MAX;
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::membership::associate::AssociateDataKind;
use cresset_protocol::membership::contacts::{Contact, ContactCard, ContactDirectory, SealedContactDirectory};
use cresset_protocol::suite::Suite;
use cresset_provenance::Store;
use cresset_provenance::contacts::StoredContacts;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

/// Response: whom to call at each hub (5.17), and how many hubs still lack this one's newest contacts.
const LIST: Operation<(), ContactsResponse> = Operation::get("/v1/contacts");

/// Request: `{"order": "state", "contacts": [...]}`; `renew`, `erase`.
/// Response: as `GET /v1/contacts`.
const CHANGE: Operation<ContactsRequest, ContactsResponse> =
    Operation::post("/v1/contacts").up_to(CONTACTS_BYTES_MAX).parsed_by(parse_request);

/// Request: `to`, name of an associate.
/// Response: all contacts, encrypted to it, in hexadecimal.
const COPY: Operation<ContactCopyQuery, ContactCopyResponse> =
    Operation::get("/v1/contacts/copy").recorded_as(ActionKind::Export);

/// Age at which unconfirmed contacts cause a warning.
const CONFIRM_SECONDS: u64 = 180 * SECONDS_PER_DAY;

const STATE: &str = "`cresset peer contacts state FILE`";

/// Manages the duty contacts of all hubs.
#[derive(Clone)]
pub struct ContactService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) sync: Arc<Replicator>,
}

pub(crate) fn routes(contacts: ContactService) -> Router {
    Routes::new(contacts)
        .blocking(LIST, |contacts, _, ()| contacts.list_contacts())
        .blocking(CHANGE, change_own_contacts)
        .blocking(COPY, export_encrypted_contacts)
        .finish()
}

/// Discards the parser's error, which may quote the personal data in the request.
fn parse_request(body: &[u8]) -> Result<ContactsRequest, ApiError> {
    serde_json::from_slice(body).map_err(|_| ServiceError::usage_error("invalid contacts request").into())
}

/// Replaces, confirms or erases this hub's contacts, and sends the result to the other hubs.
fn change_own_contacts(
    control: &ContactService,
    _: &Call,
    request: ContactsRequest,
) -> Result<ContactsResponse, ServiceError> {
    let contacts = match request {
        ContactsRequest::State { contacts } if contacts.is_empty() => {
            return Err(ServiceError::usage_error("the contact list is empty")
                .with_hint("to remove all contacts, run `cresset peer contacts erase`"));
        }
        ContactsRequest::State { contacts } => contacts.into_iter().map(Contact::from).collect(),
        ContactsRequest::Renew => match control.load_own_card()? {
            Some(card) if !card.contacts.is_empty() => card.contacts,
            _ => {
                return Err(ServiceError::not_found_with_message("this hub has not set any contacts").with_hint(STATE));
            }
        },
        ContactsRequest::Erase => Vec::new(),
    };

    let card = ContactCard { confirmed: control.log.now(), contacts };
    card.check().map_err(ServiceError::usage_error)?;
    contacts::set_own_card(&control.sync, &card.to_bytes())?;
    control.list_contacts()
}

/// Returns the duty contacts of all hubs as a hex-encoded file that only the associate `to` can decrypt. An
/// associate is a member without a hub, such as a coordinator. Fails unless the roster (the signed member list)
/// names it with a role that may read contacts.
fn export_encrypted_contacts(
    control: &ContactService,
    _: &Call,
    ContactCopyQuery { to }: ContactCopyQuery,
) -> Result<ContactCopyResponse, ServiceError> {
    let snapshot = control.log.membership.snapshot();
    let Some(associate) = snapshot.associates.iter().find(|associate| associate.name == to) else {
        return Err(ServiceError::not_found_with_message(format!("no associate `{to}` in the roster")));
    };

    if !associate.role.may_read(AssociateDataKind::Contacts) {
        let role = associate.role.word();
        return Err(ServiceError::usage_error(format!("`{to}` is listed as {role}, which may not read contacts")));
    }

    let stored = control.log.load_trusted_contacts()?;
    let cards =
        stored.iter().map(|stored| Ok((stored.hub, parse_card(stored)?))).collect::<Result<_, ServiceError>>()?;
    let directory = ContactDirectory { cards };

    // Encrypt to the associate's public key. `info` binds the result to the consortium, the sender and the recipient,
    // so that it does not decrypt under other names. There is no further associated data.
    let consortium = control.log.consortium;
    let from = control.log.me;
    let info = SealedContactDirectory::info(Suite::Hybrid2026, &consortium, &from, &to);
    let sealed = hpke_seal(&associate.encryption, &info, &[], &directory.to_bytes());
    let sealed = sealed.map_err(ServiceError::internal)?;

    // Those three travel in the clear, because the recipient needs them to decrypt.
    let copy = SealedContactDirectory { consortium, from, to, sealed };
    let file = HEXLOWER.encode(&copy.to_bytes());
    Ok(ContactCopyResponse { to: copy.to, hubs: directory.cards.len(), file })
}

impl ContactService {
    /// The contacts of all hubs, sorted by country.
    pub fn list_contacts(&self) -> Result<ContactsResponse, ServiceError> {
        let roster = self.log.membership.snapshot().roster.clone();
        let mut hubs = Vec::new();
        for stored in self.log.load_trusted_contacts()? {
            let Some(hub) = roster.hub(&stored.hub) else { continue };
            let card = parse_card(&stored)?;
            if !card.contacts.is_empty() {
                let country = hub.country.to_string();
                let contacts = card.contacts.into_iter().map(ContactEntry::from).collect();
                hubs.push(HubContacts { country, domain: hub.domain.clone(), confirmed: card.confirmed.0, contacts });
            }
        }
        hubs.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(ContactsResponse { hubs, waiting: contacts::count_pending_recipients(&self.sync)? })
    }

    pub(super) fn describe_own_contacts_problem(&self, now: UnixSeconds) -> Option<String> {
        match self.load_own_card() {
            Ok(Some(card)) if card.contacts.is_empty() => None,
            Ok(Some(card)) if now.0.saturating_sub(card.confirmed.0) < CONFIRM_SECONDS => None,
            Ok(Some(_)) => {
                Some("nobody has confirmed this hub's contacts for half a year: `cresset peer contacts`".to_owned())
            }
            Ok(None) => Some(format!("the other hubs do not know whom to call here: {STATE}")),
            Err(error) => Some(format!("contacts cannot be read: {error}")),
        }
    }

    fn load_own_card(&self) -> Result<Option<ContactCard>, ServiceError> {
        let stored = self.store.contacts()?;
        stored.iter().find(|stored| stored.hub == self.log.me).map(parse_card).transpose()
    }
}

fn parse_card(stored: &StoredContacts) -> Result<ContactCard, ServiceError> {
    ContactCard::from_bytes(&stored.card).map_err(ServiceError::integrity_error)
}

/// A person or team, as in responses, requests and the file that `cresset peer contacts state` reads.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContactEntry {
    /// Role id, for example `duty-officer`.
    pub role: String,
    /// Name of the person or team.
    pub name: String,
    /// Phone numbers in international format.
    #[serde(default)]
    pub phones: Vec<String>,
    /// E-mail addresses.
    #[serde(default)]
    pub emails: Vec<String>,
    /// Hours of availability, for example `24/7`.
    pub hours: String,
    /// Spoken languages, as lower-case ISO 639 codes.
    #[serde(default)]
    pub languages: Vec<String>,
}

/// The duty contacts of all hubs.
#[derive(Clone, Serialize, Deserialize)]
pub struct ContactsResponse {
    /// All hubs whose contacts are stored here, including this hub.
    pub hubs: Vec<HubContacts>,
    /// Number of hubs that have not yet received this hub's latest contacts.
    pub waiting: usize,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct HubContacts {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// When the hub last confirmed the contacts, in POSIX seconds.
    pub confirmed: u64,
    pub contacts: Vec<ContactEntry>,
}

/// A change to this hub's duty contacts.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ContactsRequest {
    /// Replace this hub's contacts.
    State {
        /// The complete new list.
        contacts: Vec<ContactEntry>,
    },
    /// Confirm that the contacts are still correct.
    Renew,
    /// Erase the contacts here and at every other hub.
    Erase,
}

/// The query of `GET /v1/contacts/copy`, which exports the contacts for an associate member.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContactCopyQuery {
    /// Name of an associate.
    pub to: String,
}

/// All contacts, encrypted to an associate.
#[derive(Clone, Serialize, Deserialize)]
pub struct ContactCopyResponse {
    /// Name of the associate.
    pub to: String,
    /// Number of hubs in the file.
    pub hubs: usize,
    /// The file, hexadecimal.
    pub file: String,
}

impl From<Contact> for ContactEntry {
    fn from(contact: Contact) -> Self {
        let Contact { role, name, phones, emails, hours, languages } = contact;
        Self { role, name, phones, emails, hours, languages }
    }
}

impl From<ContactEntry> for Contact {
    fn from(entry: ContactEntry) -> Self {
        let ContactEntry { role, name, phones, emails, hours, languages } = entry;
        Self { role, name, phones, emails, hours, languages }
    }
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset peer contacts",
    "cresset peer contacts state contacts.toml",
    "cresset peer contacts renew",
    "cresset peer contacts erase",
    "cresset peer contacts copy --to coordinator -o contacts.enc",
];

#[derive(Debug, Args)]
pub struct ContactsArguments {
    #[command(subcommand)]
    pub command: Option<ContactsCommand>,
}

#[derive(Debug, Subcommand)]
pub enum ContactsCommand {
    /// Set this hub's contacts and send them to all hubs. Replaces the previous ones.
    State {
        /// TOML file with a `[[contact]]` for each person or team.
        file: PathBuf,
    },
    /// Confirm that this hub's contacts are still correct.
    Renew,
    /// Erase this hub's contacts, here and at every other hub.
    Erase,
    /// Export all contacts, encrypted for an associate member who may read them.
    Copy {
        /// Name of the associate in the roster.
        #[arg(long, value_name = "NAME")]
        to: String,
        /// Where to write the file.
        #[arg(long, short, value_name = "FILE")]
        out: PathBuf,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ContactsFile {
    contact: Vec<ContactEntry>,
}

pub fn run_contacts_command(client: &ControlClient, arguments: &ContactsArguments, output: Output) -> CommandResult {
    let answer = match &arguments.command {
        None => client.call(LIST, &())?,
        Some(ContactsCommand::State { file }) => {
            client.call(CHANGE, &ContactsRequest::State { contacts: read_contacts_file(file)? })?
        }
        Some(ContactsCommand::Renew) => client.call(CHANGE, &ContactsRequest::Renew)?,
        Some(ContactsCommand::Erase) => client.call(CHANGE, &ContactsRequest::Erase)?,
        Some(ContactsCommand::Copy { to, out }) => return export_for_associate(client, to, out, output),
    };
    output.print_success(&answer, render_contacts)
}

fn read_contacts_file(path: &Path) -> Result<Vec<ContactEntry>, CommandError> {
    let text = files::read_file_or_stdin(path, CONTACTS_BYTES_MAX)?;
    let file: Result<ContactsFile, _> = toml::from_str(&String::from_utf8_lossy(&text));
    let file = file.map_err(|source| CommandError::Contacts { path: path.to_owned(), source: Box::new(source) })?;
    Ok(file.contact)
}

fn export_for_associate(client: &ControlClient, to: &str, out: &Path, output: Output) -> CommandResult {
    let answer = client.call(COPY, &ContactCopyQuery { to: to.to_owned() })?;
    files::write_decoded_hex(out, &answer.file)?;
    output.print_success(&answer, |answer| {
        format!(
            "Contacts of {} hubs, encrypted to `{}`, are in {}. The recipient opens them with `cresset-pki associate open`.\n",
            answer.hubs,
            escape_untrusted(&answer.to),
            out.display()
        )
    })
}

fn render_contacts(answer: &ContactsResponse) -> String {
    let mut text: String = answer.hubs.iter().map(render_hub_contacts).collect();
    if answer.hubs.is_empty() {
        text.push_str("No hub has published contacts.\n");
    }
    if answer.waiting > 0 {
        text.push_str(&format!("This hub's newest contacts are on their way to {} hubs.\n", answer.waiting));
    }
    text
}

fn render_hub_contacts(hub: &HubContacts) -> String {
    let mut table = Table::new(2);
    for ContactEntry { role, name, phones, emails, hours, languages } in &hub.contacts {
        let reached = [phones.as_slice(), emails].concat().join(", ");
        table.add_row([role, name, hours, &languages.join(" "), &reached]);
    }
    format!(
        "{} {}, confirmed {}\n{}",
        hub.country,
        escape_untrusted(&hub.domain),
        format_utc_time(hub.confirmed),
        table.render()
    )
}
