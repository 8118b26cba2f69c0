//! Finds comparisons that can never hold, such as `resource.tlp == "AMBR"` or `principal == Hub::"LU"`.
//!
//! Cedar checks types, not string values, so a `forbid` with a misspelt value would load and silently protect nothing.

use cresset_protocol::ids::{Country, GroupId, HubId};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Pap, Tlp};
use serde_json::Value;

use super::unlabelled::normalise_source;
use crate::cedar::{CLASS, CONTENT};
use crate::input::words::PolicyEnum;
use crate::input::{Anchoring, CarrierScope, ClientKind, ExportDestination, Lane, PersonalData, Sector};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ImpossibleComparison {
    pub(super) attribute: String,
    pub(super) word: String,
    pub(super) known: String,
}

/// The first impossible comparison of a policy in Cedar's JSON form.
pub(super) fn find_impossible_comparison(policy: &Value) -> Option<ImpossibleComparison> {
    match policy {
        Value::Object(map) => {
            if let Some(found) = find_impossible_entity_id(policy) {
                return Some(found);
            }
            map.iter().find_map(|(operator, operand)| find_impossible_comparison_in_operation(operator, operand))
        }
        Value::Array(items) => items.iter().find_map(find_impossible_comparison),
        _ => None,
    }
}

fn find_impossible_comparison_in_operation(operator: &str, operand: &Value) -> Option<ImpossibleComparison> {
    if COMPARISONS.contains(&operator)
        && let Some(found) = find_impossible_operand(operand)
    {
        return Some(found);
    }
    find_impossible_comparison(operand)
}

/// Finds an entity id that no input can have. Cedar checks action ids itself.
fn find_impossible_entity_id(uid: &Value) -> Option<ImpossibleComparison> {
    let kind = uid.get("type")?.as_str()?;
    let id = uid.get("id")?.as_str()?;
    let ids = match kind {
        "Hub" => ValidValues::Hubs,
        "Carrier" => ValidValues::Words(CarrierScope::WORDS),
        "Client" => ValidValues::Words(ClientKind::WORDS),
        "CtiObject" => ValidValues::Words(&[CLASS]),
        "Unlabelled" => ValidValues::Words(&[CONTENT]),
        "Source" => ValidValues::Sources,
        _ => return None,
    };

    if ids.contains(id) {
        return None;
    }
    Some(ImpossibleComparison { attribute: kind.to_owned(), word: id.to_owned(), known: ids.to_string() })
}

const COMPARISONS: [&str; 5] = ["==", "!=", "contains", "containsAll", "containsAny"];

fn find_impossible_operand(sides: &Value) -> Option<ImpossibleComparison> {
    let left = sides.get("left")?;
    let right = sides.get("right")?;
    find_impossible_attribute_value(left, right).or_else(|| find_impossible_attribute_value(right, left))
}

fn find_impossible_attribute_value(attribute: &Value, literal: &Value) -> Option<ImpossibleComparison> {
    let access = attribute.get(".")?;
    let variable = access.get("left")?.get("Var")?.as_str()?;
    let name = access.get("attr")?.as_str()?;
    let values = ValidValues::from_attribute(variable, name)?;
    let word = extract_strings(literal).find(|word| !values.contains(word))?;
    Some(ImpossibleComparison {
        attribute: format!("{variable}.{name}"),
        word: word.to_owned(),
        known: values.to_string(),
    })
}

/// The texts of a literal: itself, or the members of a set.
fn extract_strings(json: &Value) -> impl Iterator<Item = &str> {
    let members = json.get("Set").and_then(Value::as_array);
    let each = members.map_or(std::slice::from_ref(json), Vec::as_slice);
    each.iter().filter_map(|value| value.get("Value")?.as_str())
}

/// The valid values of a schema attribute.
enum ValidValues {
    Words(&'static [&'static str]),
    /// One of these, or the empty text for none.
    WordsOrNone(&'static [&'static str]),
    Countries,
    Groups,
    Hubs,
    Sources,
}

impl ValidValues {
    /// Returns the values that `variable.attribute` can have in a Cedar rule, or `None` if they are not restricted.
    /// Cedar checks only types, so without this table a misspelt `resource.tlp == "AMBR"` would load and never
    /// match. `principal` is who would get the data, `resource` the data, and `context` the circumstances.
    fn from_attribute(variable: &str, attribute: &str) -> Option<Self> {
        Some(match (variable, attribute) {
            // These are enumerations, with a fixed list of words.
            ("principal", "status") => Self::Words(HubStatus::WORDS),
            ("principal", "pqCustody") => Self::Words(PqCustody::WORDS),
            ("principal", "scope") => Self::Words(CarrierScope::WORDS),
            ("principal", "kind") => Self::Words(ClientKind::WORDS),
            ("principal", "sector") | ("resource", "victimSectors") => Self::Words(Sector::WORDS),
            ("resource", "kind") => Self::Words(ObjectKind::WORDS),
            ("resource", "anchoring") => Self::Words(Anchoring::WORDS),
            ("resource", "tlp") => Self::Words(Tlp::WORDS),
            ("resource", "pap") => Self::Words(Pap::WORDS),
            ("resource", "role") => Self::Words(IdentifierRole::WORDS),
            ("resource", "personalData") => Self::Words(PersonalData::WORDS),

            // The reason why data is held for review, which is empty if it is not held.
            ("resource", "held") => Self::WordsOrNone(HeldReason::WORDS),
            ("context", "lane") => Self::Words(Lane::WORDS),
            ("context", "surface") => Self::Words(ExportDestination::WORDS),

            // These have no fixed list, so only their form is checked.
            ("principal", "country" | "jurisdiction")
            | ("resource", "originCountry" | "releasableTo" | "notReleasableTo" | "victimCountries")
            | ("context", "ownCountry") => Self::Countries,
            (_, "groups" | "refusedBy" | "addressedGroups" | "ownGroups") => Self::Groups,
            _ => return None,
        })
    }

    fn contains(&self, word: &str) -> bool {
        match self {
            Self::Words(words) => words.contains(&word),
            Self::WordsOrNone(words) => word.is_empty() || words.contains(&word),
            Self::Countries => Country::parse(word).is_ok(),
            Self::Groups => GroupId::from_hex(word).is_ok(),
            Self::Hubs => HubId::from_hex(word).is_ok(),
            Self::Sources => !word.is_empty() && normalise_source(word) == word,
        }
    }
}

impl std::fmt::Display for ValidValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Words(words) | Self::WordsOrNone(words) => write!(f, "one of {}", words.join(", ")),
            Self::Countries => f.write_str("a two-letter upper-case country code"),
            Self::Groups => f.write_str("a sharing group's id, 32 hexadecimal digits"),
            Self::Hubs => f.write_str("a hub's id, 32 hexadecimal digits"),
            Self::Sources => f.write_str("a source name without surrounding spaces, or a lower-case UUID"),
        }
    }
}
