//! The selections of a Sigma rule or filter: their values, and the modifiers that apply to them.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::lint::{ensure, is_among, required};
use super::{condition, invalid, regex};
use crate::files::part::Fault;
use crate::files::yaml::{Node, Type, Value};
use crate::labels::printable;

const SELECTIONS_MAX: usize = 1_000;
/// Modifiers of one field: each is checked against every value.
const MODIFIERS_MAX: usize = 8;
const MODIFIERS: &str = "all base64 base64offset cased cidr contains day dotall endswith exists expand fieldref gt gte hour i \
                         ignorecase lt lte m minute month multiline neq re s startswith utf16 utf16be week wide windash year";

/// What a value is after the modifiers so far.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operand {
    Text,
    Expression,
    Field,
    Number,
    Boolean,
    Other,
}

/// Whether a rule's condition ends with an aggregation of Sigma 1, such as `| count() > 5`.
pub(super) fn has_aggregation(root: &Node) -> bool {
    let conditions = root.get("detection").and_then(|section| section.get("condition"));
    conditions.into_iter().flat_map(Node::items).filter_map(Node::text).any(|text| text.contains('|'))
}

/// Checks the selections and the condition in `detection` or `filter`.
pub(super) fn check(section: &Node, is_filter: bool) -> Result<(), Fault> {
    let reserved: &[&str] = if is_filter { &["condition", "rules"] } else { &["condition"] };
    let mut names = BTreeSet::new();
    for (name, (key, value)) in section.distinct_members().into_iter().filter(|(name, _)| !reserved.contains(name)) {
        names.insert(name);
        ensure(names.len() <= SELECTIONS_MAX, key, &format!("it has more than {SELECTIONS_MAX} selections"))?;
        selection(value)?;
    }
    let conditions = required(section, "condition")?;
    let texts = || conditions.items().iter().filter_map(Node::text);
    let cause = format!("`condition` must have 1 to {} bytes", condition::BYTES_MAX);
    ensure((1..=condition::BYTES_MAX).contains(&texts().map(str::len).sum()), conditions, &cause)?;
    let patterns = texts().flat_map(condition::words).filter(|word| *word == "of").count();
    let cause = format!("`condition` has more than {} patterns", condition::PATTERNS_MAX);
    ensure(patterns <= condition::PATTERNS_MAX, conditions, &cause)?;
    conditions.items().iter().try_for_each(|node| {
        let text = node.text().unwrap_or_default();
        let search = text.split_once('|').filter(|_| !is_filter).map_or(text, |(search, _aggregation)| search);
        condition::check(search, &names).map_err(|cause| invalid(node.at, &cause))
    })
}

fn selection(node: &Node) -> Result<(), Fault> {
    match &node.value {
        Value::List(items) if !items.is_empty() => items.iter().try_for_each(selection),
        Value::Map(fields) if !fields.is_empty() => {
            node.distinct_members().into_values().try_for_each(|(key, values)| field(key, values))
        }
        Value::Scalar(..) => operand(node).map(drop),
        _ => Err(invalid(node.at, "the selection is empty")),
    }
}

fn field(key: &Node, values: &Node) -> Result<(), Fault> {
    ensure(key.is_string(), key, "the name of a field must be text")?;
    let modifiers: Vec<&str> = key.text().unwrap_or_default().split('|').skip(1).collect();
    ensure(modifiers.len() <= MODIFIERS_MAX, key, &format!("a field has more than {MODIFIERS_MAX} modifiers"))?;
    if let Some(unknown) = modifiers.iter().find(|modifier| !is_among(modifier, MODIFIERS)) {
        return Err(invalid(key.at, &format!("unknown modifier `{}`", printable(unknown))));
    }
    if let Some(late) = modifiers.iter().skip(1).find(|modifier| is_among(modifier, "re cidr exists")) {
        return Err(invalid(key.at, &format!("`{late}` must be the first modifier")));
    }
    values.items().iter().try_for_each(|value| {
        let text = value.text().unwrap_or_default();
        let modified = |operand, modifier: &&str| {
            apply(modifier, operand, text).map_err(|needed| invalid(value.at, &format!("`{modifier}` needs {needed}")))
        };
        modifiers.iter().try_fold(operand(value)?, modified).map(drop)
    })
}

fn operand(value: &Node) -> Result<Operand, Fault> {
    match value.value {
        Value::Null => Ok(Operand::Other),
        Value::Scalar(_, Type::String) => Ok(Operand::Text),
        Value::Scalar(_, Type::Number) => Ok(Operand::Number),
        Value::Scalar(_, Type::Boolean) => Ok(Operand::Boolean),
        Value::Scalar(_, Type::Date) => Err(invalid(value.at, "a date needs quotes")),
        Value::List(_) | Value::Map(_) => Err(invalid(value.at, "expected a value or a list of values")),
    }
}

/// What a modifier makes of a value, or what it needs instead.
fn apply(modifier: &str, operand: Operand, text: &str) -> Result<Operand, String> {
    use Operand::{Boolean, Expression, Field, Number, Other, Text};
    let needed = match (modifier, operand) {
        ("all" | "neq", _)
        | ("contains" | "startswith" | "endswith", Text | Expression | Field)
        | ("i" | "ignorecase" | "m" | "multiline" | "s" | "dotall" | "expand", Expression)
        | ("minute" | "hour" | "day" | "week" | "month" | "year", Number) => return Ok(operand),
        ("gt" | "gte" | "lt" | "lte", Number) | ("exists", Boolean) => return Ok(Other),
        ("gt" | "gte" | "lt" | "lte" | "minute" | "hour" | "day" | "week" | "month" | "year", _) => "a number",
        ("i" | "ignorecase" | "m" | "multiline" | "s" | "dotall", _) => "`re` before it",
        ("exists", _) => "true or false",
        ("re", Text) => {
            return regex::check(text).map(|()| Expression).map_err(|cause| format!("a regular expression: {cause}"));
        }
        ("cidr", Text) if is_network(text) => return Ok(Other),
        ("cidr", _) => "a network, as in `192.0.2.0/24`",
        ("base64" | "base64offset" | "fieldref", Text) if has_wildcard(text) => "text without `*` and `?`",
        ("wide" | "utf16" | "utf16be", Text) if !text.is_ascii() => "ASCII text",
        ("fieldref", Text) => return Ok(Field),
        (_, Text) => return Ok(Text),
        _ => "text; put the value in quotes",
    };
    Err(needed.to_owned())
}

fn has_wildcard(text: &str) -> bool {
    let mut is_escaped = false;
    text.chars().any(|c| {
        let is_wildcard = !is_escaped && matches!(c, '*' | '?');
        is_escaped = c == '\\' && !is_escaped;
        is_wildcard
    })
}

fn is_network(text: &str) -> bool {
    text.parse::<IpNet>()
        .map_or_else(|_| text.parse::<std::net::IpAddr>().is_ok(), |network| network == network.trunc())
}
