//! Presents an object of any format as pages of units (its header, indicators and the like) with their fields.

use std::borrow::Cow;

use cresset_analysis::{ObjectRow, QueryError};
use cresset_gateway::GatewayContext;
use cresset_hub::access::AuthorisedView;
use cresset_interop::fields::text;
use cresset_interop::words::beginning;
use cresset_policy::render::kind_name;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use serde::Serialize;

/// Approximate page size. Escaping can triple it, which still fits in a result.
const PAGE_BYTES: usize = 16 << 10;
/// Estimated JSON overhead per unit.
const UNIT_BYTES: usize = 100;
const FIELD_BYTES: usize = 8;
/// Maximum length of a path or type name.
const NAME_CHARS_MAX: usize = 200;

#[derive(Serialize)]
pub(crate) struct ObjectUnitsPage {
    object: ObjectRow,
    /// Number of units on all pages together.
    total_units: usize,
    units: Vec<UnitPart>,
    next: Option<String>,
}

/// The part of a unit that fits on one page.
#[derive(Serialize)]
struct UnitPart {
    /// One-based. The next page may continue the same unit.
    number: usize,
    #[serde(rename = "type")]
    type_name: String,
    /// The common prefix of the unit's field paths.
    #[serde(skip_serializing_if = "String::is_empty")]
    at: String,
    tlp: &'static str,
    pap: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    exercise: bool,
    fields: Vec<String>,
}

/// The start of a page. Indexes count only content that the reader may see.
#[derive(Clone, Copy, Default)]
struct UnitPageCursor {
    unit: usize,
    field: usize,
    /// Byte offset into the field's text, so that a long report can span pages.
    byte: usize,
}

/// Returns one page of an object's visible units, starting at `cursor`, with the cursor of the next page.
///
/// A unit is one part of an object, such as an attribute. Pages are limited in bytes, so a cursor names a unit, a
/// field in it, and a byte in that field.
pub(crate) fn read_units_page(
    context: &GatewayContext,
    authorised: &AuthorisedView,
    object: ObjectRow,
    cursor: Option<&str>,
) -> Result<ObjectUnitsPage, QueryError> {
    let schema = context.access.formats().schema(&authorised.view().share().media_type);
    let units = authorised.view().units();

    // A cursor begins with the object's version, because its positions mean nothing in another version.
    let prefix = format!("{}-", authorised.handle().object.version.0);
    let start = find_page_start(cursor, &prefix, units.len())?;

    // Fill the page unit by unit. Rendering subtracts the bytes that it uses from `room`.
    let mut page = ObjectUnitsPage { object, total_units: units.len(), units: Vec::new(), next: None };
    let mut room = PAGE_BYTES;
    for (number, unit) in (start.unit..).zip(units.at(start.unit..units.len())) {
        // Only the page's first unit can begin in the middle.
        let from = if number == start.unit { start } else { UnitPageCursor { unit: number, field: 0, byte: 0 } };
        let (part, rest) = UnitPart::render_fields(schema, &unit, from, &mut room).ok_or_else(stale_cursor_error)?;
        if !part.fields.is_empty() {
            page.units.push(part);
        }

        // If some of this unit did not fit, the page is full, and the next one begins with that rest.
        if let Some(UnitPageCursor { unit, field, byte }) = rest {
            page.next = Some(format!("{prefix}{unit}-{field}-{byte}"));
            break;
        }
    }

    Ok(page)
}

/// Decodes a cursor, which must have the version's `prefix` and point at one of its units.
fn find_page_start(cursor: Option<&str>, prefix: &str, unit_count: usize) -> Result<UnitPageCursor, QueryError> {
    let Some(text) = cursor else { return Ok(UnitPageCursor::default()) };
    let position = text.strip_prefix(prefix).and_then(UnitPageCursor::parse);
    position.filter(|position| position.unit < unit_count).ok_or_else(stale_cursor_error)
}

fn stale_cursor_error() -> QueryError {
    QueryError::new("cursor", "it does not belong to this version of the object; start again without it")
}

impl UnitPageCursor {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.splitn(3, '-').map(|number| number.parse::<usize>().ok());
        Some(Self { unit: numbers.next()??, field: numbers.next()??, byte: numbers.next()?? })
    }
}

impl UnitPart {
    /// Renders the fields of `unit`, one part of an object, as `name: value` lines, starting at `from`. `room` is
    /// the number of bytes left on the page. Returns the rendered part and, if the room ran out, where to continue.
    /// Returns `None` if `from` has an invalid byte offset.
    fn render_fields(
        schema: &dyn Schema,
        unit: &Unit,
        from: UnitPageCursor,
        room: &mut usize,
    ) -> Option<(Self, Option<UnitPageCursor>)> {
        // The path that all fields share is shown once, in the heading, and left out of their names. Units are
        // numbered from 1 for display.
        let common_path = find_common_path(unit);
        let mut part = Self::new(unit, from.unit + 1, format_path(common_path));
        let mut heading_bytes = UNIT_BYTES + part.type_name.len() + part.at.len();

        for (number, field) in unit.attributes.iter().enumerate().skip(from.field) {
            let Some(whole_value) = select_field_display_text(schema, unit, number) else { continue };

            // The previous page may have ended in the middle of this value.
            let offset = if number == from.field { from.byte } else { 0 };
            let value = whole_value.get(offset..)?;
            let name = format_path(field.path.get(common_path.len()..).unwrap_or_default());
            let name = if offset > 0 { format!("{name} (continued)") } else { name };

            // Count the bytes around the value. `take` leaves zero, so the heading is charged only with the first
            // field.
            let cost = std::mem::take(&mut heading_bytes) + FIELD_BYTES + name.len();
            let fitting = count_fitting_bytes(value, cost, *room);

            // Add as much of the value as fits, and leave the rest for the next page.
            if fitting > 0 {
                part.fields.push(format!("{name}: {}", value.get(..fitting)?));
                *room = room.saturating_sub(cost + fitting);
            }
            if fitting < value.len() {
                return Some((part, Some(UnitPageCursor { field: number, byte: offset + fitting, ..from })));
            }
        }

        Some((part, None))
    }

    fn new(unit: &Unit, number: usize, at: String) -> Self {
        let type_name = if unit.type_name.is_empty() { kind_name(unit.kind) } else { &unit.type_name };
        Self {
            number,
            type_name: beginning(type_name, NAME_CHARS_MAX).to_owned(),
            at,
            tlp: unit.marking.tlp.label(),
            pap: unit.marking.pap.label(),
            role: match unit.marking.identifier_role {
                Some(IdentifierRole::Victim) => Some("victim"),
                Some(IdentifierRole::Bystander) => Some("bystander"),
                Some(IdentifierRole::Unknown) => Some("unknown"),
                Some(IdentifierRole::Attacker) | None => None,
            },
            exercise: unit.marking.exercise,
            fields: Vec::new(),
        }
    }
}

/// Returns the text to show for a unit's field; `None` if the field is empty or redundant.
fn select_field_display_text<'u>(schema: &dyn Schema, unit: &'u Unit, number: usize) -> Option<Cow<'u, str>> {
    let field = unit.attributes.get(number)?;

    // Skip a generalised copy, such as the network of an address, if the more exact value was just shown.
    let previous = number.checked_sub(1).and_then(|index| unit.attributes.get(index));
    let is_repeated = field.coarser_of().is_some()
        && previous.is_some_and(|previous| original_path(previous) == original_path(field));
    if is_repeated || matches!(field.value.as_str(), "\"\"" | "null" | "[]" | "{}") {
        return None;
    }

    if schema.roles(unit, field).has(FieldRoles::ATTACHMENT) {
        return Some(Cow::Borrowed("(an attached file, left out)"));
    }
    Some(text(field).unwrap_or_else(|| field.value.as_str().into()))
}

/// How much of `value` goes on a page with `room` bytes left. A value is split only if it is too long for half a page.
fn count_fitting_bytes(value: &str, overhead: usize, room: usize) -> usize {
    if overhead + value.len() <= room {
        value.len()
    } else if value.len() <= PAGE_BYTES / 2 {
        0
    } else {
        value.floor_char_boundary(room.saturating_sub(overhead))
    }
}

/// The field's path. For a generalised value, the path of the original.
fn original_path(field: &Attribute) -> &[PathStep] {
    field.coarser_of().map_or(field.path.as_slice(), |(path, _)| path)
}

/// The common prefix of all field paths, excluding each path's last step.
fn find_common_path(unit: &Unit) -> &[PathStep] {
    let parents =
        unit.attributes.iter().map(|field| original_path(field).split_last().map_or(&[][..], |(_, parent)| parent));
    let shared = parents.reduce(|shared, parent| {
        let same = shared.iter().zip(parent).take_while(|(one, other)| one == other).count();
        shared.get(..same).unwrap_or_default()
    });
    shared.unwrap_or_default()
}

fn format_path(steps: &[PathStep]) -> String {
    let step = |step: &PathStep| match step {
        PathStep::Key(key) => format!(".{}", beginning(key, NAME_CHARS_MAX)),
        PathStep::Ordinal(ordinal) => format!("[{ordinal}]"),
        PathStep::Uuid(_) | PathStep::Tag(_) => "[]".to_owned(),
        PathStep::Coarser(_) => " (generalised)".to_owned(),
    };
    beginning(String::from_iter(steps.iter().map(step)).trim_start_matches('.'), NAME_CHARS_MAX).to_owned()
}
