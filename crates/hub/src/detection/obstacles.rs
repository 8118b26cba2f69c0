//! What keeps a report from counting: the growth limit, and a PAP that its author has stated.
//!
//! The PAP:AMBER that is assumed without a label is no obstacle.

use std::collections::{BTreeSet, HashSet};

use cresset_interop::blocklist;
use cresset_interop::indicator::Indicator;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::signs::unit_states_pap_amber;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::marking::Pap;
use cresset_provenance::StoreError;

use super::assessment::ExclusionReason;
use super::verdict::Use;
use crate::access::{AuthorisedView, HeldBackObjects, Reader};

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

/// The indicators of an object whose PAP:AMBER is stated.
pub(super) enum StatedAmber {
    Nowhere,
    /// The events of an IntelMQ batch are unrelated, so each speaks only for itself.
    InEvents(HashSet<ObjectUuid>),
    Everywhere,
}

impl StatedAmber {
    pub(super) fn from_view(authorised: &AuthorisedView) -> Self {
        if !authorised.grant().states_pap_amber() {
            return Self::Nowhere;
        }
        let view = authorised.view();
        if view.share().media_type != INTELMQ_MEDIA_TYPE {
            return Self::Everywhere;
        }

        let stating = view.units().iter().filter(|unit| unit_states_pap_amber(unit));
        match stating.map(|unit| find_event_id(&unit)).collect::<Option<HashSet<_>>>() {
            Some(events) if !events.is_empty() => Self::InEvents(events),
            _ => Self::Everywhere,
        }
    }

    /// The indicator's PAP, if it is stated and forbids blocking.
    pub(super) fn find_forbidding_pap(&self, indicator: &Indicator) -> Option<Pap> {
        let pap = indicator.marking.pap;
        let is_amber_stated = match self {
            Self::Nowhere => false,
            Self::InEvents(events) => events.contains(&indicator.uuid),
            Self::Everywhere => true,
        };
        (pap == Pap::Red || (pap == Pap::Amber && is_amber_stated)).then_some(pap)
    }
}

/// The IntelMQ event that a unit belongs to, which is the second step of its fields' paths.
fn find_event_id(unit: &Unit) -> Option<ObjectUuid> {
    let PathStep::Uuid(id) = unit.attributes.first()?.path.get(1)? else { return None };
    Some(ObjectUuid(*id))
}
