//! The destination of a read's results, and the restrictions that it adds to policy.

use std::collections::BTreeSet;

use cresset_policy::{Client, ExportSurface, MarkingClass};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};

use super::lanes::ReadLane;

/// Describes where a [`Reader`](super::Reader)'s results are sent. It can only restrict what policy permits.
///
/// A route declares the destination that applies to callers from this hub's organisation. Policy restricts other callers further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OutputTarget {
    surface: ExportSurface,
    destination: OutputDestination,
    marks: CarriedMarkings,
    lane: ReadLane,
}

/// The markings, other than TLP, that an output format can carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CarriedMarkings {
    /// None, as in a count or a list of values. Exercise data is hidden, because it would look real.
    None,
    /// The output identifies exercise data.
    Exercise,
    /// The whole marking, including an embargo, in a form that its receiver can enforce.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum OutputDestination {
    Staff,
    Machine,
    Outside,
    Assistant,
}

impl OutputTarget {
    /// A page, command or response for staff that marks exercises.
    pub const INTERACTIVE: Self = Self::for_staff(ExportSurface::Misp, CarriedMarkings::Exercise);

    /// For an AI assistant, and thus its model provider: like [outside](Self::for_third_party), but nothing above TLP:AMBER or
    /// PAP:AMBER, no victims and no raw telemetry. Policy must permit both the account's ordinary read and the export to an assistant.
    pub const ASSISTANT: Self = Self { destination: OutputDestination::Assistant, ..Self::INTERACTIVE };

    /// For staff of this hub's organisation, who may read embargoed data.
    pub const fn for_staff(surface: ExportSurface, marks: CarriedMarkings) -> Self {
        Self { surface, destination: OutputDestination::Staff, marks, lane: ReadLane::Lookup }
    }

    /// For a system of this hub's organisation, which may use embargoed data for defence but never receives TLP:RED.
    pub const fn for_machine(surface: ExportSurface, marks: CarriedMarkings) -> Self {
        Self { surface, destination: OutputDestination::Machine, marks, lane: ReadLane::Bulk }
    }

    /// For third parties and for systems that forward data, such as a chat service or a MISP server. Embargoed data is hidden
    /// unless the output carries [all marks](CarriedMarkings::All).
    pub const fn for_third_party(surface: ExportSurface, marks: CarriedMarkings) -> Self {
        Self { surface, destination: OutputDestination::Outside, marks, lane: ReadLane::Bulk }
    }

    /// The export surface passed to the policy engine.
    pub const fn surface(self) -> ExportSurface {
        self.surface
    }

    /// The lane in which its reads wait. By default, reads for staff and assistants are look-ups, and all others are bulk.
    pub const fn lane(self) -> ReadLane {
        self.lane
    }

    /// Returns the same output, read in another lane.
    pub const fn in_lane(self, lane: ReadLane) -> Self {
        Self { lane, ..self }
    }

    pub(super) const fn without_markings(self) -> Self {
        Self { marks: CarriedMarkings::None, ..self }
    }

    pub(super) const fn for_blocking(self) -> Self {
        Self { surface: ExportSurface::BlockList, marks: CarriedMarkings::None, ..self }
    }

    pub(super) const fn for_forwarding(self) -> Self {
        if self.is_assistant() { self } else { Self { destination: OutputDestination::Outside, ..self } }
    }

    pub(super) const fn is_assistant(self) -> bool {
        matches!(self.destination, OutputDestination::Assistant)
    }

    /// Whether the output may include units of this marking class at `now`.
    pub(super) fn admits_class(self, class: &MarkingClass, now: UnixSeconds) -> bool {
        let keeps_embargo = self.marks == CarriedMarkings::All || class.not_before.is_none_or(|end| end <= now);
        // An empty group set is as strict as TLP:AMBER+STRICT, whatever the label. It covers unlabelled data that a MISP server
        // adds for its own users, such as the titles of related events.
        let is_internal = class.groups.as_ref().is_some_and(BTreeSet::is_empty);
        let may_go_there = match self.destination {
            OutputDestination::Staff => true,
            OutputDestination::Machine => class.tlp < Tlp::Red,
            OutputDestination::Outside => keeps_embargo,
            OutputDestination::Assistant => {
                let is_personal = class.identifier_role > IdentifierRole::Attacker;
                keeps_embargo && class.tlp <= Tlp::Amber && class.pap < Pap::Red && !is_internal && !is_personal
            }
        };
        may_go_there && !(class.exercise && self.marks == CarriedMarkings::None)
    }

    /// Whether the output may include raw telemetry or a notification that is not known to concern the client's assets.
    pub(super) const fn admits_all_telemetry(self, client: &Client) -> bool {
        client.kind.is_own() && !self.is_assistant()
    }
}
