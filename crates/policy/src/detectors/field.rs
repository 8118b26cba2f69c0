//! Splits a unit into fields: groups of attributes that are released together.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole};

/// The text of each file in an object, by the path of the field that carries it. The detectors parse no files themselves.
pub type FileTexts = BTreeMap<Vec<PathStep>, String>;

/// The attribute that holds the value of an indicator or proposal.
pub(super) fn find_indicator_or_proposal_value<'u>(schema: &dyn Schema, unit: &'u Unit) -> Option<&'u Attribute> {
    match schema.unit_role(unit) {
        UnitRole::Indicator | UnitRole::Proposal => schema.value(unit),
        _ => None,
    }
}

pub(super) fn iter_labels<'u>(
    schema: &'u dyn Schema,
    unit: &'u Unit,
) -> impl Iterator<Item = (&'u Attribute, Cow<'u, str>)> {
    let labels = unit.attributes.iter().filter(|field| schema.roles(unit, field).has(FieldRoles::LABEL));
    labels.filter_map(|field| Some((field, decode_text(field)?)))
}

/// The text of a string token.
pub(super) fn decode_text(attribute: &Attribute) -> Option<Cow<'_, str>> {
    // Most strings have no escapes, and need no copy.
    if let Some(inside) = attribute.value.strip_prefix('"')?.strip_suffix('"')
        && !inside.bytes().any(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f))
    {
        return Some(Cow::Borrowed(inside));
    }
    serde_json::from_str(&attribute.value).ok().map(Cow::Owned)
}

/// The text of a string, or the token of a number or boolean: formats mix them freely.
pub(super) fn decode_scalar_text(attribute: &Attribute) -> Option<Cow<'_, str>> {
    match attribute.value.as_bytes().first()? {
        b'"' => decode_text(attribute),
        b'n' | b'[' | b'{' => None,
        _ => Some(Cow::Borrowed(&attribute.value)),
    }
}

/// Groups a unit's attributes by the top-level key of its element.
pub(super) fn split_into_fields(unit: &Unit) -> Vec<Range<usize>> {
    let depth = common_prefix_len(&unit.attributes);
    let mut fields: Vec<Range<usize>> = Vec::new();
    let mut previous_path: &[PathStep] = &[];
    for (index, attribute) in unit.attributes.iter().enumerate() {
        let path = attribute.path.get(..=depth).unwrap_or_default();
        match fields.last_mut() {
            Some(field) if path == previous_path => field.end = index + 1,
            _ => fields.push(index..index + 1),
        }
        previous_path = path;
    }
    fields
}

/// The length of the path prefix that all attributes share, excluding the final step.
pub(super) fn common_prefix_len(attributes: &[Attribute]) -> usize {
    let Some((first, rest)) = attributes.split_first() else { return 0 };
    let shared = |other: &Attribute| first.path.iter().zip(&other.path).take_while(|(a, b)| a == b).count();
    rest.iter().map(shared).chain([first.path.len().saturating_sub(1)]).min().unwrap_or(0)
}
