//! The CTI object: what any format becomes before policy sees it.

use minicbor::{Decode, Encode};

use crate::ids::{ObjectUuid, ObjectVersion};
use crate::object::marking::{Marking, Tlp};
pub use crate::object::unit::{Attribute, Path, PathStep, Unit, UnitKind, path_octets};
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
    /// Identity together with the origin's log.
    pub uuid: ObjectUuid,
    /// Ascending per origin (MISP: the event's `timestamp`).
    pub version: ObjectVersion,
    /// For example `application/vnd.misp.event+json`.
    pub media_type: String,
    /// What sort of information it is.
    pub kind: ObjectKind,
    /// Who made it, in the format's words: the UUID of a MISP organisation, a STIX identity, a CSAF publisher's namespace, the
    /// name of an IntelMQ feed. Defaults for unlabelled content are agreed by source.
    pub source: Option<String>,
    /// Marking of the container itself.
    pub marking: Marking,
    /// Units in document order; the first is the container.
    pub units: Units,
    /// SHA-256 with the NATIVE domain over the native bytes, which stay at home.
    pub native_digest: [u8; 32],
}

impl CtiObject {
    /// A marking that allows no more than any unit's.
    pub fn strictest_marking(&self) -> Marking {
        self.units.markings().fold(self.marking.clone(), |all, marking| all.merge(marking))
    }

    /// Gives every unit whose TLP nobody stated the one that was agreed for the source. CLEAR cannot be agreed.
    ///
    /// Before the object is planned and committed to: both have to see the same markings. What is not known to be from a source has no
    /// agreed TLP, so that nobody's copy of somebody else's object gets a wider one.
    pub fn default_tlp(&mut self, agreed: Tlp) {
        if self.source.is_none() {
            return;
        }
        self.marking = self.marking.defaulting_to(agreed);
        if self.units.markings().any(|marking| marking.tlp_is_default) {
            self.units.change(|unit| unit.marking = unit.marking.defaulting_to(agreed));
        }
    }
}
