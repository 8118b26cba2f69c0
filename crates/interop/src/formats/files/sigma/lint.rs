//! What pySigma demands of a rule, a correlation and a filter. One rule that it refuses keeps a whole set from loading.

use std::collections::BTreeSet;

use super::require::{ensure, is_in_word_list, require_key};
use super::{detection, invalid_rule_error};
use crate::formats::files::part::RuleError;
use crate::formats::files::yaml::{ScalarType, YamlNode, YamlValue};

const TITLE_CHARS_MAX: usize = 256;
const LEVELS: &str = "informational low medium high critical";
const STATUSES: &str = "stable test experimental deprecated unsupported";
const RELATIONS: &str = "correlation derived obsolete merged renamed similar";
const CORRELATIONS: &str =
    "event_count value_count temporal temporal_ordered value_sum value_avg value_percentile value_median";
const COMPARISONS: &str = "gt gte lt lte eq neq";

/// Checks the basic structure of a document, before templates are applied.
pub(super) fn check_document_structure(root: &YamlNode) -> Result<(), RuleError> {
    ensure(root.is_map(), root, "expected `title:` and the other keys of a rule")?;
    for (key, value) in root.members().iter().filter(|(key, _)| matches!(key.text(), Some("correlation" | "filter"))) {
        ensure(value.is_map(), key, "`correlation` and `filter` must have keys below them")?;
    }
    // pySigma would silently drop the first rule.
    match root.members().iter().filter(|(key, _)| key.text() == Some("title")).nth(1) {
        Some((key, _)) => Err(invalid_rule_error(key.at, "`title` appears twice; put `---` between rules")),
        None => Ok(()),
    }
}

pub(super) fn check_rule(root: &YamlNode) -> Result<(), RuleError> {
    check_metadata(root)?;
    if let Some(section) = root.get_non_null("correlation") {
        return check_correlation(section);
    }

    check_log_source(require_key(root, "logsource")?)?;

    let Some(filter) = root.get_non_null("filter") else {
        return detection::check_selections_and_condition(require_key(root, "detection")?, false);
    };
    require_key(filter, "rules")?;
    let condition = require_key(filter, "condition")?;
    ensure(condition.is_string(), condition, "a filter's `condition` must be text")?;
    detection::check_selections_and_condition(filter, true)
}

fn check_log_source(source: &YamlNode) -> Result<(), RuleError> {
    let is_stated = ["category", "product", "service"].iter().any(|key| source.get_non_null(key).is_some());
    ensure(is_stated, source, "`logsource` needs a `category`, `product` or `service`")?;

    for key in ["category", "product", "service", "definition"] {
        if let Some(value) = source.get_non_null(key) {
            ensure(value.is_string(), value, &format!("`{key}` must be text"))?;
        }
    }
    Ok(())
}

fn check_value_is_allowed(node: &YamlNode, key: &str, words: &str) -> Result<(), RuleError> {
    let is_known = node.text().is_some_and(|text| is_in_word_list(&text.to_ascii_lowercase(), words));
    ensure(is_known, node, &format!("`{key}` must be one of {}", words.replace(' ', ", ")))
}

/// Parses a UUID as Python does, with hyphens allowed anywhere.
pub(super) fn parse_uuid(text: &str) -> Option<uuid::Uuid> {
    uuid::Uuid::try_parse(text).or_else(|_| uuid::Uuid::try_parse(&text.replace('-', ""))).ok()
}

fn check_id_is_uuid(node: &YamlNode) -> Result<(), RuleError> {
    ensure(node.is_string() && node.text().and_then(parse_uuid).is_some(), node, "`id` must be a UUID")
}

fn is_date(node: &YamlNode) -> bool {
    let text = node.text().unwrap_or_default();
    let format = if text.len() == 10 && text.contains('-') { "%Y-%m-%d" } else { "%Y/%m/%d" };
    let is_plain = text.chars().all(|c| c.is_ascii_digit() || "-/".contains(c));
    let date = jiff::civil::Date::strptime(format, text);
    node.has_type(ScalarType::Date) || (is_plain && date.is_ok_and(|date| (1000..4000).contains(&date.year())))
}

/// Checks the descriptive keys of a Sigma rule. Only `title` is required, and unknown keys are allowed.
fn check_metadata(root: &YamlNode) -> Result<(), RuleError> {
    let title = require_key(root, "title")?;
    let fits = title.text().is_none_or(|text| text.chars().count() <= TITLE_CHARS_MAX);
    ensure(fits, title, &format!("`title` has more than {TITLE_CHARS_MAX} characters"))?;

    for (key, (_, value)) in root.distinct_members() {
        if !matches!(value.value, YamlValue::Null) {
            check_metadata_value(key, value)?;
        }
    }
    Ok(())
}

/// Checks that a value has the type and form that its key demands.
fn check_metadata_value(key: &str, value: &YamlNode) -> Result<(), RuleError> {
    if is_in_word_list(key, "references tags fields falsepositives scope related") {
        ensure(matches!(value.value, YamlValue::List(_)), value, &format!("`{key}` must be a list"))?;
    }

    match key {
        "taxonomy" if value.text() == Some("") => return Err(invalid_rule_error(value.at, "`taxonomy` is empty")),
        "title" | "name" | "author" | "description" | "license" | "taxonomy" => {
            ensure(value.is_string(), value, &format!("`{key}` must be text"))?;
        }
        "id" => check_id_is_uuid(value)?,
        "level" => check_value_is_allowed(value, key, LEVELS)?,
        "status" => check_value_is_allowed(value, key, STATUSES)?,
        "date" | "modified" => ensure(is_date(value), value, &format!("`{key}` must be YYYY-MM-DD"))?,
        "tags" => value.list_items_or_self().iter().try_for_each(check_tag)?,
        "related" => value.list_items_or_self().iter().try_for_each(check_relation)?,
        _ => {}
    }
    Ok(())
}

fn check_tag(tag: &YamlNode) -> Result<(), RuleError> {
    let has_namespace = tag.is_string() && tag.text().is_some_and(|text| text.contains('.'));
    ensure(has_namespace, tag, "a tag needs a namespace, as in `attack.t1059` or `tlp.amber`")
}

fn check_relation(related: &YamlNode) -> Result<(), RuleError> {
    check_id_is_uuid(require_key(related, "id")?)?;
    check_value_is_allowed(require_key(related, "type")?, "type", RELATIONS)
}

/// Checks the `correlation` section of a rule: its type, time span, optional keys and condition.
fn check_correlation(section: &YamlNode) -> Result<(), RuleError> {
    let kind = require_key(section, "type")?;
    check_value_is_allowed(kind, "type", CORRELATIONS)?;
    let kind = kind.text().unwrap_or_default().to_ascii_lowercase();

    check_timespan(require_key(section, "timespan")?)?;
    check_optional_correlation_keys(section)?;

    match section.get_non_null("condition") {
        None if kind.starts_with("temporal") => Ok(()),
        Some(node) if kind.starts_with("temporal") && node.is_string() => {
            check_rule_expression(node, section.get_non_null("rules"))
        }
        _ => require_key(section, "rules").and_then(|_| check_threshold(require_key(section, "condition")?, &kind)),
    }
}

fn check_timespan(span: &YamlNode) -> Result<(), RuleError> {
    let count = span.text().and_then(|text| text.strip_suffix(['s', 'm', 'h', 'd', 'w', 'M', 'y']));
    let is_span =
        count.is_some_and(|count| !count.starts_with('+') && count.parse::<u32>().is_ok_and(|number| number > 0));
    ensure(is_span, span, "`timespan` must be like `90s`, `5m` or `1d`")
}

fn check_optional_correlation_keys(section: &YamlNode) -> Result<(), RuleError> {
    let check_optional = |key: &str, is_valid: fn(&YamlNode) -> bool, shape: &str| {
        section
            .get_non_null(key)
            .map_or(Ok(()), |node| ensure(is_valid(node), node, &format!("`{key}` must be {shape}")))
    };
    check_optional("generate", |node| node.has_type(ScalarType::Boolean), "true or false")?;
    check_optional(
        "group-by",
        |node| node.is_string() || matches!(node.value, YamlValue::List(_)),
        "a list of fields",
    )?;
    let is_maps = |node: &YamlNode| node.is_map() && node.members().iter().all(|(_, fields)| fields.is_map());
    check_optional("aliases", is_maps, "a map of rules and fields for each alias")
}

/// A condition such as `a and not b`, which must name the same rules as `rules` does.
fn check_rule_expression(node: &YamlNode, rules: Option<&YamlNode>) -> Result<(), RuleError> {
    let text = node.text().unwrap_or_default();
    let named: BTreeSet<&str> = detection::split_words(text).filter(|word| detection::is_operand(word)).collect();
    let is_plain = |name: &&str| !name.contains('-') && !name.starts_with(|first: char| first.is_ascii_digit());
    ensure(named.iter().all(is_plain), node, "`condition` must refer to rules by their `name`")?;
    detection::check_grammar_and_selection_names(text, &named).map_err(|cause| invalid_rule_error(node.at, &cause))?;
    let listed: BTreeSet<&str> =
        rules.into_iter().flat_map(YamlNode::list_items_or_self).filter_map(YamlNode::text).collect();
    ensure(listed.is_empty() || listed == named, node, "`condition` and `rules` must name the same rules")
}

fn check_threshold(node: &YamlNode, kind: &str) -> Result<(), RuleError> {
    let members = node.distinct_members();
    let others = members.iter().filter(|(key, _)| !is_in_word_list(key, "field percentile")).collect::<Vec<_>>();
    let is_count =
        |count: &YamlNode| count.is_finite_number() || count.text().is_some_and(|it| it.parse::<i64>().is_ok());
    let compares =
        matches!(others.as_slice(), [(key, (_, count))] if is_in_word_list(key, COMPARISONS) && is_count(count));
    ensure(compares, node, "`condition` must make one comparison with a number, as in `gte: 10`")?;

    if let Some((_, percentile)) = members.get("percentile") {
        ensure(is_count(percentile), percentile, "`percentile` must be a number")?;
    }
    if kind.starts_with("value") { require_key(node, "field").map(drop) } else { Ok(()) }
}
