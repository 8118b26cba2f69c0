//! Duty contacts of this hub and the others.

use cresset_protocol::membership::contacts::Contact;
use serde::{Deserialize, Serialize};

/// A person or desk, in answers, requests and the file that `cresset contacts state` reads.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContactEntry {
    /// Role id, for example `duty-officer`.
    pub role: String,
    /// Name of the person or desk.
    pub name: String,
    /// International numbers.
    #[serde(default)]
    pub phones: Vec<String>,
    /// Addresses.
    #[serde(default)]
    pub emails: Vec<String>,
    /// For example `24/7`.
    pub hours: String,
    /// ISO 639, lower-case.
    #[serde(default)]
    pub languages: Vec<String>,
}

/// `GET /v1/contacts`
#[derive(Clone, Serialize, Deserialize)]
pub struct ContactsAnswer {
    /// This hub and all others of which contacts are held.
    pub hubs: Vec<HubContacts>,
    /// Hubs to which this one's newest contacts are still to be sent.
    pub waiting: usize,
}

/// Contacts of one hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct HubContacts {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// POSIX seconds at which the hub last said that they are right.
    pub confirmed: u64,
    /// The contacts.
    pub contacts: Vec<ContactEntry>,
}

/// `POST /v1/contacts`
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ContactsOrder {
    /// Put these in the place of all that this hub stated before.
    State {
        /// All of them.
        contacts: Vec<ContactEntry>,
    },
    /// They are still right.
    Renew,
    /// Destroy them here and at every hub.
    Erase,
}

/// `GET /v1/contacts/copy?to=`
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyQuery {
    /// Name of an associate.
    pub to: String,
}

/// All contacts, encrypted to an associate.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyAnswer {
    /// Its name.
    pub to: String,
    /// Hubs in it.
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
