//! The growth limit as an obstacle to a report.

use std::collections::BTreeSet;

use cresset_interop::blocklist;
use cresset_interop::indicator::Indicator;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::assessment::ExclusionReason;
use super::verdict::Use;
use crate::access::{HeldBackObjects, Reader};

/// What the growth limit holds back at one time, as far as it matters for one use.
pub struct GrowthCheck(HeldBackObjects);

impl GrowthCheck {
    /// Asks the block lists. Blocks.
    pub fn load(reader: &Reader<'_>, usage: Use) -> Result<Self, StoreError> {
        Ok(Self(reader.list_held_back(usage == Use::Block)?))
    }

    /// Why an object's value, in canonical form, is held back, if it is.
    pub fn find_obstacle(&self, object: &ObjectUuid, value: &str) -> Option<ExclusionReason> {
        let held = self.0.get(object).filter(|held| (held.has_value)(value))?;
        Some(if held.is_rejected { ExclusionReason::Rejected } else { ExclusionReason::Waiting })
    }

    /// Like [`Self::find_obstacle`], for any value of an indicator.
    pub(super) fn check_indicator(&self, object: &ObjectUuid, indicator: &Indicator) -> Option<ExclusionReason> {
        if !self.0.contains_key(object) {
            return None;
        }
        blocklist::values(indicator).iter().find_map(|value| self.find_obstacle(object, &value.text))
    }

    /// Whether some values of an object wait for an operator.
    pub fn is_waiting(&self, object: &ObjectUuid) -> bool {
        self.0.get(object).is_some_and(|held| !held.is_rejected)
    }

    /// Whether an operator has rejected some values of an object.
    pub(super) fn is_rejected(&self, object: &ObjectUuid) -> bool {
        self.0.get(object).is_some_and(|held| held.is_rejected)
    }

    /// The objects with rejected values, hidden ones included. Never to be served.
    pub fn list_rejected(&self) -> BTreeSet<ObjectUuid> {
        self.0.keys().copied().filter(|object| self.is_rejected(object)).collect()
    }
}
