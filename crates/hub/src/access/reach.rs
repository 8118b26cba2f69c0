//! How far an object went. Its marking does not say so: `--only` and national policy also limit the recipients.

use std::collections::BTreeSet;

use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::object::cti::ObjectKind;
use cresset_provenance::StoreError;

use super::decision::Grant;
use super::handle::ObjectHandle;
use super::reader::Reader;
use crate::catalog::lineage;

impl Reader<'_> {
    /// Whether a version is intelligence that was given to every hub that may receive anything now. `None` while this hub's mirror of
    /// the origin's log lacks its entry. An audience whose members an earlier release did not record counts as all hubs.
    pub fn went_to_all(&self, handle: &ObjectHandle, grant: &Grant) -> Result<Option<bool>, StoreError> {
        let local = &self.access.log;
        let Some(record) = handle.record.as_deref().filter(|_| grant.profile.kind == ObjectKind::Intelligence) else {
            return Ok(Some(false));
        };
        let hubs: BTreeSet<_> = if handle.origin == local.me {
            self.access.catalog.views_of(record)?.into_iter().flat_map(|view| view.hubs).collect()
        } else {
            let log = record.object.log;
            let entry = match local.store.logs.entry(&log, record.object.index) {
                Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => return Ok(None),
                entry => entry?,
            };
            let Some(wire) = &entry.header else { return Ok(Some(false)) };
            let Ok(header) = EnvelopeHeader::from_wire(wire, &local.consortium, &log) else { return Ok(Some(false)) };
            let Addressing::Audience { audience } = &header.terms().addressing else { return Ok(Some(false)) };
            let members = lineage::members(&local.store, &log, audience)?;
            if members.is_empty() {
                return Ok(Some(true));
            }
            members
        };
        let snapshot = local.membership.snapshot();
        let mut others = snapshot.roster.active_hubs().map(|hub| hub.id).filter(|hub| snapshot.may_receive(hub));
        Ok(Some(others.all(|hub| hub == handle.origin || hub == local.me || hubs.contains(&hub))))
    }
}
