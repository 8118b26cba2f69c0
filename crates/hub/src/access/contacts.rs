//! Duty contacts. They are personal data of other hubs' staff, so only this hub's organisation may read them.

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::contacts::{Contact, ContactCard};
use cresset_provenance::StoreError;
use cresset_provenance::contacts::StoredContacts;

use super::reader::Reader;
use crate::log::LocalLog;

impl LocalLog {
    /// The contact cards of the hubs that are not in quarantine. A hub dates its own card, so any may be an intruder's.
    pub fn load_trusted_contacts(&self) -> Result<Vec<StoredContacts>, StoreError> {
        let snapshot = self.membership.snapshot();
        let mut cards = self.store.contacts()?;
        cards.retain(|card| snapshot.quarantine_of(&card.hub).is_none());
        Ok(cards)
    }
}

impl Reader<'_> {
    /// The duty contacts that each hub has published. Empty for a principal outside this hub's organisation.
    pub fn load_duty_contacts(&self) -> Result<BTreeMap<HubId, Vec<Contact>>, StoreError> {
        if !self.principal().client.kind.is_own() {
            return Ok(BTreeMap::new());
        }
        let held = self.access.log.load_trusted_contacts()?;
        let cards = held.iter().filter_map(|held| Some((held.hub, ContactCard::from_bytes(&held.card).ok()?.contacts)));
        Ok(cards.collect())
    }
}
