//! Tells a PAP that an author has stated from the PAP:AMBER that is assumed without one.

use std::collections::HashSet;

use cresset_interop::indicator::Indicator;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::signs::unit_states_pap_amber;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::marking::Pap;

use crate::access::AuthorisedView;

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
