//! An object's journey: the logged steps from its release to its erasure, as far as the bundles reveal them.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LogId, ObjectUuid, ObjectVersion};
use serde::Serialize;

/// Maximum number of objects in a report. Further ones are only counted.
const JOURNEYS_MAX: usize = 10_000;
/// Maximum number of steps in a journey. Further ones are only counted.
pub const STEPS_MAX: usize = 512;

/// The journey of one version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ObjectJourney {
    /// UUID of the object.
    pub object: String,
    pub version: u64,
    /// The log that publishes it.
    pub log: String,
    /// The steps, grouped by log, starting with the owner's.
    pub steps: Vec<JourneyStep>,
    /// The number of steps omitted because of the limit.
    pub steps_omitted: u64,
}

/// One step of a journey, from a leaf or from a statement that a leaf commits to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JourneyStep {
    /// The domain of the hub that logged the step, or the log id if no roster lists the log.
    pub by: String,
    /// The leaf index in that hub's log.
    pub index: u64,
    /// The time of the step, by that hub's clock.
    pub time: u64,
    /// A description of the step.
    pub what: String,
}

/// All journeys, indexed by object version and by leaf.
#[derive(Clone, Debug, Default)]
pub(crate) struct JourneyIndex {
    by_object: BTreeMap<ObjectKey, ObjectJourney>,
    by_leaf: BTreeMap<(LogId, u64), ObjectKey>,
    omitted: u64,
}

pub(crate) type ObjectKey = (LogId, ObjectUuid, ObjectVersion);

impl JourneyIndex {
    /// Whether the object has a journey, or there is room for one. If not, its step counts as omitted.
    pub(crate) fn admit_step(&mut self, key: &ObjectKey) -> bool {
        let has_room = self.by_object.len() < JOURNEYS_MAX || self.by_object.contains_key(key);
        self.omitted += u64::from(!has_room);
        has_room
    }

    /// Adds a leaf of the owner's log, after [`Self::admit_step`].
    pub(crate) fn add_owner_step(&mut self, key: ObjectKey, step: JourneyStep) {
        self.by_leaf.insert((key.0, step.index), key);
        let journey = self.by_object.entry(key).or_insert_with(|| ObjectJourney {
            object: key.1.hyphenated(),
            version: key.2.0,
            log: key.0.to_string(),
            steps: Vec::new(),
            steps_omitted: 0,
        });
        journey.add_step(step);
    }

    /// Removes the object's journey if its only step is the RELEASE. Returns whether the object now has no journey.
    pub(crate) fn remove_release_only_journey(&mut self, key: &ObjectKey) -> bool {
        match self.by_object.get(key).map(|journey| journey.steps.as_slice()) {
            Some([release]) => {
                self.by_leaf.remove(&(key.0, release.index));
                self.by_object.remove(key);
                true
            }
            steps => steps.is_none(),
        }
    }

    pub(crate) fn find_object(&self, log: &LogId, index: u64) -> Option<ObjectKey> {
        self.by_leaf.get(&(*log, index)).copied()
    }

    /// Adds a step to the journey of the object that leaf `target` of `log` publishes.
    pub(crate) fn add_step_for_leaf(&mut self, log: &LogId, target: u64, step: JourneyStep) {
        let key = self.find_object(log, target);
        if let Some(journey) = key.and_then(|key| self.by_object.get_mut(&key)) {
            journey.add_step(step);
        }
    }

    /// Returns the sorted journeys, and the number of leaves omitted.
    pub(crate) fn into_parts(self) -> (Vec<ObjectJourney>, u64) {
        (self.by_object.into_values().collect(), self.omitted)
    }
}

impl ObjectJourney {
    fn add_step(&mut self, step: JourneyStep) {
        if self.steps.len() < STEPS_MAX {
            self.steps.push(step);
        } else {
            self.steps_omitted += 1;
        }
    }
}

/// Recipients' statements about objects (such as receipts), buffered until every log has been replayed.
#[derive(Default)]
pub(crate) struct DeferredStatements {
    list: Vec<(LogId, u64, JourneyStep)>,
    /// How many statements about each leaf did not fit into `list`.
    omitted: BTreeMap<(LogId, u64), u64>,
}

const STATEMENTS_MAX: usize = 200_000;

impl DeferredStatements {
    pub(crate) fn add(&mut self, log: LogId, index: u64, step: JourneyStep) {
        if self.list.len() < STATEMENTS_MAX {
            self.list.push((log, index, step));
        } else {
            *self.omitted.entry((log, index)).or_default() += 1;
        }
    }

    /// Adds the statements to their objects' journeys, and counts there those that were not kept.
    pub(crate) fn move_into(self, journeys: &mut JourneyIndex) {
        for (log, index, step) in self.list {
            journeys.add_step_for_leaf(&log, index, step);
        }

        for (leaf, count) in self.omitted {
            if let Some(key) = journeys.by_leaf.get(&leaf)
                && let Some(journey) = journeys.by_object.get_mut(key)
            {
                journey.steps_omitted += count;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journey_counts_the_statements_beyond_the_limit() {
        let log = LogId([1; 32]);
        let mut journeys = JourneyIndex::default();
        journeys.add_owner_step(
            (log, ObjectUuid([2; 16]), ObjectVersion(1)),
            JourneyStep { by: String::new(), index: 7, time: 0, what: String::new() },
        );

        let mut statements = DeferredStatements::default();
        for target in std::iter::repeat_n(3, STATEMENTS_MAX - 1).chain([7, 7, 7]) {
            statements.add(log, target, JourneyStep { by: String::new(), index: 0, time: 0, what: String::new() });
        }
        statements.move_into(&mut journeys);

        let journey = &journeys.into_parts().0[0];
        assert_eq!((journey.steps.len(), journey.steps_omitted), (2, 2));
    }
}
