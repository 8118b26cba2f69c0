//! Quality checks before a release: likely false positives, and missing fields.

mod indicator;
mod lists;
pub mod report;
mod requirements;

use cresset_interop::benign::Guard;
use cresset_interop::observable::values_in;
use cresset_interop::warninglist::WarningLists;
use cresset_policy::ReleasePlan;
use cresset_policy::render::kind_name;
use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::schema::Schema;

use crate::config::{PublishConfig, QualityRequirements};
use crate::review::quality::report::{GuardedValue, ListedValue, QualityFindings};

pub use lists::{LoadWarningListsError, find_warning_list_files};

pub(crate) const LISTED_MAX: usize = 1_000;

/// The checks, as `[publish]` sets them.
#[derive(Debug)]
pub struct QualityChecks {
    lists: WarningLists,
    /// The hold window of an ordinary publish, in seconds.
    hold_s: u64,
    hold_listed_s: u64,
    requirements: QualityRequirements,
}

impl QualityChecks {
    /// Reads the warning lists.
    pub fn load(settings: &PublishConfig) -> Result<Self, LoadWarningListsError> {
        let lists = match &settings.warninglists {
            Some(directory) => lists::load_warning_lists(directory)?,
            None => WarningLists::default(),
        };
        let demands = settings.quality.clone();
        Ok(Self { lists, hold_s: settings.hold, hold_listed_s: settings.hold_listed, requirements: demands })
    }

    /// The warning lists named in the configuration, without those added by `cresset blocklist benign import`.
    pub fn lists(&self) -> &WarningLists {
        &self.lists
    }

    /// Checks an object's quality. Only released parts are compared with the benign values and warning lists.
    pub fn check_object(
        &self,
        guard: &Guard,
        schema: &dyn Schema,
        object: &CtiObject,
        plan: &ReleasePlan,
    ) -> QualityFindings {
        let mut released: Vec<u32> = plan.views.iter().flat_map(|view| view.units.iter().copied()).collect();
        released.sort_unstable();
        released.dedup();

        let mut findings = QualityFindings {
            lacks: self.requirements.find_unmet_requirements(schema, object),
            ..QualityFindings::default()
        };
        for (position, unit) in object.units.numbered(&released) {
            // Report a unit's values that are on a warning list or, failing that, a benign one.
            let position = position as usize;
            let listed = find_warning_list_matches(guard.warning_lists(), schema, position, &unit);
            if !listed.is_empty() {
                let room = LISTED_MAX - findings.listed.len();
                findings.listed.extend(listed.into_iter().take(room));
            } else if findings.guarded.len() < LISTED_MAX
                && let Some((value, reason)) = guard.check_unit(schema, &unit)
            {
                findings.guarded.push(GuardedValue { position, value: value.to_string(), reason: reason.to_string() });
            }
        }

        findings
    }

    /// The requirements as text, to detect that they changed.
    pub fn describe_requirements(&self) -> String {
        format!("{:?}", self.requirements)
    }

    /// What the object lacks, if that is a reason to refuse it.
    pub fn refusal_reason(&self, quality: &QualityFindings) -> Option<String> {
        let lacks = quality.lacks.iter().map(|lack| lack.what.as_str()).collect::<Vec<_>>();
        (self.requirements.is_enforced() && !lacks.is_empty()).then(|| lacks.join("; "))
    }

    /// The hold window in seconds. A warning list match extends it. Built-in benign values do not: every hub filters those.
    pub(crate) fn hold_window_s<'a>(&self, mut objects: impl Iterator<Item = &'a QualityFindings>) -> u64 {
        let is_listed = objects.any(|quality| !quality.listed.is_empty());
        if is_listed { self.hold_s.max(self.hold_listed_s) } else { self.hold_s }
    }
}

/// Checks only indicators meant for detection, because contextual data may legitimately contain harmless values.
fn find_warning_list_matches(
    lists: &WarningLists,
    schema: &dyn Schema,
    position: usize,
    unit: &Unit,
) -> Vec<ListedValue> {
    if lists.is_empty() || !schema.is_for_detection(unit) {
        return Vec::new();
    }

    let mut matches = Vec::new();
    for value in values_in(schema, unit) {
        for found in lists.find(&unit.type_name, &value) {
            let label = format!("{} {}", kind_name(unit.kind), unit.type_name);
            matches.push(ListedValue { position, label, list: found.list.name.clone(), entry: found.entry });
        }
    }
    matches
}

#[cfg(test)]
mod tests;
