//! Plans for people (`publish --dry-run`) and for programs (`--json`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use cresset_protocol::object::cti::UnitKind;
use serde::Serialize;

use crate::decision::{Obligation, Rule};
use crate::plan::{DeliveryMode, HubPlan, PlannedUnit, ReleasePlan};

/// The JSON form of a release plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlanJson {
    /// UUID of the object.
    pub object: String,
    pub version: u64,
    pub units: Vec<UnitJson>,
    /// The distinct subsets of the object that are sent.
    pub views: Vec<ViewJson>,
    /// Every possible recipient.
    pub hubs: Vec<HubJson>,
}

/// A unit's description, without its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnitJson {
    /// Position in the object, from 0.
    pub unit: usize,
    pub kind: &'static str,
    /// The format-specific type name.
    #[serde(rename = "type")]
    pub type_name: String,
    /// TLP label.
    pub tlp: &'static str,
    /// Whether the TLP is a default, because the content had no label.
    pub tlp_is_default: bool,
    /// PAP label.
    pub pap: &'static str,
}

/// A subset of the object, and the hubs that receive it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ViewJson {
    /// Hub ids.
    pub hubs: Vec<String>,
    /// `audience` or `direct`.
    pub carriage: &'static str,
    /// Who may carry its ciphertext.
    pub relay: &'static str,
    /// Its strictest TLP label.
    pub tlp: &'static str,
    /// Positions of its units.
    pub units: Vec<u32>,
    /// Obligations by unit position.
    pub obligations: BTreeMap<u32, Vec<Obligation>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HubJson {
    /// Hub id.
    pub hub: String,
    /// Member State.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Index into `views` of what this hub receives, if anything.
    pub view: Option<usize>,
    /// Positions of the units that it gets.
    pub released: Vec<u32>,
    /// The withheld units, grouped by their first deciding rule.
    pub held: Vec<HeldJson>,
}

/// Units held by one rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HeldJson {
    pub rule: Rule,
    /// Ids of other rules that also withhold some of these units.
    pub also: Vec<String>,
    /// Positions of the units.
    pub units: Vec<u32>,
}

/// Converts a plan to its JSON form.
pub fn to_json(plan: &ReleasePlan) -> PlanJson {
    PlanJson {
        object: plan.object.hyphenated(),
        version: plan.version.0,
        units: plan.units.iter().enumerate().map(unit_to_json).collect(),
        views: plan.views.iter().map(view_to_json).collect(),
        hubs: plan.hubs.iter().map(hub_to_json).collect(),
    }
}

/// Renders a plan as text: each hub's released units, and the rules that withheld the others.
pub fn to_text(plan: &ReleasePlan) -> String {
    let mut out = String::new();
    let total = plan.units.len();
    let reached = plan.hubs.iter().filter(|hub| hub.view.is_some()).count();
    let _ = writeln!(
        out,
        "{} version {}: {total} units, {} marking classes; {reached} of {} hubs get something, in {} views",
        plan.object.hyphenated(),
        plan.version,
        plan.audit.classes.len(),
        plan.hubs.len(),
        plan.views.len(),
    );

    for hub in &plan.hubs {
        write_hub_section(&mut out, plan, hub);
    }
    if plan.releases_nothing() {
        let _ = writeln!(out, "\nnothing is released\nhint: address hubs with --to or --group");
    }
    out
}

pub fn kind_name(kind: UnitKind) -> &'static str {
    match kind {
        UnitKind::Container => "container",
        UnitKind::Attribute => "attribute",
        UnitKind::Object => "object",
        UnitKind::Tag => "tag",
        _ => "other",
    }
}

fn write_hub_section(out: &mut String, plan: &ReleasePlan, hub: &HubPlan) {
    let total = plan.units.len();
    let HubPlan { country, domain, released, .. } = hub;
    let _ =
        writeln!(out, "\n{country} {domain} gets {} of {total} units{}", released.len(), describe_delivery(plan, hub));
    if !released.is_empty() {
        let _ = writeln!(out, "  goes {:>5}  {}", released.len(), format_units_by_type(plan, released));
    }
    for held in group_held_by_rule(hub) {
        let _ = writeln!(out, "  held {:>5}  {}: {}", held.units.len(), held.rule.id, held.rule.words);
        let _ = writeln!(out, "              {}", format_units_by_type(plan, &held.units));
    }
}

fn describe_delivery(plan: &ReleasePlan, hub: &HubPlan) -> String {
    let Some(index) = hub.view else { return String::new() };
    let Some(view) = plan.views.get(index) else { return String::new() };
    let number = index + 1;

    let shared = match view.hubs.len() {
        1 => String::new(),
        hubs => format!(" shared by {hubs} hubs"),
    };
    let duties: BTreeSet<Obligation> = view.obligations.values().flatten().copied().collect();
    let done: String = duties.into_iter().map(|duty| format!(", {}", duty.done())).collect();

    match view.carriage {
        DeliveryMode::Audience => format!(": view {number}{shared}, relayed by {}{done}", view.relay.words()),
        DeliveryMode::Direct => format!(": view {number}{shared}, direct delivery only{done}"),
    }
}

/// Formats units as `3 ip-dst (#1-3), 1 url (#7)`. The container has position 0.
fn format_units_by_type(plan: &ReleasePlan, units: &[u32]) -> String {
    let mut by_type: BTreeMap<(UnitKind, &str), Vec<u32>> = BTreeMap::new();
    for index in units {
        if let Some(PlannedUnit { kind, type_name, .. }) = plan.units.get(*index as usize) {
            by_type.entry((*kind, type_name)).or_default().push(*index);
        }
    }

    let parts = by_type.iter().map(|((kind, name), units)| match kind {
        UnitKind::Container => format!("the container (#{})", format_ranges(units)),
        UnitKind::Attribute => format!("{} {name} (#{})", units.len(), format_ranges(units)),
        kind => format!("{} {} {name} (#{})", units.len(), kind_name(*kind), format_ranges(units)),
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn format_ranges(units: &[u32]) -> String {
    let ranges = units.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        single => single.iter().map(u32::to_string).collect(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

/// Groups a hub's withheld units by their first deciding rule, ordered by rank.
fn group_held_by_rule(hub: &HubPlan) -> Vec<HeldJson> {
    let mut by_rule: BTreeMap<(u32, &str), HeldJson> = BTreeMap::new();
    for held in hub.held.iter() {
        let Some((first, others)) = held.rules.split_first() else { continue };
        let empty = || HeldJson { rule: first.as_ref().clone(), also: Vec::new(), units: Vec::new() };
        let entry = by_rule.entry((first.rank, &first.id)).or_insert_with(empty);
        entry.units.push(held.unit);
        entry.also.extend(others.iter().map(|rule| rule.id.clone()));
    }

    let mut held: Vec<HeldJson> = by_rule.into_values().collect();
    for entry in &mut held {
        entry.also.sort();
        entry.also.dedup();
    }
    held
}

fn unit_to_json((unit, planned): (usize, &PlannedUnit)) -> UnitJson {
    UnitJson {
        unit,
        kind: kind_name(planned.kind),
        type_name: planned.type_name.to_string(),
        tlp: planned.marking.tlp.label(),
        tlp_is_default: planned.marking.tlp_is_default,
        pap: planned.marking.pap.label(),
    }
}

fn view_to_json(view: &crate::plan::PlannedView) -> ViewJson {
    ViewJson {
        hubs: view.hubs.iter().map(ToString::to_string).collect(),
        carriage: match view.carriage {
            DeliveryMode::Audience => "audience",
            DeliveryMode::Direct => "direct",
        },
        relay: view.relay.words(),
        tlp: view.marking.tlp.label(),
        units: view.units.clone(),
        obligations: view.obligations.iter().map(|(unit, duties)| (*unit, duties.iter().copied().collect())).collect(),
    }
}

fn hub_to_json(hub: &HubPlan) -> HubJson {
    HubJson {
        hub: hub.hub.to_string(),
        country: hub.country.to_string(),
        domain: hub.domain.clone(),
        view: hub.view,
        released: hub.released.to_vec(),
        held: group_held_by_rule(hub),
    }
}
