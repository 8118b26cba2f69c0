//! The destination of a read's results, and the fixed limits that it adds to policy.
//!
//! The destination also selects the lane of a read. Each lane has its own permits, and bulk reads run at a lower
//! priority, so that they do not delay look-ups.

use std::collections::BTreeSet;
use std::thread::{Builder, scope};

use cresset_policy::{Client, DecisionContext, ExportSurface, MarkingClass, Obligation};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};
use minicbor::{Decode, Encode};
use tokio::runtime::Handle;

use crate::parallel::lower_priority;

/// Maximum number of concurrent reads in each [lane](ReadLane).
pub const READERS_MAX: usize = 4;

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

/// The way by which an output for third parties leaves, so that a national limit can close it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Exit {
    /// Straight to the account, whose kind tells policy all that it needs.
    Account,
    /// Mail, webhooks and early warnings.
    Notify,
    MispServers,
    Matching,
    /// A partner consortium.
    Bridges,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum OutputDestination {
    Staff,
    Machine,
    Outside(Exit),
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
    pub const fn for_third_party(exit: Exit, surface: ExportSurface, marks: CarriedMarkings) -> Self {
        Self { surface, destination: OutputDestination::Outside(exit), marks, lane: ReadLane::Bulk }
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

    pub(super) const fn for_forwarding(self, exit: Exit) -> Self {
        if self.is_assistant() { self } else { Self { destination: OutputDestination::Outside(exit), ..self } }
    }

    /// Whether somebody looks at the results, and no tool acts on them.
    pub(super) const fn is_for_reading(self) -> bool {
        matches!(self.destination, OutputDestination::Staff) && !matches!(self.surface, ExportSurface::BlockList)
    }

    pub(super) const fn is_matching(self) -> bool {
        matches!(self.destination, OutputDestination::Outside(Exit::Matching))
    }

    pub(super) const fn is_assistant(self) -> bool {
        matches!(self.destination, OutputDestination::Assistant)
    }

    /// The surface of the additional `export` that policy must permit for this class, if any.
    pub(super) fn exit_surface(self, class: &MarkingClass) -> Option<ExportSurface> {
        match self.destination {
            OutputDestination::Staff | OutputDestination::Machine | OutputDestination::Outside(Exit::Account) => None,
            // Nothing exports TLP:RED. A notification says only that an alert has arrived.
            OutputDestination::Outside(Exit::Notify) if class.tlp == Tlp::Red => None,
            OutputDestination::Outside(Exit::Notify) => Some(ExportSurface::Notify),
            OutputDestination::Outside(Exit::MispServers) => Some(ExportSurface::MispServers),
            OutputDestination::Outside(Exit::Matching) => Some(ExportSurface::Matching),
            OutputDestination::Outside(Exit::Bridges) => Some(ExportSurface::Bridges),
            OutputDestination::Assistant => Some(ExportSurface::Assistant),
        }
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
            OutputDestination::Outside(_) => keeps_embargo,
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

/// The destination of a transfer, with its TLP ceiling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TransferBoundary {
    /// An isolated network, which receives what its account may export, up to this TLP level.
    #[n(0)]
    AirGap(#[n(0)] Tlp),
    /// Another consortium, under an agreement that allows up to this TLP level.
    #[n(1)]
    Bridge(#[n(0)] Tlp),
    /// The account is revoked, so nothing is transferred.
    #[n(2)]
    Closed,
}

impl TransferBoundary {
    /// The strictest TLP level that may be transferred; `None` if the boundary is closed.
    pub fn tlp_ceiling(self) -> Option<Tlp> {
        match self {
            Self::AirGap(ceiling) => Some(ceiling.min(Tlp::AmberStrict)),
            Self::Bridge(ceiling) => Some(ceiling.min(Tlp::Amber)),
            Self::Closed => None,
        }
    }

    /// Limits a bridge's own objects to TLP:GREEN. Other owners consent to transferring TLP:AMBER by naming the bridge as a
    /// recipient, but the bridge cannot name itself.
    pub(super) fn cap_bridge_at_tlp_green(self) -> Self {
        match self {
            Self::Bridge(ceiling) => Self::Bridge(ceiling.min(Tlp::Green)),
            other => other,
        }
    }

    /// Whether the destination is an isolated network.
    pub fn is_air_gap(self) -> bool {
        matches!(self, Self::AirGap(_))
    }

    /// Whether the receiver belongs to this hub's own organisation.
    pub(super) fn stays_within_organisation(self, client: &Client) -> bool {
        self.is_air_gap() && client.kind.is_own()
    }

    /// Whether object parts that policy permits under these redaction obligations may be transferred. Their marking is sent too, so
    /// the receiver enforces PAP, retention, licences and the separation of exercise data.
    pub(super) fn allows_transfer(
        self,
        class: &MarkingClass,
        obligations: &BTreeSet<Obligation>,
        client: &Client,
        context: &DecisionContext,
    ) -> bool {
        // The proof names the publishing hub. Anonymous data may go only to our own organisation, and only if marked anonymous.
        let names_origin = obligations.contains(&Obligation::StripAttribution)
            && !(class.strip_attribution && self.stays_within_organisation(client));
        let is_within_ceiling = self.tlp_ceiling().is_some_and(|ceiling| class.tlp <= ceiling);
        is_within_ceiling && !names_origin && (self.is_air_gap() || may_cross_bridge(class, context))
    }
}

fn may_cross_bridge(class: &MarkingClass, context: &DecisionContext) -> bool {
    // Our hub and group ids are meaningless in another consortium.
    let names_members =
        class.groups.is_some() || class.releasable_to_hubs.is_some() || !class.not_releasable_to_hubs.is_empty();
    // The agreement does not say in which country the files arrive.
    let names_countries = class.releasable_to.is_some() || !class.not_releasable_to.is_empty();
    let is_withheld = class.held.is_some() || class.classified || class.not_before.is_some_and(|end| end > context.now);

    context.object.kind == ObjectKind::Intelligence
        && class.identifier_role == IdentifierRole::Attacker
        && !(names_members || names_countries || is_withheld)
}

/// The queue in which a read waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadLane {
    /// Reads of a few objects, selected by name or value.
    Lookup,
    /// Reads whose cost grows with the pool: lists, manifests, exports and reports.
    Bulk,
}

impl ReadLane {
    /// Runs `work` at this lane's priority, and blocks until it ends.
    pub fn run_at_lane_priority<T: Send>(self, work: impl FnOnce() -> T + Send) -> T {
        if self == Self::Lookup {
            return work();
        }

        let runtime = Handle::try_current().ok();
        let mut pending = Some(cresset_tasks::bind_to_context(work));
        let lowered = || {
            let _runtime = runtime.as_ref().map(Handle::enter);
            lower_priority();
            pending.take().map(|work| work())
        };

        // Use a new thread, because a lowered priority cannot be raised again.
        let result = scope(|scope| {
            let thread = Builder::new().name("bulk-read".to_owned()).spawn_scoped(scope, lowered).ok()?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });

        // If no thread could be created, the caller does the work.
        result.or_else(|| pending.map(|work| work())).expect("the work has either run or is still pending")
    }
}

#[cfg(test)]
mod tests {
    use cresset_policy::ClientKind;
    use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
    use cresset_protocol::object::marking::{HeldReason, Marking, Pap};

    use super::*;

    const AIR_GAP: TransferBoundary = TransferBoundary::AirGap(Tlp::AmberStrict);

    const BRIDGE: TransferBoundary = TransferBoundary::Bridge(Tlp::Green);

    fn austria() -> Country {
        Country::parse("AT").unwrap()
    }

    fn passes(boundary: TransferBoundary, change: impl FnOnce(&mut MarkingClass)) -> bool {
        let mut class = MarkingClass::from(&Marking::new(Tlp::Green));
        change(&mut class);
        boundary.allows_transfer(
            &class,
            &BTreeSet::new(),
            &Client::ORGANISATION,
            &DecisionContext::new(UnixSeconds(100), austria()),
        )
    }

    #[test]
    fn no_ceiling_is_above_that_of_its_kind() {
        let strictest = |boundary| Tlp::ALL.into_iter().rfind(|tlp| passes(boundary, |class| class.tlp = *tlp));
        assert_eq!(strictest(BRIDGE), Some(Tlp::Green));
        assert_eq!(strictest(TransferBoundary::Bridge(Tlp::Red)), Some(Tlp::Amber));
        assert_eq!(strictest(TransferBoundary::AirGap(Tlp::Red)), Some(Tlp::AmberStrict));
        assert_eq!(strictest(TransferBoundary::Closed), None);
    }

    #[test]
    fn limits_that_a_partner_cannot_apply_stop_at_a_bridge_only() {
        let limits: [fn(&mut MarkingClass); 10] = [
            |class| class.identifier_role = IdentifierRole::Victim,
            |class| class.identifier_role = IdentifierRole::Bystander,
            |class| class.identifier_role = IdentifierRole::Unknown,
            |class| class.groups = Some([GroupId([1; 16])].into()),
            |class| class.releasable_to_hubs = Some([HubId([1; 16])].into()),
            |class| class.not_releasable_to_hubs = [HubId([1; 16])].into(),
            |class| class.releasable_to = Some([austria()].into()),
            |class| class.not_releasable_to = [austria()].into(),
            |class| class.not_before = Some(UnixSeconds(101)),
            |class| class.held = Some(HeldReason::UnknownRole),
        ];
        for (number, limit) in limits.into_iter().enumerate() {
            assert_eq!((passes(BRIDGE, limit), passes(AIR_GAP, limit)), (false, true), "{number}");
        }
        assert!(passes(BRIDGE, |class| (class.pap, class.exercise) = (Pap::Red, true)));
        assert!(passes(BRIDGE, |class| class.not_before = Some(UnixSeconds(100))));
    }

    #[test]
    fn an_origin_that_must_not_be_named_stays_within_the_organisation() {
        let strip = BTreeSet::from([Obligation::StripAttribution]);
        let now = DecisionContext::new(UnixSeconds(1), austria());
        let plain = MarkingClass::from(&Marking::new(Tlp::Green));
        let marked = MarkingClass { strip_attribution: true, ..plain.clone() };
        assert!(AIR_GAP.allows_transfer(&marked, &strip, &Client::ORGANISATION, &now));
        assert!(!AIR_GAP.allows_transfer(&plain, &strip, &Client::ORGANISATION, &now));
        assert!(!AIR_GAP.allows_transfer(&marked, &strip, &Client::new(ClientKind::Constituent), &now));
        assert!(!BRIDGE.allows_transfer(&marked, &strip, &Client::ORGANISATION, &now));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_bulk_reads_lose_priority() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        assert_eq!(ReadLane::Bulk.run_at_lane_priority(nice), (before + 10).min(19));
        assert_eq!(ReadLane::Lookup.run_at_lane_priority(nice), before);
    }
}
