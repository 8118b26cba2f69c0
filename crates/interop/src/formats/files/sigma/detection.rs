//! What pySigma demands of a rule, a correlation and a filter, and of their detections: selections, modifiers, and the
//! grammar of conditions.
//!
//! One rule that it refuses keeps a whole set from loading.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::regex::{self, SigmaRegexError};
use crate::formats::files::document::RuleError;
use crate::formats::files::yaml::{ScalarType, YamlNode, YamlValue};
use crate::values::labelling::escape_for_display;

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
        return check_selections_and_condition(require_key(root, "detection")?, false);
    };
    require_key(filter, "rules")?;
    let condition = require_key(filter, "condition")?;
    ensure(condition.is_string(), condition, "a filter's `condition` must be text")?;
    check_selections_and_condition(filter, true)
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
    let named: BTreeSet<&str> = split_words(text).filter(|word| is_operand(word)).collect();
    let is_plain = |name: &&str| !name.contains('-') && !name.starts_with(|first: char| first.is_ascii_digit());
    ensure(named.iter().all(is_plain), node, "`condition` must refer to rules by their `name`")?;
    check_grammar_and_selection_names(text, &named).map_err(|cause| invalid_rule_error(node.at, &cause))?;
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

const SELECTIONS_MAX: usize = 1_000;
/// Maximum modifiers per field. Each is checked against every value.
const MODIFIERS_MAX: usize = 8;
/// Dashes of one value that pySigma expands for `windash`.
const DASHES_MAX: usize = 3;
const MODIFIERS: &str = "all base64 base64offset cased cidr contains day dotall endswith exists expand fieldref gt gte hour i \
                         ignorecase lt lte m minute month multiline neq re s startswith utf16 utf16be week wide windash year";

/// The type of a value after applying the preceding modifiers.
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
pub(super) fn has_aggregation(root: &YamlNode) -> bool {
    let conditions = root.get_non_null("detection").and_then(|section| section.get_non_null("condition"));
    conditions
        .into_iter()
        .flat_map(YamlNode::list_items_or_self)
        .filter_map(YamlNode::text)
        .any(|text| text.contains('|'))
}

/// Checks the selections and the condition in `detection` or `filter`.
fn check_selections_and_condition(section: &YamlNode, is_filter: bool) -> Result<(), RuleError> {
    let reserved: &[&str] = if is_filter { &["condition", "rules"] } else { &["condition"] };
    let mut names = BTreeSet::new();
    for (name, (key, value)) in section.distinct_members().into_iter().filter(|(name, _)| !reserved.contains(name)) {
        names.insert(name);
        ensure(key.is_string(), key, "the name of a selection must be text")?;

        // pySigma prefixes a filter's selection names, but only those of this form.
        let is_prefixed = name.starts_with(|first: char| first.is_ascii_alphabetic())
            && !is_in_word_list(&name.to_ascii_lowercase(), "all and any not of or them");
        let cause = "a filter's selection must begin with a letter, and must not be a keyword";
        ensure(is_prefixed || !is_filter, key, cause)?;

        ensure(names.len() <= SELECTIONS_MAX, key, &format!("it has more than {SELECTIONS_MAX} selections"))?;
        check_selection(value)?;
    }

    check_conditions(require_key(section, "condition")?, &names, is_filter)
}

/// Checks the size and the grammar of one condition, or of a list of them.
fn check_conditions(conditions: &YamlNode, names: &BTreeSet<&str>, is_filter: bool) -> Result<(), RuleError> {
    let texts = || conditions.list_items_or_self().iter().filter_map(YamlNode::text);
    let cause = format!("`condition` must have 1 to {BYTES_MAX} bytes");
    ensure((1..=BYTES_MAX).contains(&texts().map(str::len).sum()), conditions, &cause)?;
    let patterns = texts().flat_map(split_words).filter(|word| *word == "of").count();
    ensure(patterns <= PATTERNS_MAX, conditions, &format!("`condition` has more than {PATTERNS_MAX} patterns"))?;

    for node in conditions.list_items_or_self() {
        ensure(node.is_string(), node, "`condition` must be text")?;
        let text = node.text().unwrap_or_default();
        let search = match text.split_once('|') {
            Some((search, _aggregation)) if !is_filter => search,
            _ => text,
        };
        check_grammar_and_selection_names(search, names).map_err(|cause| invalid_rule_error(node.at, &cause))?;
    }
    Ok(())
}

fn check_selection(node: &YamlNode) -> Result<(), RuleError> {
    match &node.value {
        YamlValue::List(items) if !items.is_empty() => items.iter().try_for_each(check_selection),
        YamlValue::Map(fields) if !fields.is_empty() => {
            node.distinct_members().into_values().try_for_each(|(key, values)| check_field(key, values))
        }
        YamlValue::Scalar(..) => infer_operand_type(node).map(drop),
        _ => Err(invalid_rule_error(node.at, "the selection is empty")),
    }
}

/// Checks a field such as `Image|endswith`: that its modifiers are known, are in a valid order, and suit its
/// values.
fn check_field(key: &YamlNode, values: &YamlNode) -> Result<(), RuleError> {
    ensure(key.is_string(), key, "the name of a field must be text")?;
    let modifiers: Vec<&str> = key.text().unwrap_or_default().split('|').skip(1).collect();
    check_modifiers(key, &modifiers)?;

    // Each modifier must accept the type that the one before it produces.
    for value in values.list_items_or_self() {
        let mut current_type = infer_operand_type(value)?;
        for modifier in &modifiers {
            current_type = infer_type_after_modifier(modifier, current_type, value)?;
        }
    }

    // This error is only minor, so it comes last and cannot hide another.
    if has_modifier_after(&modifiers, "base64 base64offset fieldref", "contains startswith endswith") {
        return Err(invalid_rule_error(key.at, "`contains`, `startswith` and `endswith` must come after an encoding")
            .into_minor());
    }
    Ok(())
}

/// Checks the number, names and order of a field's modifiers.
fn check_modifiers(key: &YamlNode, modifiers: &[&str]) -> Result<(), RuleError> {
    ensure(modifiers.len() <= MODIFIERS_MAX, key, &format!("a field has more than {MODIFIERS_MAX} modifiers"))?;
    if let Some(unknown) = modifiers.iter().find(|modifier| !is_in_word_list(modifier, MODIFIERS)) {
        return Err(invalid_rule_error(key.at, &format!("unknown modifier `{}`", escape_for_display(unknown))));
    }
    if let Some(late) = modifiers.iter().skip(1).find(|modifier| is_in_word_list(modifier, "re cidr exists")) {
        return Err(invalid_rule_error(key.at, &format!("`{late}` must be the first modifier")));
    }

    let is_keyword = key.text().is_some_and(|text| text.starts_with('|'));
    ensure(!is_keyword || !modifiers.contains(&"exists"), key, "`exists` needs a field")?;
    ensure(!has_modifier_after(modifiers, "utf16 utf16be wide", "utf16"), key, "the field is encoded twice")
}

/// Whether one of the space-separated modifiers `later` follows one of `earlier`.
fn has_modifier_after(modifiers: &[&str], later: &str, earlier: &str) -> bool {
    modifiers
        .iter()
        .skip_while(|modifier| !is_in_word_list(modifier, earlier))
        .skip(1)
        .any(|modifier| is_in_word_list(modifier, later))
}

fn infer_operand_type(value: &YamlNode) -> Result<Operand, RuleError> {
    match value.value {
        YamlValue::Null => Ok(Operand::Other),
        YamlValue::Scalar(_, ScalarType::String | ScalarType::Merge) => Ok(Operand::Text),
        YamlValue::Scalar(_, ScalarType::Number) if value.is_finite_number() => Ok(Operand::Number),
        YamlValue::Scalar(_, ScalarType::Number) => {
            Err(invalid_rule_error(value.at, "the number is not finite; put it in quotes"))
        }
        YamlValue::Scalar(_, ScalarType::Boolean) => Ok(Operand::Boolean),
        YamlValue::Scalar(_, ScalarType::Date) => Err(invalid_rule_error(value.at, "a date needs quotes")),
        YamlValue::List(_) | YamlValue::Map(_) => {
            Err(invalid_rule_error(value.at, "expected a value or a list of values"))
        }
    }
}

/// Type-checks one modifier in a Sigma rule. In `CommandLine|re|i: VALUE`, the modifiers `re` and `i` apply to the
/// value in turn, and each accepts only some types. `operand` is the type so far, where `Expression` is a regular
/// expression. Returns the type after `modifier`, or an error that says what it needs instead.
fn infer_type_after_modifier(modifier: &str, operand: Operand, value: &YamlNode) -> Result<Operand, RuleError> {
    use Operand::{Boolean, Expression, Field, Number, Other, Text};
    let text = value.text().unwrap_or_default();
    let needs = |needed: &str| invalid_rule_error(value.at, &format!("`{modifier}` needs {needed}"));

    match (modifier, operand) {
        // Flags must begin a regular expression, but the rule compiler pySigma prepends `.*` or a bracket here.
        ("contains" | "startswith" | "endswith", Expression)
            if ["(?i)", "(?m)", "(?s)"].iter().any(|flag| text.starts_with(flag)) =>
        {
            Err(needs("an expression without flags at its start; use the modifiers `i`, `m` and `s`").into_minor())
        }

        // These leave the type as it is.
        ("all" | "neq", _)
        | ("contains" | "startswith" | "endswith", Text | Expression | Field)
        | ("i" | "ignorecase" | "m" | "multiline" | "s" | "dotall" | "expand", Expression)
        | ("minute" | "hour" | "day" | "week" | "month" | "year", Number) => Ok(operand),

        // These do not take plain text.
        ("gt" | "gte" | "lt" | "lte", Number) | ("exists", Boolean) => Ok(Other),
        ("gt" | "gte" | "lt" | "lte" | "minute" | "hour" | "day" | "week" | "month" | "year", _) => {
            Err(needs("a number"))
        }
        ("i" | "ignorecase" | "m" | "multiline" | "s" | "dotall", _) => Err(needs("`re` before it")),
        ("exists", _) => Err(needs("true or false")),

        // All others take text.
        ("cidr", Text) if is_address_or_network(text) => Ok(Other),
        ("cidr", _) => Err(needs("a network, as in `192.0.2.0/24`")),
        ("re", Text) => match regex::check_re2_and_python_compatibility(text) {
            Ok(()) => Ok(Expression),
            Err(SigmaRegexError::Invalid(cause)) => Err(needs(&format!("a regular expression: {cause}"))),
            Err(SigmaRegexError::Dialect(cause)) => {
                Err(needs(&format!("an expression that all pySigma versions accept: {cause}")).into_minor())
            }
        },
        ("windash", Text) if count_option_prefixes(text) > DASHES_MAX => {
            Err(needs(&format!("a value with at most {DASHES_MAX} dashes")).into_minor())
        }
        ("base64" | "base64offset" | "fieldref", Text) if has_wildcard(text) => Err(needs("text without `*` and `?`")),
        ("wide" | "utf16" | "utf16be", Text) if !text.is_ascii() => Err(needs("ASCII text")),
        ("fieldref", Text) => Ok(Field),
        (_, Text) => Ok(Text),
        _ => Err(needs("text; put the value in quotes")),
    }
}

/// The dashes and slashes that begin a word.
fn count_option_prefixes(text: &str) -> usize {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let triples = std::iter::once(' ').chain(text.chars()).zip(text.chars()).zip(text.chars().skip(1));
    triples.filter(|((before, dash), after)| !is_word(*before) && "-/".contains(*dash) && is_word(*after)).count()
}

fn has_wildcard(text: &str) -> bool {
    let mut is_escaped = false;
    text.chars().any(|c| {
        let is_wildcard = !is_escaped && matches!(c, '*' | '?');
        is_escaped = c == '\\' && !is_escaped;
        is_wildcard
    })
}

/// Unlike the `ipnet` crate, Python refuses leading zeros.
fn is_address_or_network(text: &str) -> bool {
    let is_address = text.split('/').next().is_some_and(|address| address.parse::<std::net::IpAddr>().is_ok());
    is_address && (!text.contains('/') || text.parse::<IpNet>().is_ok_and(|network| network == network.trunc()))
}

/// Maximum total size of a rule's conditions.
const BYTES_MAX: usize = 16 << 10;
/// Maximum nesting of brackets and `not`. pySigma's parser is recursive.
const NESTING_MAX: usize = 16;
/// Maximum patterns such as `1 of selection_*` per rule. Each is compared with every selection.
const PATTERNS_MAX: usize = 100;

pub(super) fn split_words(text: &str) -> impl Iterator<Item = &str> {
    let pieces = text.split_ascii_whitespace().flat_map(|word| word.split_inclusive(['(', ')']));
    let apart = pieces.map(|piece| piece.split_at(piece.trim_end_matches(['(', ')']).len()));
    apart.flat_map(|(word, bracket)| [word, bracket]).filter(|word| !word.is_empty())
}

pub(super) fn is_operand(word: &str) -> bool {
    !["(", ")", "and", "or", "not"].contains(&word)
}

/// Checks the condition of a Sigma rule, such as `selection and not (1 of filter_*)`. It must be a well-formed
/// Boolean expression, and refer only to `names`, the selections (named search patterns) that the rule defines. The
/// error is a message for the rule's author.
fn check_grammar_and_selection_names(text: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    let mut words = split_words(text).peekable();
    let mut brackets = 0;
    let mut negations = 0;
    let mut wants_operand = true;

    // Operands and binary operators must alternate.
    while let Some(word) = words.next() {
        // Each open bracket, and each `not` in a row, counts as a level of nesting.
        negations = if word == "not" { negations + 1 } else { 0 };
        if brackets + negations > NESTING_MAX {
            return Err(format!("the condition is nested deeper than {NESTING_MAX}"));
        }

        match (wants_operand, word) {
            // An operand is due. `not` and `(` may come before it.
            (true, "not") => {}
            (true, "(") => brackets += 1,
            (true, first) => {
                if matches!(first, "1" | "any" | "all") && words.next_if_eq(&"of").is_some() {
                    check_selection_pattern(words.next().unwrap_or_default(), names)?;
                } else {
                    check_selection_name(first, names)?;
                }
                wants_operand = false;
            }

            // An operand has just ended, so only an operator or a closing bracket may follow.
            (false, "and" | "or") => wants_operand = true,
            (false, ")") if brackets > 0 => brackets -= 1,
            (false, other) => return Err(format!("unexpected `{}` in the condition", escape_for_display(other))),
        }
    }

    // The text must not end after an operator or inside brackets.
    if wants_operand || brackets > 0 { Err("the condition is incomplete".to_owned()) } else { Ok(()) }
}

/// Checks the pattern in `1 of selection_*`.
fn check_selection_pattern(pattern: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    if !has_only_alphanumerics_or_symbols(pattern, "_*") {
        let pattern = escape_for_display(pattern);
        return Err(format!("the pattern `{pattern}` may have only letters, digits, `_` and `*`"));
    }

    let mut visible = names.iter().filter(|name| !name.starts_with('_') || pattern.starts_with('_'));
    if !visible.any(|name| pattern == "them" || matches_wildcard_pattern(pattern, name)) {
        return Err(format!("no selection matches `{}`", escape_for_display(pattern)));
    }
    Ok(())
}

fn check_selection_name(name: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    if !names.contains(name) {
        return Err(format!("the condition names `{}`, which is not a selection", escape_for_display(name)));
    }
    if !has_only_alphanumerics_or_symbols(name, "_-") {
        return Err(format!("the name `{}` may have only letters, digits, `_` and `-`", escape_for_display(name)));
    }
    Ok(())
}

fn has_only_alphanumerics_or_symbols(word: &str, marks: &str) -> bool {
    word.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
}

/// Whether a name fits a pattern in which `*` stands for anything.
fn matches_wildcard_pattern(pattern: &str, name: &str) -> bool {
    let mut pieces = pattern.split('*');
    let rest = name.strip_prefix(pieces.next().unwrap_or_default());
    let Some(last) = pieces.next_back() else { return rest == Some("") };
    let rest = rest.and_then(|rest| pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1)));
    rest.is_some_and(|rest| rest.ends_with(last))
}

pub(super) fn ensure(holds: bool, node: &YamlNode, cause: &str) -> Result<(), RuleError> {
    if holds { Ok(()) } else { Err(invalid_rule_error(node.at, cause)) }
}

fn require_key<'n>(node: &'n YamlNode, key: &str) -> Result<&'n YamlNode, RuleError> {
    node.get_non_null(key).ok_or_else(|| invalid_rule_error(node.at, &format!("`{key}` is missing")))
}

fn is_in_word_list(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

pub(super) fn invalid_rule_error(at: usize, cause: &str) -> RuleError {
    let hint = "correct the rule there; `sigma check FILE` says more";
    RuleError::new(at, format!("invalid Sigma rule: {cause}"), hint)
}
