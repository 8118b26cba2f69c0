//! Publishes alerts and messages without a hold window or review, marked at least as strictly as the object they refer to.

use crate::publish::release::decide::Submission;
use crate::publish::release::dispatch::submit_plans;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Marking;

use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::publish::plan::suppressed;
use crate::publish::release::report::describe_outcome;
use crate::publish::response::{LeafState, PublishedObject};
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

    /// Commits the plan of a follow-up's `document`, or lets it wait for a second person or the start-up check. It blocks.
    pub fn release_or_wait(
        &self,
        document: Vec<u8>,
        mut planned: PlannedPublish,
        parameters: &PublishParameters,
        author: Option<u32>,
    ) -> Result<PublishedObject, ServiceError> {
        self.check_may_publish()?;
        suppressed::screen_and_schedule_withdrawals(self, std::slice::from_mut(&mut planned), None)?;

        let floor = planned.parsed.object.marking.clone();
        let awaits_signing = !self.log.is_gate_open();
        let submission = Submission { awaits_signing, ..Submission::immediate(parameters, author) };
        let mut response = submit_plans(self, &document.into(), vec![planned], submission, Some(&floor))?;
        response.objects.pop().ok_or_else(|| ServiceError::internal("an object has no outcome"))
    }

    /// Releases a plan that cannot wait, and waits for the log, unless it has something that is on the suppression list. It blocks.
    ///
    /// Returns the state of the release's leaf, if it has one. Nothing leaves the hub while that is pending.
    pub fn release_now(&self, mut planned: PlannedPublish) -> Result<Option<LeafState>, ServiceError> {
        self.check_may_publish()?;
        suppressed::screen_and_schedule_withdrawals(self, std::slice::from_mut(&mut planned), None)?;

        let mut state = None;
        for outcome in execute_plans(self, vec![planned]) {
            match describe_outcome(self, outcome) {
                (object, None) => state = object.release.map(|leaf| leaf.state),
                (_, Some(error)) => return Err(error),
            }
        }
        Ok(state)
    }

    /// Fails if an input of a local object was withdrawn or restricted, so that the object is about to be withdrawn too.
    pub fn check_inputs_still_hold(&self, id: &ObjectUuid) -> Result<(), ServiceError> {
        let (parsed, parameters) = PublishedVersion::load_newest(self, id)?.to_object_and_parameters()?;
        let plans = plan_already_marked_object(self, parsed, &parameters)?;
        Ok(plans.iter().try_for_each(suppressed::check_content_and_inputs)?)
    }
}
