//! Shows units (the separately labelled parts of an object, such as indicators) as table rows.

use std::ops::Range;

use cresset_gateway::GatewayContext;
use cresset_hub::access::AuthorisedView;
use cresset_hub::catalog::title;
use cresset_hub::text::{clean, mark_exercise};
use cresset_interop::fields::text;
use cresset_interop::observable::values_in;
use cresset_policy::render::kind_name;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind};
use cresset_ui::text::utc;

/// Longer texts are collapsed.
const LINE_CHARS_MAX: usize = 240;
/// Longer values, such as rules, are collapsed.
const VALUE_BYTES_MAX: usize = 2_000;
/// Longer units are truncated, with a note on the page.
const UNIT_CHARS_MAX: usize = 20_000;
/// The title of an object that has none, or whose title policy hides.
pub(crate) const UNTITLED: &str = "Untitled";

/// A table row, rendered by `objects/unit.html`.
pub(crate) struct UnitRow {
    pub(crate) position: usize,
    pub(crate) uuid: Option<ObjectUuid>,
    /// The unit's type name, or its kind if it has none.
    pub(crate) label: String,
    /// The indicator, not defanged yet.
    pub(crate) value: Option<String>,
    /// Titles, names and prose.
    pub(crate) texts: Vec<String>,
    /// Comments, and fields that have no role in the format's schema.
    pub(crate) remarks: Vec<String>,
    /// Texts too long for one line, initially collapsed.
    pub(crate) folded: Vec<String>,
    pub(crate) is_cut: bool,
    pub(crate) tlp: Tlp,
    pub(crate) role: Option<IdentifierRole>,
    /// Handling restrictions in addition to the TLP and to the whole object's marking.
    pub(crate) limits: Vec<String>,
}

pub(crate) fn rows(context: &GatewayContext, shown: &AuthorisedView, range: Range<usize>) -> Vec<UnitRow> {
    at(context, shown, &Vec::from_iter(range.start..range.end.min(shown.view().units().len())))
}

/// Builds rows for the units at `positions`, which must be in ascending order.
pub(super) fn at(context: &GatewayContext, shown: &AuthorisedView, positions: &[usize]) -> Vec<UnitRow> {
    let schema = schema(context, shown);
    let units = shown.view().units();
    let general = object_limits(context, shown);
    let row = |position: usize, unit: &Unit| {
        let mut limits = limits(context, &unit.marking);
        limits.retain(|limit| !general.contains(limit));
        UnitRow { limits, ..UnitRow::new(schema, position, unit) }
    };
    positions.iter().zip(units.at(positions.iter().copied())).map(|(position, unit)| row(*position, &unit)).collect()
}

pub(crate) fn heading(context: &GatewayContext, shown: &AuthorisedView) -> String {
    let title = title(schema(context, shown), shown.view().units());
    mark_exercise(if title.is_empty() { UNTITLED } else { &title }, shown.grant().shows_exercise())
}

pub(crate) fn schema<'c>(context: &'c GatewayContext, shown: &AuthorisedView) -> &'c dyn Schema {
    context.access.formats().schema(&shown.view().share().media_type)
}

/// The whole object's handling restrictions other than TLP.
pub(crate) fn object_limits(context: &GatewayContext, shown: &AuthorisedView) -> Vec<String> {
    let container = shown.view().units().of_kind(UnitKind::Container).next();
    container.map(|unit| limits(context, &unit.marking)).unwrap_or_default()
}

fn limits(context: &GatewayContext, marking: &Marking) -> Vec<String> {
    let list = |names: Vec<String>| if names.is_empty() { "nobody".to_owned() } else { names.join(", ") };
    let group = |id| context.hub.membership().groups.get(id).map_or("another group".into(), |it| it.name.clone());
    let role = match marking.identifier_role {
        Some(IdentifierRole::Victim) => Some("identifies a victim"),
        Some(IdentifierRole::Bystander) => Some("identifies a bystander"),
        Some(IdentifierRole::Unknown) => Some("may identify a person"),
        _ => None,
    };
    let allowed = marking.releasable_to.as_ref().map(|to| list(to.iter().map(ToString::to_string).collect()));
    let excluded = marking.not_releasable_to.iter().map(ToString::to_string).collect::<Vec<_>>();
    let limits = [
        marking.exercise.then(|| "exercise".to_owned()),
        marking.tlp_is_default.then(|| "no TLP stated".to_owned()),
        (marking.pap != Pap::Amber).then(|| marking.pap.to_string()),
        role.map(str::to_owned),
        allowed.map(|to| format!("only to {to}")),
        (!excluded.is_empty()).then(|| format!("not to {}", list(excluded))),
        marking.groups.as_ref().map(|groups| format!("only to {}", list(groups.iter().map(group).collect()))),
        marking.not_before.map(|time| format!("embargo until {}", utc(time))),
        marking.destroy_by.map(|time| format!("destroy by {}", utc(time))),
    ];
    limits.into_iter().flatten().collect()
}

impl UnitRow {
    fn new(schema: &dyn Schema, position: usize, unit: &Unit) -> Self {
        let label = if unit.type_name.is_empty() { kind_name(unit.kind) } else { &unit.type_name };
        // Defanging would garble the sentences of a free text.
        let is_text = schema.value_type(unit).is_some_and(|it| it.single() == Some(ValueKind::Text));
        let is_indicator = |value: &String| value.len() <= VALUE_BYTES_MAX && !(is_text && value.contains(' '));
        let mut row = Self {
            position,
            uuid: unit.uuid,
            label: clean(label),
            value: values_in(schema, unit).next().filter(is_indicator),
            texts: Vec::new(),
            remarks: Vec::new(),
            folded: Vec::new(),
            is_cut: false,
            tlp: unit.marking.tlp,
            role: unit.marking.identifier_role,
            limits: Vec::new(),
        };
        let mut room = UNIT_CHARS_MAX;
        for field in &unit.attributes {
            row.add(schema.roles(unit, field), field, &mut room);
        }
        row
    }

    fn add(&mut self, roles: FieldRoles, field: &Attribute, room: &mut usize) {
        let main = FieldRoles::VALUE | FieldRoles::TITLE | FieldRoles::LABEL | FieldRoles::NAME | FieldRoles::BODY;
        let further = FieldRoles::PROSE | FieldRoles::COMMENT | FieldRoles::DESCRIPTION;
        let Some(text) = text(field).filter(|text| !text.is_empty() && self.value.as_deref() != Some(text)) else {
            return;
        };
        // Show a generalised value, such as the network of an address, only if policy has removed the exact one.
        let is_replaced = field.coarser_of().is_some() && (self.value.is_some() || !self.texts.is_empty());
        if roles.has(FieldRoles::ATTACHMENT) {
            self.remarks.push("with an attachment".to_owned());
        } else if !is_replaced && (roles.has(main | further) || roles.is_empty()) {
            let kept: String = text.chars().take(*room).collect();
            let chars = kept.chars().count();
            (self.is_cut, *room) = (self.is_cut || kept.len() < text.len(), *room - chars);
            match chars {
                0 => {}
                1..=LINE_CHARS_MAX if roles.has(main) => self.texts.push(clean(&kept)),
                1..=LINE_CHARS_MAX => self.remarks.push(clean(&kept)),
                _ => self.folded.push(kept.lines().map(clean).collect::<Vec<_>>().join("\n")),
            }
        }
    }
}
