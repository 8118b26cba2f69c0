//! For whom a document is published.

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;

use crate::catalog::Catalog;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Hub(HubId),
    Operator,
    Organisation(ObjectUuid),
}

impl Owner {
    pub(super) fn of(catalog: &Catalog, object: &ObjectUuid) -> Result<Self, StoreError> {
        if let Some(record) = catalog.versions(object)?.iter().find(|record| record.origin != catalog.me) {
            return Ok(Self::Hub(record.origin));
        }
        let row = catalog.store.cursor(&format!("submission-owner/{}", object.hyphenated()))?;
        let organisation = row.and_then(|row| row.first_chunk().copied());
        Ok(organisation.map_or(Self::Operator, |uuid| Self::Organisation(ObjectUuid(uuid))))
    }

    pub(super) fn may_change(self, owner: Self) -> bool {
        self == owner || matches!((self, owner), (Self::Operator, Self::Organisation(_)))
    }
}
