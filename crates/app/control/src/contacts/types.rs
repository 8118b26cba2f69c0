//! Duty contacts of this hub and the others.

use cresset_protocol::membership::contacts::Contact;
use serde::{Deserialize, Serialize};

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
