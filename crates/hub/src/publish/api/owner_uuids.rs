//! UUIDs with an embedded MAC of the owning organisation, so that ownership survives when objects are recovered from other hubs.

use cresset_protocol::ids::ObjectUuid;

use crate::publish::Publisher;

/// Bytes of a UUID that are random; the others are a MAC, which looks random too.
const RANDOM_BYTES: usize = 10;

impl Publisher {
    /// A UUID of version 4 for a new object of an organisation.
    pub fn mint_uuid(&self, organisation: &ObjectUuid) -> ObjectUuid {
        self.embed_mac(uuid::Uuid::new_v4().into_bytes(), organisation)
    }

    /// Whether [`Self::mint_uuid`] made a UUID for this organisation.
    pub fn was_minted_for(&self, uuid: &ObjectUuid, organisation: &ObjectUuid) -> bool {
        self.embed_mac(uuid.0, organisation) == *uuid
    }

    fn embed_mac(&self, mut uuid: [u8; 16], organisation: &ObjectUuid) -> ObjectUuid {
        let (random, end) = uuid.split_at_mut(RANDOM_BYTES);
        let mac = self.suppressions.key.digest("owner", &[&*random, &organisation.0[..]].concat());
        end.iter_mut().zip(mac.to_be_bytes()).for_each(|(byte, of_mac)| *byte = of_mac);
        ObjectUuid(uuid)
    }
}
