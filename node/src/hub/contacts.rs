//! Contacts as people at this hub read and state them.

use cresset_crypto::hpke_seal;
use cresset_hub::error::ServiceError;
use cresset_hub::sync::contacts;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::associate::Matter;
use cresset_protocol::membership::contacts::{Contact, ContactCard, ContactDirectory, DirectoryCopy};
use cresset_protocol::suite::Suite;
use cresset_provenance::contacts::StoredContacts;
use data_encoding::HEXLOWER;

use super::Hub;
use crate::api::contacts::{ContactEntry, ContactsAnswer, ContactsOrder, CopyAnswer, HubContacts};

/// Contacts that nobody has confirmed for so long are worth a warning.
const CONFIRM_SECONDS: u64 = 180 * 86_400;

impl Hub {
    /// Everybody's contacts, by country.
    pub(crate) fn contacts(&self) -> Result<ContactsAnswer, ServiceError> {
        let roster = self.parts.membership.snapshot().roster.clone();
        let mut hubs = Vec::new();
        for held in self.parts.store.contacts()? {
            let Some(hub) = roster.hub(&held.hub) else { continue };
            let card = read(&held)?;
            if !card.contacts.is_empty() {
                let (country, domain) = (hub.country.to_string(), hub.domain.clone());
                let contacts = card.contacts.into_iter().map(ContactEntry::from).collect();
                hubs.push(HubContacts { country, domain, confirmed: card.confirmed.0, contacts });
            }
        }
        hubs.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(ContactsAnswer { hubs, waiting: contacts::waiting(&self.parts.sync)? })
    }

    /// States this hub's contacts, confirms or destroys them.
    pub(crate) fn order_contacts(&self, order: ContactsOrder) -> Result<ContactsAnswer, ServiceError> {
        let contacts = match order {
            ContactsOrder::State { contacts } if contacts.is_empty() => {
                return Err(
                    ServiceError::usage("there is no contact in it").hint("`cresset contacts erase` destroys them")
                );
            }
            ContactsOrder::State { contacts } => contacts.into_iter().map(Contact::from).collect(),
            ContactsOrder::Renew => match self.own_card()? {
                Some(card) if !card.contacts.is_empty() => card.contacts,
                _ => return Err(ServiceError::not_found_text("this hub has stated no contacts").hint(STATE)),
            },
            ContactsOrder::Erase => Vec::new(),
        };
        let card = ContactCard { confirmed: self.parts.log.now(), contacts };
        card.check().map_err(|error| ServiceError::usage(error.to_string()))?;
        contacts::state(&self.parts.sync, &card.to_bytes())?;
        self.contacts()
    }

    /// All contacts for a member without a log, if its role may read them.
    pub(crate) fn copy_contacts(&self, to: &str) -> Result<CopyAnswer, ServiceError> {
        let snapshot = self.parts.membership.snapshot();
        let associate = snapshot.associates.iter().find(|associate| associate.name == to);
        let associate =
            associate.ok_or_else(|| ServiceError::not_found_text(format!("no associate `{to}` in the roster")))?;
        if !associate.role.may_read(Matter::Contacts) {
            let role = associate.role.word();
            return Err(ServiceError::usage(format!("`{to}` is listed as {role}, which may not read contacts")));
        }
        let held = self.parts.store.contacts()?;
        let cards = held.iter().map(|held| Ok((held.hub, read(held)?))).collect::<Result<_, ServiceError>>()?;
        let directory = ContactDirectory { cards };
        let (consortium, from) = (self.parts.log.consortium, self.parts.me);
        let info = DirectoryCopy::info(Suite::Hybrid2026, &consortium, &from, to);
        let sealed = hpke_seal(&associate.encryption, &info, &[], &directory.to_bytes());
        let sealed = sealed.map_err(|error| ServiceError::internal(error.to_string()))?;
        let copy = DirectoryCopy { consortium, from, to: to.to_owned(), sealed };
        Ok(CopyAnswer { to: copy.to.clone(), hubs: directory.cards.len(), file: HEXLOWER.encode(&copy.to_bytes()) })
    }

    /// What a person should do about this hub's contacts.
    pub(super) fn contacts_warning(&self, now: UnixSeconds) -> Option<String> {
        match self.own_card() {
            Ok(Some(card)) if card.contacts.is_empty() => None,
            Ok(Some(card)) if now.0.saturating_sub(card.confirmed.0) < CONFIRM_SECONDS => None,
            Ok(Some(_)) => {
                Some("nobody has confirmed this hub's contacts for half a year: `cresset contacts`".to_owned())
            }
            Ok(None) => Some(format!("the other hubs do not know whom to call here: {STATE}")),
            Err(error) => Some(format!("contacts cannot be read: {error}")),
        }
    }

    fn own_card(&self) -> Result<Option<ContactCard>, ServiceError> {
        let held = self.parts.store.contacts()?;
        held.iter().find(|held| held.hub == self.parts.me).map(read).transpose()
    }
}

const STATE: &str = "`cresset contacts state FILE`";

fn read(held: &StoredContacts) -> Result<ContactCard, ServiceError> {
    ContactCard::from_bytes(&held.card).map_err(|error| ServiceError::integrity(error.to_string()))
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
