//! Quality checks before a release: likely false positives, and missing fields.

mod demands;
mod indicator;
mod lists;
pub mod report;

use cresset_interop::benign::Guard;
use cresset_interop::observable::values_in;
use cresset_interop::warninglist::WarningLists;
use cresset_policy::ReleasePlan;
use cresset_policy::render::kind_name;
use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::schema::Schema;

use crate::config::{PublishConfig, QualityRequirements};
use crate::review::quality::report::{GuardedValue, ListedValue, QualityFindings};

pub use lists::{LoadWarningListsError, list_files};

const LISTED_MAX: usize = 1_000;

/// The checks, as `[publish]` sets them.
#[derive(Debug)]
pub struct QualityChecks {
    lists: WarningLists,
    /// The hold window of an ordinary publish, in seconds.
    hold_s: u64,
    hold_listed_s: u64,
    demands: QualityRequirements,
}

impl QualityChecks {
    /// Reads the warning lists.
    pub fn load(settings: &PublishConfig) -> Result<Self, LoadWarningListsError> {
        let lists = settings.warninglists.as_deref().map(lists::read).transpose()?.unwrap_or_default();
        let demands = settings.quality.clone();
        Ok(Self { lists, hold_s: settings.hold, hold_listed_s: settings.hold_listed, demands })
    }

    /// The warning lists named in the configuration, without those added by `cresset benign import`.
    pub fn lists(&self) -> &WarningLists {
        &self.lists
    }

    /// Checks an object's quality. Only released parts are compared with the benign values and warning lists.
    pub fn examine(
        &self,
        guard: &Guard,
        schema: &dyn Schema,
        object: &CtiObject,
        plan: &ReleasePlan,
    ) -> QualityFindings {
        let mut released: Vec<u32> = plan.views.iter().flat_map(|view| view.units.iter().copied()).collect();
        released.sort_unstable();
        released.dedup();
        let mut quality = QualityFindings { lacks: self.demands.lacks(schema, object), ..QualityFindings::default() };
        for (position, unit) in object.units.numbered(&released) {
            let position: usize = position as usize;
            let unit: &Unit = &unit;
            let listed = listed(guard.warning_lists(), schema, position, unit);
            if !listed.is_empty() {
                let room = LISTED_MAX - quality.listed.len();
                quality.listed.extend(listed.into_iter().take(room));
            } else if quality.guarded.len() < LISTED_MAX
                && let Some((value, reason)) = guard.check_unit(schema, unit)
            {
                quality.guarded.push(GuardedValue { position, value: value.to_string(), reason: reason.to_string() });
            }
        }
        quality
    }

    /// The requirements as text, to detect that they changed.
    pub fn demands_in_words(&self) -> String {
        format!("{:?}", self.demands)
    }

    /// What the object lacks, if that is a reason to refuse it.
    pub fn refusal(&self, quality: &QualityFindings) -> Option<String> {
        let lacks = quality.lacks.iter().map(|lack| lack.what.as_str()).collect::<Vec<_>>();
        (self.demands.are_required() && !lacks.is_empty()).then(|| lacks.join("; "))
    }

    /// The hold window in seconds. A warning list match extends it. Built-in benign values do not: every hub filters those.
    pub(crate) fn window_s<'a>(&self, mut objects: impl Iterator<Item = &'a QualityFindings>) -> u64 {
        let is_listed = objects.any(|quality| !quality.listed.is_empty());
        if is_listed { self.hold_s.max(self.hold_listed_s) } else { self.hold_s }
    }
}

/// Checks only indicators meant for detection, because contextual data may legitimately contain harmless values.
fn listed(lists: &WarningLists, schema: &dyn Schema, position: usize, unit: &Unit) -> Vec<ListedValue> {
    if lists.is_empty() || !schema.is_for_detection(unit) {
        return Vec::new();
    }
    let label = || format!("{} {}", kind_name(unit.kind), unit.type_name);
    let of_value = |value: String| {
        let found = lists.find(&unit.type_name, &value).into_iter();
        found.map(|found| (found.list.name.clone(), found.entry)).collect::<Vec<_>>()
    };
    let entries = values_in(schema, unit).flat_map(of_value);
    entries.map(|(list, entry)| ListedValue { position, label: label(), list, entry }).collect()
}

#[cfg(test)]
mod tests;
