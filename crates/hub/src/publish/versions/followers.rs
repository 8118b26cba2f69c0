//! Decides who gets a follow-up of a local object.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;

use super::history::PublishedVersion;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::publish::Publisher;

impl Publisher {
    /// The recipients of `unit` (default: the top-level unit) in a local object's newest version, with the strictest TLP each got.
    pub fn find_unit_recipients(
        &self,
        id: &ObjectUuid,
        unit: Option<&ObjectUuid>,
    ) -> Result<BTreeMap<HubId, Tlp>, ServiceError> {
        let published = PublishedVersion::load_newest(self, id)?;

        let mut labels = Vec::new();
        let mut unit_position = if unit.is_none() { Some(0) } else { None };
        for (position, candidate) in (0u32..).zip(published.units.iter()) {
            labels.push(candidate.marking.tlp);
            if unit_position.is_none() && candidate.uuid.as_ref() == unit {
                unit_position = Some(position);
            }
        }
        let Some(unit_position) = unit_position else { return Ok(BTreeMap::new()) };

        // The hubs that got the unit at `unit_position`, each with the strictest of the `labels` of the units that came with it.
        let mut holders = BTreeMap::new();
        for release in &published.releases {
            for (index, recipient) in release.table.recipients.iter().enumerate() {
                let given_units = release.released_units(index);
                if !given_units.contains(&unit_position) {
                    continue;
                }

                let given_labels = given_units.iter().filter_map(|position| labels.get(*position as usize));
                let strictest = holders.entry(recipient.hub).or_insert(Tlp::Clear);
                *strictest = given_labels.copied().fold(*strictest, Tlp::max);
            }
        }
        Ok(holders)
    }

    /// The addressing of the latest release of a local object.
    pub fn load_last_parameters(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        Ok(PublishedVersion::load_newest(self, id)?.to_object_and_parameters()?.1)
    }
}
