//! The contact card of each hub. Cards are personal data, so each has its own data key. The key is destroyed before the card is
//! replaced, so that the old card cannot be read from the database or a backup.

use cresset_protocol::domain::AT_REST;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::db::decode_row;
use crate::erasure::DataKeyId;
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key};
use crate::store::Store;

/// A hub's stored contact card.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredContacts {
    pub hub: HubId,
    /// When the card was sent.
    pub issued: UnixSeconds,
    /// The encoded card.
    pub card: Zeroizing<Vec<u8>>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct ContactsRow {
    #[n(0)]
    issued: UnixSeconds,
    /// `None` after erasure. The row remains, so that an older card cannot be replayed.
    #[n(1)]
    data_key: Option<DataKeyId>,
    #[cbor(n(2), with = "minicbor::bytes")]
    ciphertext: Vec<u8>,
}

impl Store {
    /// Replaces a hub's card, destroying the old one first. Returns whether the card was stored. A card that is not newer is
    /// ignored, unless the stored one is dated in the future: a hub whose clock was once wrong must still be able to update its
    /// card.
    ///
    /// # Errors
    /// Missing data keys, or an I/O or database error. The card may then have to be sent again.
    pub fn put_contacts(&self, hub: &HubId, issued: UnixSeconds, now: UnixSeconds, card: &[u8]) -> Result<bool> {
        let _commit = self.db.lock_commit();
        let stored: Option<ContactsRow> = self.db.get_row(Cf::Contact, Key::from_hub(hub))?;
        let latest = now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX);
        if stored.as_ref().is_some_and(|stored| stored.issued >= issued && stored.issued.0 <= latest) {
            return Ok(false);
        }

        if let Some(stored) = &stored {
            self.destroy_contacts_data_key(hub, stored)?;
        }
        let context = encryption_context(hub);
        let sealed = self.keys.data_keys()?.encrypt(&[(context.as_slice(), card)])?;
        let (id, ciphertext) = sealed.into_iter().next().ok_or(StoreError::Inconsistent { what: "contact" })?;
        self.write_and_compact_contacts(hub, &ContactsRow { issued, data_key: Some(id), ciphertext })?;
        Ok(true)
    }

    /// All cards, by ascending hub id. Skips cards whose data key is missing, as can happen after a restore.
    pub fn contacts(&self) -> Result<Vec<StoredContacts>> {
        let mut cards = Vec::new();
        for row in self.db.scan(Cf::Contact, &[], None) {
            let (key, value) = row?;
            let hub = HubId::try_from(&*key).map_err(|_| StoreError::Inconsistent { what: "contact" })?;
            let stored: ContactsRow = decode_row(Cf::Contact, &value)?;
            cards.extend(self.decrypt_contacts(&hub, &stored)?.map(|card| StoredContacts {
                hub,
                issued: stored.issued,
                card,
            }));
        }
        Ok(cards)
    }

    /// Destroys a hub's card.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn erase_contacts(&self, hub: &HubId) -> Result<()> {
        let _commit = self.db.lock_commit();
        let Some(stored) = self.db.get_row::<ContactsRow>(Cf::Contact, Key::from_hub(hub))? else { return Ok(()) };
        if stored.data_key.is_none() {
            return Ok(());
        }
        self.destroy_contacts_data_key(hub, &stored)?;
        self.write_and_compact_contacts(
            hub,
            &ContactsRow { issued: stored.issued, data_key: None, ciphertext: Vec::new() },
        )
    }

    fn decrypt_contacts(&self, hub: &HubId, stored: &ContactsRow) -> Result<Option<Zeroizing<Vec<u8>>>> {
        let Some(id) = stored.data_key else { return Ok(None) };
        self.keys.data_keys()?.decrypt_own(id, &encryption_context(hub), &stored.ciphertext)
    }

    fn destroy_contacts_data_key(&self, hub: &HubId, stored: &ContactsRow) -> Result<()> {
        if self.decrypt_contacts(hub, stored)?.is_some() {
            self.keys.data_keys()?.destroy(stored.data_key.as_slice())?;
        }
        Ok(())
    }

    fn write_and_compact_contacts(&self, hub: &HubId, row: &ContactsRow) -> Result<()> {
        self.db.write(|batch| batch.put_row(Cf::Contact, Key::from_hub(hub), row))?;
        self.db.compact(Cf::Contact, hub.as_bytes());
        Ok(())
    }
}

fn encryption_context(hub: &HubId) -> Vec<u8> {
    AT_REST.message(&[b"contacts", hub.as_bytes()])
}
