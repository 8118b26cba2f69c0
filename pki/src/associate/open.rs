//! `associate open`: decrypts the contact directory that a hub encrypted to an associate.

use std::path::PathBuf;

use clap::Args;
use cresset_crypto::hpke_open;
use cresset_protocol::ids::HubId;
use cresset_protocol::limits::{CONTACTS_BYTES_MAX, HUBS_MAX};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::contacts::{Contact, ContactDirectory, SealedContactDirectory};
use cresset_protocol::suite::Suite;
use serde_json::json;

use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{clock, encryption_key, files, membership};

const FILE_BYTES_MAX: usize = HUBS_MAX * CONTACTS_BYTES_MAX + (4 << 10);

#[derive(Debug, Args)]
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
pub(super) fn decrypt_and_list_contacts(arguments: &OpenArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.current();
    let copy = SealedContactDirectory::from_bytes(&files::read(&arguments.file, FILE_BYTES_MAX)?)?;
    let holder = Keyholder::open(&arguments.member)?;

    let SealedContactDirectory { from, to, sealed, .. } = &copy;
    // Use the verified chain's consortium id, not the file's.
    let info = SealedContactDirectory::info(Suite::Hybrid2026, &roster.consortium(), from, to);
    let plaintext = hpke_open(&encryption_key::load_key_pair(&holder)?, &info, &[], sealed)?;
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
