//! Warns that publishing a version with other options does not replace a publish of it that is on hold.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::ids::HubId;

use super::queue::{self, HoldError};
use crate::publish::response::PublishedObject;
use crate::publish::supersede::outdated_hubs::released_classes;
use crate::publish::{PlannedPublish, Publisher};

/// The numbers of the publishes on hold that give some hub what a new plan does not, by hyphenated UUID.
#[derive(Default)]
pub(in crate::publish) struct StillHeld(BTreeMap<String, BTreeSet<u64>>);

impl StillHeld {
    /// A damaged hold does not stop the new publish.
    pub(in crate::publish) fn find(service: &Publisher, plans: &[PlannedPublish]) -> Self {
        let mut found = Self::default();
        if let Err(error) = found.collect_conflicting_holds(service, plans) {
            tracing::warn!(%error, "cannot compare a publish with those on hold");
        }
        found
    }

    pub(in crate::publish) fn add_warnings(&self, objects: &mut [PublishedObject]) {
        for object in objects {
            for number in self.0.get(&object.uuid).into_iter().flatten() {
                object.warnings.push(format!(
                    "this does NOT replace publish {number}, which has the same version on hold with other recipients or \
                     markings; to keep that one from being sent, run `cresset publish undo {number}`"
                ));
            }
        }
    }

    fn collect_conflicting_holds(&mut self, service: &Publisher, plans: &[PlannedPublish]) -> Result<(), HoldError> {
        let tables = BTreeMap::from_iter(
            plans.iter().map(|planned| ((planned.plan.object, planned.plan.version), &planned.plan.audit)),
        );

        for (number, held) in queue::list(service)? {
            if held.refused.is_some() || !held.objects.iter().any(|object| tables.contains_key(object)) {
                continue;
            }

            let Some((plan, _)) = queue::load_plan_and_document(service, number)? else { continue };
            for table in plan.objects.iter().map(|object| &object.table) {
                if let Some(new) = tables.get(&(table.object, table.version))
                    && !list_released_classes(table).is_subset(&list_released_classes(new))
                {
                    self.0.entry(table.object.hyphenated()).or_default().insert(number.0);
                }
            }
        }
        Ok(())
    }
}

fn list_released_classes(table: &ReleaseAudit) -> BTreeSet<(HubId, &MarkingClass)> {
    let mut grants = BTreeSet::new();
    for (position, recipient) in table.recipients.iter().enumerate() {
        grants.extend(released_classes(table, position).into_iter().map(|class| (recipient.hub, class)));
    }
    grants
}
