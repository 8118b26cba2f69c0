//! The observables of a unit: what its value says, read by its type.

use std::collections::BTreeSet;

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};

use super::{Observable, identifier};

/// Everything that a search finds a unit by: its value, the parts of it, and the pseudonym or network that stands for it elsewhere. Units
/// that hold no indicator have none.
///
/// Whoever is shown only the network of an address finds it by every address in it. If the exact one alone led there, it could be guessed.
pub fn of_unit(unit: &Unit) -> BTreeSet<Observable> {
    let is_network = |attribute: &&Attribute| matches!(attribute.coarser_of(), Some((_, CoarserForm::Network)));
    let networks = unit.attributes.iter().filter(|_| unit.kind == UnitKind::Attribute).filter(is_network);
    let networks = networks.filter_map(text).map(|network| Observable::read(&network));
    values(unit).flat_map(|value| of_value(&unit.type_name, &value)).chain(networks).collect()
}

/// The values of an indicator as they were written: one, and with it the pseudonym that it has elsewhere.
pub fn values(unit: &Unit) -> impl Iterator<Item = String> {
    let attributes = unit.attributes.iter().filter(|_| unit.kind == UnitKind::Attribute);
    attributes.filter(|attribute| is_value(attribute)).filter_map(text)
}

/// The observables of a value of a MISP attribute. Types with `|` hold two values.
pub fn of_value(type_name: &str, value: &str) -> BTreeSet<Observable> {
    let mut found = BTreeSet::new();
    for observable in stated(type_name, value) {
        found.extend(observable.parts());
        found.insert(observable);
    }
    found
}

/// The texts that a value is equal to in a search: the value and each part of a composite one, as written and in canonical form.
pub fn spellings(type_name: &str, value: &str) -> Vec<String> {
    let parts = split_composite(type_name, value).into_iter().flatten().map(|(_, part)| part);
    let written = parts.chain([value]).map(|text| text.trim().to_owned());
    let stated = stated(type_name, value);
    let bare_number = |observable: &Observable| match observable {
        Observable::AutonomousSystem(number) => Some(number.to_string()),
        _ => None,
    };
    written.chain(stated.iter().map(Observable::to_string)).chain(stated.iter().filter_map(bare_number)).collect()
}

/// The two parts of a composite value, each with its type.
pub(crate) fn split_composite<'a>(type_name: &'a str, value: &'a str) -> Option<[(&'a str, &'a str); 2]> {
    let types = if type_name == "malware-sample" { "filename|md5" } else { type_name };
    let (first_type, second_type) = types.split_once('|')?;
    // A file name may contain the separator, and so may the data of a registry value.
    let (first, second) = if first_type == "filename" { value.rsplit_once('|') } else { value.split_once('|') }?;
    Some([(first_type, first), (second_type, second)])
}

/// What a value states, without what is merely inside it, such as the host of a URL.
fn stated(type_name: &str, value: &str) -> Vec<Observable> {
    match split_composite(type_name, value) {
        Some([(one, first), (two, second)]) => {
            vec![typed(one, first), typed(two, second), Observable::read_value(value)]
        }
        None => vec![typed(type_name, value)],
    }
}

pub(super) fn typed(type_name: &str, value: &str) -> Observable {
    match type_name {
        "filename" | "filename-pattern" => Observable::file_name(value),
        "AS" => {
            identifier::as_number(value.trim()).map_or_else(|| Observable::read(value), Observable::AutonomousSystem)
        }
        _ => Observable::read_value(value),
    }
}

/// A pseudonym is looked for where it was read and where it was given.
fn is_value(attribute: &Attribute) -> bool {
    let is_named = matches!(attribute.path.last(), Some(PathStep::Key(last)) if last == "value");
    is_named || matches!(attribute.coarser_of(), Some((_, CoarserForm::Pseudonym)))
}

/// The text of a JSON string token, or the digits of a number: scripts write ports and AS numbers without quotes.
fn text(attribute: &Attribute) -> Option<String> {
    let is_number = attribute.value.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    if is_number { Some(attribute.value.to_string()) } else { serde_json::from_str(&attribute.value).ok() }
}
