//! Names an object for display, and shows its units (the separately labelled parts, such as indicators) as table rows.

use std::ops::Range;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AuthorisedView, ObjectHandle, ReadGrant, Reader};
use cresset_hub::catalog::extract_short_title;
use cresset_hub::text::{escape_untrusted, title_with_exercise_marker};
use cresset_interop::fields::text;
use cresset_interop::observable::values_in;
use cresset_policy::render::kind_name;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind};
use cresset_provenance::StoreError;
use cresset_ui::text::{format_utc_date_time, look_up_country_name};

pub(crate) const UNITS_PER_PAGE: usize = 100;
/// Longer texts are collapsed.
const LINE_CHARS_MAX: usize = 240;
/// Longer values, such as rules, are collapsed.
const VALUE_BYTES_MAX: usize = 2_000;
/// Longer units are truncated, with a note on the page.
const UNIT_CHARS_MAX: usize = 20_000;
/// The title of an object that has none, or whose title policy hides.
const UNTITLED: &str = "Untitled";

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

pub(crate) fn build_rows_in_range(
    context: &GatewayContext,
    object: &AuthorisedView,
    range: Range<usize>,
) -> Vec<UnitRow> {
    build_unit_rows_at_positions(
        context,
        object,
        &Vec::from_iter(range.start..range.end.min(object.view().units().len())),
    )
}

/// Builds rows for the units at `positions`, which must be in ascending order.
pub(super) fn build_unit_rows_at_positions(
    context: &GatewayContext,
    object: &AuthorisedView,
    positions: &[usize],
) -> Vec<UnitRow> {
    let schema = find_schema(context, object);
    let units = object.view().units();
    let general = describe_object_restrictions(context, object);
    let row = |position: usize, unit: &Unit| {
        let mut limits = describe_handling_restrictions(context, &unit.marking);
        limits.retain(|limit| !general.contains(limit));
        UnitRow { limits, ..UnitRow::new(schema, position, unit) }
    };
    positions.iter().zip(units.at(positions.iter().copied())).map(|(position, unit)| row(*position, &unit)).collect()
}

pub(crate) fn format_heading(context: &GatewayContext, object: &AuthorisedView) -> String {
    let title = extract_short_title(find_schema(context, object), object.view().units());
    title_with_exercise_marker(if title.is_empty() { UNTITLED } else { &title }, object.grant().shows_exercise())
}

pub(crate) fn find_schema<'c>(context: &'c GatewayContext, object: &AuthorisedView) -> &'c dyn Schema {
    context.access.formats().schema(&object.view().share().media_type)
}

/// The whole object's handling restrictions other than TLP.
pub(crate) fn describe_object_restrictions(context: &GatewayContext, object: &AuthorisedView) -> Vec<String> {
    let container = object.view().units().of_kind(UnitKind::Container).next();
    container.map(|unit| describe_handling_restrictions(context, &unit.marking)).unwrap_or_default()
}

/// Describes each handling restriction of a marking other than its TLP, such as "only to DE, FR".
fn describe_handling_restrictions(context: &GatewayContext, marking: &Marking) -> Vec<String> {
    let role = match marking.identifier_role {
        Some(IdentifierRole::Victim) => Some("identifies a victim"),
        Some(IdentifierRole::Bystander) => Some("identifies a bystander"),
        Some(IdentifierRole::Unknown) => Some("may identify a person"),
        _ => None,
    };
    let name_group =
        |id| context.hub.membership().groups.get(id).map_or("another group", |group| &group.name).to_owned();
    let excluded = &marking.not_releasable_to;

    let limits = [
        marking.exercise.then(|| "exercise".to_owned()),
        marking.tlp_is_default.then(|| "no TLP stated".to_owned()),
        (marking.pap != Pap::Amber).then(|| marking.pap.to_string()),
        role.map(str::to_owned),
        marking.releasable_to.as_ref().map(|allowed| format!("only to {}", join_recipients(allowed.iter()))),
        (!excluded.is_empty()).then(|| format!("not to {}", join_recipients(excluded.iter()))),
        marking.groups.as_ref().map(|groups| format!("only to {}", join_recipients(groups.iter().map(name_group)))),
        marking.not_before.map(|time| format!("embargo until {}", format_utc_date_time(time))),
        marking.destroy_by.map(|time| format!("destroy by {}", format_utc_date_time(time))),
    ];
    limits.into_iter().flatten().collect()
}

fn join_recipients(recipients: impl Iterator<Item = impl ToString>) -> String {
    let names = Vec::from_iter(recipients.map(|name| name.to_string()));
    if names.is_empty() { "nobody".to_owned() } else { names.join(", ") }
}

/// Returns the unit's first value, unless it is too long or is prose.
fn find_indicator_value(schema: &dyn Schema, unit: &Unit) -> Option<String> {
    // Defanging would garble the sentences of a free text.
    let is_text = schema.value_type(unit).is_some_and(|value_type| value_type.single() == Some(ValueKind::Text));
    let is_indicator = |value: &String| value.len() <= VALUE_BYTES_MAX && !(is_text && value.contains(' '));
    values_in(schema, unit).next().filter(is_indicator)
}

impl UnitRow {
    /// Builds the table row of a unit: its indicator, if it has one, and the text of its other fields.
    fn new(schema: &dyn Schema, position: usize, unit: &Unit) -> Self {
        let label = if unit.type_name.is_empty() { kind_name(unit.kind) } else { &unit.type_name };
        let mut row = Self {
            position,
            uuid: unit.uuid,
            label: escape_untrusted(label),
            value: find_indicator_value(schema, unit),
            texts: Vec::new(),
            remarks: Vec::new(),
            folded: Vec::new(),
            is_cut: false,
            tlp: unit.marking.tlp,
            role: unit.marking.identifier_role,
            limits: Vec::new(),
        };

        // All fields share one budget, so that a huge unit cannot flood the page.
        let mut chars_left = UNIT_CHARS_MAX;
        for field in &unit.attributes {
            row.add_field(schema.roles(unit, field), field, &mut chars_left);
        }
        row
    }

    /// Adds a field's text to the row, in the place that its roles and length call for.
    ///
    /// Takes at most `chars_left` characters, and subtracts those that it took.
    fn add_field(&mut self, roles: FieldRoles, field: &Attribute, chars_left: &mut usize) {
        // The indicator itself already has its own cell.
        let Some(text) = text(field) else { return };
        if text.is_empty() || self.value.as_deref() == Some(&text) {
            return;
        }
        if roles.has(FieldRoles::ATTACHMENT) {
            self.remarks.push("with an attachment".to_owned());
            return;
        }

        // Show a generalised value, such as the network of an address, only if policy has removed the exact one.
        let has_exact_value = self.value.is_some() || !self.texts.is_empty();
        if field.coarser_of().is_some() && has_exact_value {
            return;
        }

        let main_roles =
            FieldRoles::VALUE | FieldRoles::TITLE | FieldRoles::LABEL | FieldRoles::NAME | FieldRoles::BODY;
        let remark_roles = FieldRoles::PROSE | FieldRoles::COMMENT | FieldRoles::DESCRIPTION;
        let is_shown = roles.has(main_roles | remark_roles) || roles.is_empty();
        if !is_shown {
            return;
        }

        let excerpt: String = text.chars().take(*chars_left).collect();
        let length = excerpt.chars().count();
        self.is_cut |= excerpt.len() < text.len();
        *chars_left -= length;

        match length {
            0 => {}
            1..=LINE_CHARS_MAX if roles.has(main_roles) => self.texts.push(escape_untrusted(&excerpt)),
            1..=LINE_CHARS_MAX => self.remarks.push(escape_untrusted(&excerpt)),
            _ => self.folded.push(excerpt.lines().map(escape_untrusted).collect::<Vec<_>>().join("\n")),
        }
    }
}

/// The placeholder title of an object that is entirely TLP:RED.
pub(super) const CLOSED: &str = "Opens on request";

/// The newest version of an object, withdrawn or not, with its title and TLP.
pub(super) struct TitledObject {
    pub(super) handle: ObjectHandle,
    pub(super) title: String,
    pub(super) tlp: Tlp,
}

impl TitledObject {
    /// Returns `None` if the object is absent, hidden or destroyed. Never reads TLP:RED content.
    pub(super) fn new(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let Some(handle) = reader.list_version_handles(id)?.pop() else { return Ok(None) };
        let Some(grant) = reader.decide_grant_uncached(&handle)? else { return Ok(None) };
        let tlp = grant.strictest_tlp();
        let reader_without_red = reader.without_red_or_authorship();
        let title_grant =
            if tlp == Tlp::Red { reader_without_red.decide_grant_uncached(&handle)? } else { Some(grant) };
        let title = match &title_grant {
            Some(title_grant) => reader_without_red
                .describe_and_log_red_read(&handle, title_grant)?
                .title
                .filter(|title| !title.is_empty())
                .unwrap_or(UNTITLED),
            None if handle.is_withdrawn => "TLP:RED object",
            None => CLOSED,
        };
        let title = title_with_exercise_marker(title, title_grant.as_ref().is_some_and(ReadGrant::shows_exercise));
        Ok(Some(Self { title, handle, tlp }))
    }
}

/// The country of the hub that published an object, unless policy withholds it.
pub(super) fn format_origin(hub: &HubInfo, handle: &ObjectHandle, grant: &ReadGrant) -> String {
    let snapshot = hub.membership();
    match snapshot.roster.hub(&handle.origin) {
        Some(origin) if !grant.is_anonymous() => look_up_country_name(origin.country),
        _ => "Not named".to_owned(),
    }
}
