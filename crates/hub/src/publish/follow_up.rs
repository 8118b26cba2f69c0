//! Publishes alerts and messages without a hold window or review, marked at least as strictly as the object they refer to.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::{Marking, Tlp};

use super::history::PublishedVersion;
use super::report::outcome_answer;
use super::{PlannedPublish, Publisher, execute, plan_as_marked, read_with_warnings, returning};
use crate::error::ServiceError;
use crate::order::PublishParameters;

impl Publisher {
    /// Plans a document of one object, with `floor` merged into the marking of every unit. It blocks.
    pub fn plan_above(
        &self,
        document: &[u8],
        floor: Option<&Marking>,
        order: &PublishParameters,
    ) -> Result<PlannedPublish, ServiceError> {
        let mut parsed = read_with_warnings(self, self.format(order.media_type.as_deref()), document)?;
        if let Some(floor) = floor {
            let object = &mut parsed.object;
            object.marking = object.marking.merge(floor);
            object.units.change(|unit| unit.marking = unit.marking.merge(floor));
        }
        let planned = plan_as_marked(self, parsed, order)?.pop();
        planned.ok_or_else(|| ServiceError::internal("an object has no plan"))
    }

    /// Releases a plan and waits for the log, unless it has something that is on the suppression list. It blocks.
    pub fn release_now(&self, mut planned: PlannedPublish, order: &PublishParameters) -> Result<(), ServiceError> {
        self.check_may_publish()?;
        returning::screen_release(self, std::slice::from_mut(&mut planned), None)?;
        let mut outcomes = execute(self, vec![planned], order).into_iter();
        outcomes.try_for_each(|outcome| outcome_answer(self, outcome).map(drop).map_err(|(_, error)| error))
    }

    /// The recipients of `unit` (default: the top-level unit) in a local object's newest version, with the strictest TLP each got.
    pub fn holders(&self, id: &ObjectUuid, unit: Option<&ObjectUuid>) -> Result<BTreeMap<HubId, Tlp>, ServiceError> {
        let published = PublishedVersion::find(self, id)?;
        let mut labels = Vec::new();
        let mut position = unit.is_none().then_some(0);
        for (number, known) in (0u32..).zip(published.units.iter()) {
            labels.push(known.marking.tlp);
            position = position.or((known.uuid.as_ref() == unit).then_some(number));
        }
        let mut holders = BTreeMap::new();
        for release in &published.releases {
            for (at, recipient) in release.table.recipients.iter().enumerate() {
                let given = release.given(at);
                if position.is_some_and(|position| given.contains(&position)) {
                    let strictest = holders.entry(recipient.hub).or_insert(Tlp::Clear);
                    *strictest =
                        given.iter().filter_map(|unit| labels.get(*unit as usize)).fold(*strictest, |a, b| a.max(*b));
                }
            }
        }
        Ok(holders)
    }

    /// The addressing of the latest release of a local object.
    pub fn last_order(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        Ok(PublishedVersion::find(self, id)?.again()?.1)
    }
}
