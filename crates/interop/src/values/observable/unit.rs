//! Extracts the observables of a unit, according to its value type.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::{MispSchema, Schema, UnitRole, ValueKind, ValueType};

use super::{Observable, identifier, refang};
use crate::values::fields::text;

/// Forms that are served in place of a value, other than its pseudonym.
const GENERALISED: [CoarserForm; 4] =
    [CoarserForm::Network, CoarserForm::AutonomousSystem, CoarserForm::Country, CoarserForm::MailDomain];

/// The observables under which a unit is indexed: its value, the value's parts, and any pseudonym or generalised form.
///
/// A reader who sees only an address's network finds the unit by any address in it. Otherwise search would reveal the address.
pub fn of_unit_in(schema: &dyn Schema, unit: &Unit) -> BTreeSet<Observable> {
    if schema.unit_role(unit) != UnitRole::Indicator {
        return BTreeSet::new();
    }
    let value_type = schema.value_type(unit);
    let generalised =
        GENERALISED.into_iter().flat_map(|form| generalised_values(unit, form)).map(|form| Observable::read(&form));
    values_in(schema, unit).flat_map(|value| of_typed_value(value_type, &value)).chain(generalised).collect()
}

/// An indicator's value as written, followed by its pseudonym if it has one.
pub fn values_in<'u>(schema: &dyn Schema, unit: &'u Unit) -> impl Iterator<Item = String> + use<'u> {
    let values = (schema.unit_role(unit) == UnitRole::Indicator).then(|| {
        let value = schema.value(unit).filter(|value| value.coarser_of().is_none()).and_then(text);
        value.map(Cow::into_owned).into_iter().chain(generalised_values(unit, CoarserForm::Pseudonym))
    });
    values.into_iter().flatten()
}

/// The observables of a value, whose type [`Schema::value_type`] gave.
pub fn of_typed_value(value_type: Option<ValueType>, value: &str) -> BTreeSet<Observable> {
    let mut found = BTreeSet::new();
    for observable in parse_typed_value(value_type.unwrap_or(ValueType::of(ValueKind::Other)), value) {
        found.extend(observable.parts());
        found.insert(observable);
    }
    found
}

/// The observables of a value of a MISP attribute. Types with `|` hold two values.
pub fn of_value(type_name: &str, value: &str) -> BTreeSet<Observable> {
    of_typed_value(Some(MispSchema::type_named(type_name)), value)
}

/// The texts that a value is equal to in a search: the value and each part of a composite one, as written and in canonical form.
pub fn spellings(type_name: &str, value: &str) -> Vec<String> {
    let parts = split_composite(type_name, value).into_iter().flatten().map(|(_, part)| part);
    let written = parts.chain([value]).map(|text| text.trim().to_owned());
    let stated = parse_typed_value(MispSchema::type_named(type_name), value);
    let bare_number = |observable: &Observable| match observable {
        Observable::AutonomousSystem(number) => Some(number.to_string()),
        _ => None,
    };
    written.chain(stated.iter().map(Observable::to_string)).chain(stated.iter().filter_map(bare_number)).collect()
}

/// The inverse of [`spellings`]: a value that is spelled like `text` has one of these observables, whatever its type.
pub fn readings(text: &str) -> impl Iterator<Item = Observable> + use<> {
    let system = identifier::parse_bare_asn(text.trim()).map(Observable::AutonomousSystem);
    let value = Observable::parse_possibly_composite(text);
    let written = wrap_noncanonical_spelling_as_text(text, &value);
    [value, Observable::file_name(text)].into_iter().chain(system).chain(written)
}

/// `text` as a plain text observable, if it is an unusual spelling of `value`. Older releases indexed such spellings as text.
pub(super) fn wrap_noncanonical_spelling_as_text(text: &str, value: &Observable) -> Option<Observable> {
    let written = refang::strip_invisible_and_trim(text).to_lowercase();
    (!written.eq_ignore_ascii_case(&value.to_string())).then_some(Observable::Text(written))
}

/// The two parts of a composite value, each with its type.
pub fn split_composite<'a>(type_name: &'a str, value: &'a str) -> Option<[(&'a str, &'a str); 2]> {
    let types = if type_name == "malware-sample" { "filename|md5" } else { type_name };
    let (first_type, second_type) = types.split_once('|')?;
    let (first, second) = split_composite_value_at_pipe(MispSchema::type_named(first_type).kind, value)?;
    Some([(first_type, first), (second_type, second)])
}

fn split_composite_value_at_pipe(first: ValueKind, value: &str) -> Option<(&str, &str)> {
    // A file name may contain the separator, and so may the data of a registry value.
    if first == ValueKind::FileName { value.rsplit_once('|') } else { value.split_once('|') }
}

/// The observables of a value, without their parts, such as the host of a URL.
pub(crate) fn parse_typed_value(ValueType { kind, second, .. }: ValueType, value: &str) -> Vec<Observable> {
    let Some(second_kind) = second else { return vec![parse_as_kind(kind, value)] };
    let Some((left, right)) = split_composite_value_at_pipe(kind, value) else {
        return vec![Observable::parse_possibly_composite(value)];
    };
    vec![parse_as_kind(kind, left), parse_as_kind(second_kind, right), Observable::parse_possibly_composite(value)]
}

pub(super) fn parse_as_misp_type(type_name: &str, value: &str) -> Observable {
    parse_as_kind(MispSchema::type_named(type_name).single().unwrap_or(ValueKind::Other), value)
}

fn parse_as_kind(kind: ValueKind, value: &str) -> Observable {
    match kind {
        ValueKind::FileName => Observable::file_name(value),
        ValueKind::AutonomousSystem => identifier::parse_bare_asn(value.trim())
            .map_or_else(|| Observable::read(value), Observable::AutonomousSystem),
        _ => Observable::parse_possibly_composite(value),
    }
}

/// A unit's generalised values of one kind, such as the networks that replace its addresses.
fn generalised_values(unit: &Unit, form: CoarserForm) -> impl Iterator<Item = String> {
    let fields = unit.attributes.iter().filter(move |field| field.coarser_of().is_some_and(|(_, it)| it == form));
    fields.filter_map(text).map(Cow::into_owned)
}
