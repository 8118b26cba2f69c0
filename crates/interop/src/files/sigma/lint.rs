//! What the Sigma specification 2.0 demands of a rule, a correlation and a filter, as far as loaders depend on it.

use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::files::yaml::{Node, Value};
use crate::labels::printable;

/// An offset in the file, and what is wrong there.
type Fault = (usize, String);

const TITLE_CHARS_MAX: usize = 256;
/// Longest condition, and most selections of one rule: each word of the one is compared with each of the other.
const CONDITION_BYTES_MAX: usize = 16 << 10;
const SELECTIONS_MAX: usize = 1_000;
const LEVELS: &str = "informational low medium high critical";
const STATUSES: &str = "stable test experimental deprecated unsupported";
const RELATIONS: &str = "correlation derived obsolete merged renamed similar";
const CORRELATIONS: &str =
    "event_count value_count temporal temporal_ordered value_sum value_avg value_percentile value_median";
const STRING_MODIFIERS: &str =
    "base64 base64offset cased cidr contains endswith expand fieldref re startswith utf16 utf16be utf16le wide windash";
const OTHER_MODIFIERS: &str =
    "all day dotall exists gt gte hour i ignorecase lt lte m minute month multiline neq s week year";

pub(super) fn rule(root: &Node) -> Result<(), Fault> {
    ensure(matches!(root.value, Value::Map(_)), root, "expected `title:` and the other keys of a rule")?;
    if let Some(action) = root.get("action") {
        return Err((action.at, "Sigma 2 has no `action`; write each rule out".to_owned()));
    }
    metadata(root)?;
    if let Some(section) = root.get("correlation") {
        return correlation(section);
    }
    let source = required(root, "logsource")?;
    let is_stated = ["category", "product", "service"].iter().any(|key| source.get(key).is_some());
    ensure(is_stated, source, "`logsource` needs a `category`, `product` or `service`")?;
    if let Some((key, _)) = source.members().iter().find(|(_, value)| !value.is_string()) {
        return Err((key.at, "expected text".to_owned()));
    }
    match root.get("filter") {
        Some(filter) => required(filter, "rules").and_then(|_| detection(filter, &["condition", "rules"])),
        None => detection(required(root, "detection")?, &["condition"]),
    }
}

fn ensure(holds: bool, node: &Node, cause: &str) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err((node.at, cause.to_owned())) }
}

fn required<'n>(node: &'n Node, key: &str) -> Result<&'n Node, Fault> {
    node.get(key).ok_or_else(|| (node.at, format!("`{key}` is missing")))
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

fn one_of(node: &Node, key: &str, words: &str) -> Result<(), Fault> {
    let is_known = node.text().is_some_and(|text| is_among(&text.to_ascii_lowercase(), words));
    ensure(is_known, node, &format!("`{key}` must be one of {}", words.replace(' ', ", ")))
}

fn uuid(node: &Node) -> Result<(), Fault> {
    ensure(node.text().is_some_and(|id| uuid::Uuid::try_parse(id).is_ok()), node, "`id` must be a UUID")
}

fn metadata(root: &Node) -> Result<(), Fault> {
    let title = required(root, "title")?;
    let fits = title.text().is_some_and(|text| (1..=TITLE_CHARS_MAX).contains(&text.chars().count()));
    ensure(fits, title, &format!("`title` must have 1 to {TITLE_CHARS_MAX} characters"))?;
    for (key, value) in root.members().iter().filter(|(_, value)| !matches!(value.value, Value::Null)) {
        let key = key.text().unwrap_or_default();
        if is_among(key, "references tags fields falsepositives scope related") {
            ensure(matches!(value.value, Value::List(_)), value, &format!("`{key}` must be a list"))?;
        }
        match key {
            "title" | "name" | "author" | "description" | "license" | "taxonomy" => {
                ensure(value.is_string(), value, &format!("`{key}` must be text"))?;
            }
            "id" => uuid(value)?,
            "level" => one_of(value, key, LEVELS)?,
            "status" => one_of(value, key, STATUSES)?,
            "date" | "modified" => {
                let is_date = |text: &str| {
                    jiff::civil::Date::strptime("%Y-%m-%d", text.replace('/', "-")).is_ok_and(|date| date.year() > 999)
                };
                ensure(value.text().is_some_and(is_date), value, &format!("`{key}` must be YYYY-MM-DD"))?;
            }
            "tags" => value.items().iter().try_for_each(|tag| {
                let has_namespace = tag.is_string() && tag.text().is_some_and(|text| text.contains('.'));
                ensure(has_namespace, tag, "a tag needs a namespace, as in `attack.t1059` or `tlp.amber`")
            })?,
            "related" => value.items().iter().try_for_each(|related| {
                uuid(required(related, "id")?)?;
                one_of(required(related, "type")?, "type", RELATIONS)
            })?,
            _ => {}
        }
    }
    Ok(())
}

fn correlation(section: &Node) -> Result<(), Fault> {
    let kind = required(section, "type")?;
    one_of(kind, "type", CORRELATIONS)?;
    required(section, "rules")?;
    let span = required(section, "timespan")?;
    let count = span.text().and_then(|text| text.strip_suffix(['s', 'm', 'h', 'd', 'w', 'M', 'y']));
    ensure(
        count.is_some_and(|count| count.parse::<u32>().is_ok()),
        span,
        "`timespan` must be like `90s`, `5m` or `1d`",
    )?;
    let kind = kind.text().unwrap_or_default().to_ascii_lowercase();
    if kind.starts_with("temporal") && section.get("condition").is_none() {
        return Ok(());
    }
    let condition = required(section, "condition")?;
    let compares = ["gt", "gte", "lt", "lte", "eq", "neq"].iter().any(|key| condition.get(key).is_some_and(is_number));
    ensure(compares, condition, "`condition` must compare with a number, as in `gte: 10`")?;
    if kind.starts_with("value") { required(condition, "field").map(drop) } else { Ok(()) }
}

fn is_number(node: &Node) -> bool {
    !node.is_string() && node.text().is_some_and(|text| text.parse::<f64>().is_ok())
}

/// The selections of a section, which are all members but the `reserved` ones, and its condition.
fn detection(section: &Node, reserved: &[&str]) -> Result<(), Fault> {
    let mut names = BTreeSet::new();
    for (key, value) in section.members() {
        let name = key.text().unwrap_or_default();
        if !reserved.contains(&name) {
            names.insert(name);
            ensure(names.len() <= SELECTIONS_MAX, key, &format!("it has more than {SELECTIONS_MAX} selections"))?;
            ensure(!value.items().is_empty() && !matches!(value.value, Value::Null), key, "the selection is empty")?;
            selection(value)?;
        }
    }
    let conditions = required(section, "condition")?;
    let bytes: usize = conditions.items().iter().filter_map(Node::text).map(str::len).sum();
    let cause = format!("`condition` must have 1 to {CONDITION_BYTES_MAX} bytes");
    ensure((1..=CONDITION_BYTES_MAX).contains(&bytes), conditions, &cause)?;
    conditions
        .items()
        .iter()
        .try_for_each(|node| condition(node.text().unwrap_or_default(), &names).map_err(|cause| (node.at, cause)))
}

fn selection(node: &Node) -> Result<(), Fault> {
    match &node.value {
        Value::List(items) => items.iter().try_for_each(selection),
        Value::Map(fields) if fields.is_empty() => Err((node.at, "the selection is empty".to_owned())),
        Value::Map(fields) => fields.iter().try_for_each(|(key, values)| field(key, values)),
        Value::Null | Value::Scalar { .. } => Ok(()),
    }
}

fn field(key: &Node, values: &Node) -> Result<(), Fault> {
    let each = |is_valid: &dyn Fn(&Node) -> bool, cause: &str| {
        values.items().iter().try_for_each(|value| ensure(is_valid(value), value, cause))
    };
    each(&|value| matches!(value.value, Value::Null | Value::Scalar { .. }), "expected a value or a list of values")?;
    let modifiers: BTreeSet<&str> = key.text().unwrap_or_default().split('|').skip(1).collect();
    for modifier in modifiers {
        if is_among(modifier, STRING_MODIFIERS) {
            each(&Node::is_string, &format!("`{modifier}` needs text; put the value in quotes"))?;
        } else {
            ensure(is_among(modifier, OTHER_MODIFIERS), key, &format!("unknown modifier `{}`", printable(modifier)))?;
        }
        match modifier {
            "gt" | "gte" | "lt" | "lte" => each(&is_number, &format!("`{modifier}` needs a number"))?,
            "cidr" => {
                each(&|value| value.text().is_some_and(is_network), "`cidr` needs a network, as in `192.0.2.0/24`")?
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_network(text: &str) -> bool {
    text.parse::<IpNet>()
        .map_or_else(|_| text.parse::<std::net::IpAddr>().is_ok(), |network| network == network.trunc())
}

/// Checks the grammar of a condition, and that it names only selections that exist.
fn condition(text: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    let spaced = text.replace('(', " ( ").replace(')', " ) ");
    let (mut words, mut depth, mut wants_operand) = (spaced.split_whitespace().peekable(), 0usize, true);
    while let Some(word) = words.next() {
        match (wants_operand, word) {
            (_, "|") => return Err("Sigma 2 has no `|` in a condition; write a correlation rule".to_owned()),
            (true, "not") => {}
            (true, "(") => depth += 1,
            (true, "1" | "any" | "all") if words.next_if_eq(&"of").is_some() => {
                let pattern = words.next().unwrap_or_default();
                if !names.iter().any(|name| pattern == "them" || is_match(pattern, name)) {
                    return Err(format!("no selection matches `{}`", printable(pattern)));
                }
                wants_operand = false;
            }
            (true, name) if names.contains(name) => wants_operand = false,
            (true, name) => return Err(format!("the condition names `{}`, which is not a selection", printable(name))),
            (false, "and" | "or") => wants_operand = true,
            (false, ")") if depth > 0 => depth -= 1,
            (false, other) => return Err(format!("unexpected `{}` in the condition", printable(other))),
        }
    }
    if wants_operand || depth > 0 { Err("the condition is incomplete".to_owned()) } else { Ok(()) }
}

/// Whether a name fits a pattern in which `*` stands for anything.
fn is_match(pattern: &str, name: &str) -> bool {
    let mut pieces = pattern.split('*');
    let rest = name.strip_prefix(pieces.next().unwrap_or_default());
    let Some(last) = pieces.next_back() else { return rest == Some("") };
    let rest = rest.and_then(|rest| pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1)));
    rest.is_some_and(|rest| rest.ends_with(last))
}
