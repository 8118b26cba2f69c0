//! Where the results of a read go, and what that rules out whatever policy says.

use std::collections::BTreeSet;

use cresset_policy::{Client, MarkingClass, Surface};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

/// What a caller states to get a [`Reader`](super::Reader). It only ever hides more than policy does.
///
/// A route states where its response goes when the own organisation calls it. Policy restricts other callers further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Output {
    surface: Surface,
    destination: Destination,
    marks: Marks,
}

/// Which marks an output passes on with the content, apart from its TLP label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Marks {
    /// None, as in a count or a list of values. Exercise data is hidden, because it would look real.
    None,
    /// It says what belongs to an exercise.
    Exercise,
    /// The whole marking, including an embargo, in a form that its receiver can enforce.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Destination {
    Staff,
    Machine,
    Outside,
    Assistant,
}

impl Output {
    /// A page, command or response for staff that marks exercises.
    pub const INTERACTIVE: Self = Self::staff(Surface::Misp, Marks::Exercise);

    /// For an assistant, and so for whoever runs its model: [outside](Self::outside), and never above TLP:AMBER or raw telemetry.
    /// Policy must permit both the account's ordinary read and the export to an assistant.
    pub const ASSISTANT: Self =
        Self { surface: Surface::Misp, destination: Destination::Assistant, marks: Marks::Exercise };

    /// For the own organisation's staff, who may read what is under embargo.
    pub const fn staff(surface: Surface, marks: Marks) -> Self {
        Self { surface, destination: Destination::Staff, marks }
    }

    /// For a system of the own organisation, which may defend it with what is under embargo. It never gets TLP:RED.
    pub const fn machine(surface: Surface, marks: Marks) -> Self {
        Self { surface, destination: Destination::Machine, marks }
    }

    /// For anybody else, or for a system that passes on what it gets, such as a chat service or a MISP server. What is under embargo is
    /// hidden unless the output carries [all marks](Marks::All).
    pub const fn outside(surface: Surface, marks: Marks) -> Self {
        Self { surface, destination: Destination::Outside, marks }
    }

    /// What policy is asked about.
    pub const fn surface(self) -> Surface {
        self.surface
    }

    pub(super) const fn unmarked(self) -> Self {
        Self { marks: Marks::None, ..self }
    }

    pub(super) const fn passed_on(self) -> Self {
        if self.is_assistant() { self } else { Self { destination: Destination::Outside, ..self } }
    }

    pub(super) const fn is_assistant(self) -> bool {
        matches!(self.destination, Destination::Assistant)
    }

    /// Whether units of a class may be in it now.
    pub(super) fn admits(self, class: &MarkingClass, now: UnixSeconds) -> bool {
        let keeps_embargo = self.marks == Marks::All || class.not_before.is_none_or(|end| end <= now);
        // This is as narrow as TLP:AMBER+STRICT under any label. It includes what a MISP server adds for its own users, such as the
        // titles of related events, whose labels it does not state.
        let is_internal = class.groups.as_ref().is_some_and(BTreeSet::is_empty);
        let may_go_there = match self.destination {
            Destination::Staff => true,
            Destination::Machine => class.tlp < Tlp::Red,
            Destination::Outside => keeps_embargo,
            Destination::Assistant => keeps_embargo && class.tlp <= Tlp::Amber && !is_internal,
        };
        may_go_there && !(class.exercise && self.marks == Marks::None)
    }

    /// Whether it may have raw telemetry that is not known to be about the client's own assets.
    pub(super) const fn admits_all_telemetry(self, client: &Client) -> bool {
        client.kind.is_own() && !self.is_assistant()
    }
}
