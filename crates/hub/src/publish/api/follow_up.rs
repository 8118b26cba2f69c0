//! Publishes alerts and messages without a hold window or review, marked at least as strictly as the object they refer to.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::publish::plan::suppressed;
use crate::publish::release::report::describe_outcome;
use crate::publish::response::LeafState;
use crate::publish::versions::history::PublishedVersion;
use crate::publish::{
    PlannedPublish, Publisher, execute_plans, parse_single_object_with_warnings, plan_already_marked_object,
};

impl Publisher {
    /// Plans a document of one object, with `floor` merged into the marking of every unit. It blocks.
    pub fn plan_with_minimum_marking(
        &self,
        document: &[u8],
        floor: Option<&Marking>,
        parameters: &PublishParameters,
    ) -> Result<PlannedPublish, ServiceError> {
        let mut parsed =
            parse_single_object_with_warnings(self, self.find_format(parameters.media_type.as_deref()), document)?;
        if let Some(floor) = floor {
            let object = &mut parsed.object;
            object.marking = object.marking.merge(floor);
            object.units.change(|unit| unit.marking = unit.marking.merge(floor));
        }
        let planned = plan_already_marked_object(self, parsed, parameters)?.pop();
        planned.ok_or_else(|| ServiceError::internal("an object has no plan"))
    }

    /// Releases a plan and waits for the log, unless it has something that is on the suppression list. It blocks.
    ///
    /// Returns the state of the release's leaf, if it has one. Nothing leaves the hub while that is pending.
    pub fn release_now(
        &self,
        mut planned: PlannedPublish,
        parameters: &PublishParameters,
    ) -> Result<Option<LeafState>, ServiceError> {
        self.check_may_publish()?;
        suppressed::screen_and_schedule_withdrawals(self, std::slice::from_mut(&mut planned), None)?;

        let mut state = None;
        for outcome in execute_plans(self, vec![planned], parameters) {
            let object = describe_outcome(self, outcome).map_err(|(_, error)| error)?;
            state = object.release.map(|leaf| leaf.state);
        }
        Ok(state)
    }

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

    /// Fails if an input of a local object was withdrawn or restricted, so that the object is about to be withdrawn too.
    pub fn check_inputs_still_hold(&self, id: &ObjectUuid) -> Result<(), ServiceError> {
        let (parsed, parameters) = PublishedVersion::load_newest(self, id)?.to_object_and_parameters()?;
        let plans = plan_already_marked_object(self, parsed, &parameters)?;
        Ok(plans.iter().try_for_each(suppressed::check_content_and_inputs)?)
    }

    /// The addressing of the latest release of a local object.
    pub fn load_last_parameters(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        Ok(PublishedVersion::load_newest(self, id)?.to_object_and_parameters()?.1)
    }
}
