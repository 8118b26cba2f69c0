//! Duty contacts. They are personal data of other hubs' staff, so only this hub's organisation may read them.

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::contacts::{Contact, ContactCard};
use cresset_provenance::StoreError;

use super::reader::Reader;

impl Reader<'_> {
    /// The duty contacts that each hub has published. Empty for a principal outside this hub's organisation.
    pub fn load_duty_contacts(&self) -> Result<BTreeMap<HubId, Vec<Contact>>, StoreError> {
        if !self.principal().client.kind.is_own() {
            return Ok(BTreeMap::new());
        }
        let held = self.access.log.store.contacts()?;
        let cards = held.iter().filter_map(|held| Some((held.hub, ContactCard::from_bytes(&held.card).ok()?.contacts)));
        Ok(cards.collect())
    }
}
