//! The format-independent representation of a threat intelligence (CTI) object, on which policy operates.

use minicbor::{Decode, Encode};

use crate::ids::{ObjectUuid, ObjectVersion};
use crate::object::marking::{Marking, Tlp};
pub use crate::object::unit::{
    Attribute, Path, PathStep, Unit, UnitKind, path_bytes, path_bytes as path_octets, path_keys,
};
use crate::object::units::Units;

/// What sort of information an object is, as far as its handling depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum ObjectKind {
    /// Threat intelligence: indicators, reports, advisories, detection rules.
    #[default]
    #[n(0)]
    Intelligence,
    /// Raw telemetry: flows, logs, sensor events.
    #[n(1)]
    Telemetry,
    /// An incident, notified by its victim.
    #[n(2)]
    VictimNotification,
}

/// An object of any format, parsed by its owner: what policy decides on and the attribute tree commits to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CtiObject {
    /// Identifies the object, together with the origin's log.
    pub uuid: ObjectUuid,
    /// Ascending per origin (MISP: the event's `timestamp`).
    pub version: ObjectVersion,
    /// For example `application/vnd.misp.event+json`.
    pub media_type: String,
    /// What sort of information it is.
    pub kind: ObjectKind,
    /// The producer: a MISP organisation UUID, STIX identity, CSAF publisher namespace or IntelMQ feed name. Selects the default
    /// TLP.
    pub source: Option<String>,
    /// Marking of the container itself.
    pub marking: Marking,
    /// Units in document order; the first is the container.
    pub units: Units,
    /// SHA-256 of the original document under the NATIVE domain. The document itself never leaves the hub.
    pub native_digest: [u8; 32],
}

impl CtiObject {
    /// The strictest combination of the object's and all units' markings.
    pub fn strictest_marking(&self) -> Marking {
        self.units.markings().fold(self.marking.clone(), |all, marking| all.merge(marking))
    }

    /// Applies the source's agreed default TLP to all unlabelled units. TLP:CLEAR is ignored.
    ///
    /// Call this before planning and before building the tree, so that both see the same markings. It does nothing without a
    /// `source`, so that a copy of another hub's object never gets a wider TLP.
    pub fn default_tlp(&mut self, agreed: Tlp) {
        if self.source.is_none() {
            return;
        }
        self.marking = self.marking.with_default_tlp(agreed);
        if self.units.markings().any(|marking| marking.tlp_is_default) {
            self.units.change(|unit| unit.marking = unit.marking.with_default_tlp(agreed));
        }
    }
}
