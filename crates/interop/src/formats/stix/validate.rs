//! Validates a STIX object: its type, id, timestamps, required properties and pattern syntax.
//!
//! Parsing a pattern (STIX 2.1 section 9) also gives the values that it looks for.

use std::borrow::Cow;

use cresset_protocol::ids::ObjectUuid;
use jiff::Timestamp;
use thiserror::Error;

use crate::values::json::Value;
use crate::values::labelling::escape_for_display;

/// Longest type name (STIX 2.1 section 11.2.1).
const TYPE_BYTES_MAX: usize = 250;
pub(super) const UUID_CHARS: usize = 36;

/// Domain and relationship objects, with what they require beside `created` and `modified`.
const DOMAIN_TYPES: [(&str, &[&str]); 22] = [
    ("attack-pattern", &["name"]),
    ("campaign", &["name"]),
    ("course-of-action", &["name"]),
    ("grouping", &["context", "object_refs"]),
    ("identity", &["name"]),
    ("incident", &["name"]),
    ("indicator", &["pattern", "valid_from"]),
    ("infrastructure", &["name"]),
    ("intrusion-set", &["name"]),
    ("language-content", &["object_ref", "contents"]),
    ("location", &[]),
    ("malware", &[]),
    ("malware-analysis", &["product"]),
    ("note", &["content", "object_refs"]),
    ("observed-data", &["first_observed", "last_observed", "number_observed"]),
    ("opinion", &["opinion", "object_refs"]),
    ("relationship", &["relationship_type", "source_ref", "target_ref"]),
    ("report", &["name", "published", "object_refs"]),
    ("sighting", &["sighting_of_ref"]),
    ("threat-actor", &["name"]),
    ("tool", &["name"]),
    ("vulnerability", &["name"]),
];

/// Cyber-observable objects, with what they require.
const OBSERVABLE_TYPES: [(&str, &[&str]); 18] = [
    ("artifact", &[]),
    ("autonomous-system", &["number"]),
    ("directory", &["path"]),
    ("domain-name", &["value"]),
    ("email-addr", &["value"]),
    ("email-message", &["is_multipart"]),
    ("file", &[]),
    ("ipv4-addr", &["value"]),
    ("ipv6-addr", &["value"]),
    ("mac-addr", &["value"]),
    ("mutex", &["name"]),
    ("network-traffic", &["protocols"]),
    ("process", &[]),
    ("software", &["name"]),
    ("url", &["value"]),
    ("user-account", &[]),
    ("windows-registry-key", &[]),
    ("x509-certificate", &[]),
];

/// Types that need at least one of some properties.
const ALTERNATIVES: [(&str, &[&str]); 7] = [
    ("artifact", &["payload_bin", "url"]),
    ("file", &["hashes", "name"]),
    ("location", &["region", "country", "latitude"]),
    ("malware-analysis", &["result", "analysis_sco_refs"]),
    ("marking-definition", &["definition", "extensions"]),
    ("network-traffic", &["src_ref", "dst_ref"]),
    ("observed-data", &["object_refs", "objects"]),
];

/// What STIX 2.1 requires and 2.0 does not have.
const SINCE_2_1: [(&str, &str); 2] = [("indicator", "pattern_type"), ("malware", "is_family")];

/// The times of domain objects that are checked beside `created` and `modified`.
pub(super) const TIMES: [&str; 5] = ["valid_from", "valid_until", "published", "first_observed", "last_observed"];

/// Why a value is not a valid STIX object.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidStixObject {
    /// The value is not a JSON object.
    #[error("not a JSON object")]
    NotAnObject,
    #[error("required property `{0}` is missing")]
    Missing(&'static str),
    /// None of several alternative properties is present.
    #[error("one of `{}` is required", .0.join("`, `"))]
    MissingAll(&'static [&'static str]),
    /// The type name is invalid.
    #[error(
        "invalid `type`: expected 3 to {TYPE_BYTES_MAX} lower-case letters, digits and hyphens, other than `bundle`"
    )]
    Type,
    /// The id is malformed or does not match the type.
    #[error("invalid `id`: expected `{0}--UUID`")]
    Id(String),
    /// A reference that is not an id.
    #[error("invalid `{0}`: expected `TYPE--UUID`")]
    Reference(&'static str),
    /// The STIX version is not supported.
    #[error("unsupported `spec_version`: expected 2.0 or 2.1")]
    Version,
    /// A timestamp is not in STIX format.
    #[error("invalid `{0}`: expected a time in UTC, such as 2026-01-31T12:00:00.000Z")]
    Timestamp(&'static str),
    /// `modified` is earlier than `created`.
    #[error("`modified` is earlier than `created`")]
    ModifiedBeforeCreated,
    #[error("invalid `pattern`: syntax error at character {0}")]
    Pattern(usize),
    /// A pattern beyond a limit.
    #[error("`pattern` has {0}: divide it among several indicators")]
    PatternTooLarge(PatternLimit),
}

/// Checks one STIX 2.0 or 2.1 object. Custom types, properties and extensions pass.
pub fn validate(object: &Value<'_>) -> Result<(), InvalidStixObject> {
    validate_and_count_values(object).map(drop)
}

/// Checks that a JSON value is a valid STIX object, with a type, a matching id, the required properties and valid
/// times. For an indicator, it also parses the pattern and returns how many values that looks for, so that the
/// caller can limit their total. Any other object gives 0.
pub(super) fn validate_and_count_values(object: &Value<'_>) -> Result<usize, InvalidStixObject> {
    if !object.is_object() {
        return Err(InvalidStixObject::NotAnObject);
    }

    let type_name = object.text_at("type").ok_or(InvalidStixObject::Missing("type"))?;
    if !is_valid_type_name(&type_name) {
        return Err(InvalidStixObject::Type);
    }

    // An id has the form `TYPE--UUID`, with the object's own type.
    let id = object.text_at("id").ok_or(InvalidStixObject::Missing("id"))?;
    if split_id(&id).is_none_or(|(id_type, _)| id_type != type_name) {
        return Err(InvalidStixObject::Id(escape_for_display(&type_name)));
    }

    // The required properties depend on the STIX version. An object that states none is 2.0.
    let is_2_1 = match object.get("spec_version").map(|version| version.raw) {
        None | Some("\"2.0\"") => false,
        Some("\"2.1\"") => true,
        Some(_) => return Err(InvalidStixObject::Version),
    };
    check_required_properties(object, &type_name, is_2_1)?;
    check_times(object, &type_name)?;

    if type_name != "indicator" {
        return Ok(0);
    }

    // Patterns in other languages, such as YARA, are not parsed.
    let Some(source) = read_stix_pattern(object) else { return Ok(0) };
    match Pattern::parse(&source) {
        Ok(pattern) => Ok(pattern.comparisons.len()),
        Err(PatternParseError::Syntax(position)) => Err(InvalidStixObject::Pattern(position)),
        Err(PatternParseError::TooLarge(limit)) => Err(InvalidStixObject::PatternTooLarge(limit)),
    }
}

/// Checks that an object has the properties that its type requires. `null` and an empty list count as missing.
fn check_required_properties(object: &Value<'_>, type_name: &str, is_2_1: bool) -> Result<(), InvalidStixObject> {
    let has = |key: &str| object.get(key).is_some_and(|value| !matches!(value.raw, "null" | "[]"));

    let added_in_2_1 = SINCE_2_1.into_iter().filter(|(name, _)| is_2_1 && *name == type_name).map(|(_, key)| key);
    for key in required_properties(type_name).chain(added_in_2_1) {
        if !has(key) {
            return Err(InvalidStixObject::Missing(key));
        }
        if key.ends_with("_ref") && object.text_at(key).is_none_or(|id| split_id(&id).is_none()) {
            return Err(InvalidStixObject::Reference(key));
        }
    }

    // OpenCTI writes definitions that have nothing but a name.
    if type_name == "marking-definition" && has("name") {
        return Ok(());
    }
    match find_keys_for_type(&ALTERNATIVES, type_name) {
        Some(keys) if !keys.iter().any(|key| has(key)) => Err(InvalidStixObject::MissingAll(keys)),
        _ => Ok(()),
    }
}

fn check_times(object: &Value<'_>, type_name: &str) -> Result<(), InvalidStixObject> {
    let checked =
        |key| object.get(key).map(|_| read_timestamp(object, key).ok_or(InvalidStixObject::Timestamp(key))).transpose();

    // Custom types may use these names for something else.
    if is_domain_object(type_name) {
        for key in TIMES {
            checked(key)?;
        }
    }

    match checked("created")?.zip(checked("modified")?) {
        Some((created, modified)) if modified < created => Err(InvalidStixObject::ModifiedBeforeCreated),
        _ => Ok(()),
    }
}

/// The properties that a type requires in both versions, beside `type` and `id`.
fn required_properties(type_name: &str) -> impl Iterator<Item = &'static str> + use<> {
    let domain = find_keys_for_type(&DOMAIN_TYPES, type_name);
    let times: &[&str] = if domain.is_some() { &["created", "modified"] } else { &[] };
    times.iter().chain(domain.or_else(|| find_keys_for_type(&OBSERVABLE_TYPES, type_name)).unwrap_or_default()).copied()
}

/// Whether an object may be invalid, or mean something else, without a property.
pub(super) fn is_essential_property(type_name: &str, key: &str) -> bool {
    matches!(key, "type" | "id" | "spec_version" | "revoked" | "object_marking_refs" | "granular_markings")
        || required_properties(type_name).any(|required| required == key)
        || SINCE_2_1.contains(&(type_name, key))
}

pub(crate) fn is_observable(type_name: &str) -> bool {
    find_keys_for_type(&OBSERVABLE_TYPES, type_name).is_some()
}

pub(super) fn is_domain_object(type_name: &str) -> bool {
    find_keys_for_type(&DOMAIN_TYPES, type_name).is_some()
}

fn find_keys_for_type(table: &[(&str, &'static [&'static str])], type_name: &str) -> Option<&'static [&'static str]> {
    table.iter().find(|(known, _)| *known == type_name).map(|(_, keys)| *keys)
}

fn is_valid_type_name(name: &str) -> bool {
    let is_allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
    (3..=TYPE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) && name != "bundle"
}

pub(super) fn split_id(id: &str) -> Option<(&str, ObjectUuid)> {
    let (start, uuid) = id.split_at_checked(id.len().checked_sub(UUID_CHARS)?)?;
    Some((start.strip_suffix("--")?, ObjectUuid::parse_hyphenated(uuid).ok()?))
}

pub(super) fn read_timestamp(object: &Value<'_>, key: &str) -> Option<Timestamp> {
    object.text_at(key).filter(|time| time.ends_with('Z') && time.get(10..11) == Some("T"))?.parse().ok()
}

/// The pattern of an indicator, if it is in STIX's own language.
pub(super) fn read_stix_pattern<'a>(indicator: &Value<'a>) -> Option<Cow<'a, str>> {
    let is_stix = indicator.text_at("pattern_type").is_none_or(|language| language == "stix");
    if !is_stix {
        return None;
    }
    Some(indicator.get("pattern")?.text().unwrap_or_default())
}

const DEPTH_MAX: usize = 32;
/// Maximum length of a pattern: about 12,000 comparisons of SHA-256 hashes.
const BYTES_MAX: usize = 1 << 20;
/// Maximum number of values in a pattern. Each becomes a unit, which is a hundred times the size of a short value.
const VALUES_MAX: usize = 1 << 14;

/// A limit on the size of one pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PatternLimit {
    /// The length in bytes.
    #[error("more than {BYTES_MAX} bytes")]
    Bytes,
    /// The nesting depth of parentheses.
    #[error("more than {DEPTH_MAX} levels of parentheses")]
    Depth,
    /// The number of values.
    #[error("more than {VALUES_MAX} values")]
    Values,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PatternParseError {
    /// The 1-based position of the first unexpected character.
    Syntax(usize),
    TooLarge(PatternLimit),
}

/// An equality comparison of one property with one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The type of the observable.
    pub(super) type_name: String,
    /// Its property, without quotes and list indexes: `hashes.SHA-256`, `to_refs.value`.
    pub(super) property: String,
    /// The value, with its escapes decoded.
    pub(super) value: String,
}

/// The comparisons and logical structure of a parsed pattern.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pattern {
    /// Comparisons by `=`, `IN` and `ISSUBSET`, except those that only test the type of a referenced object.
    pub(super) comparisons: Vec<Comparison>,
    /// It has other comparisons, or qualifiers.
    pub(super) has_other_terms: bool,
    /// Several terms must match together.
    pub(super) is_conjunction: bool,
    pub(super) is_disjunction: bool,
}

impl Pattern {
    pub(super) fn parse(text: &str) -> Result<Self, PatternParseError> {
        if text.len() > BYTES_MAX {
            return Err(PatternParseError::TooLarge(PatternLimit::Bytes));
        }
        let mut parser = Parser { rest: text, pattern: Self::default(), values: 0, exceeded: None };
        match (parser.parse_expression(false, 0), parser.exceeded) {
            (_, Some(limit)) => Err(PatternParseError::TooLarge(limit)),
            (Some(_), None) if parser.rest.trim_start().is_empty() => Ok(parser.pattern),
            _ => Err(PatternParseError::Syntax(text.chars().count() - parser.rest.trim_start().chars().count() + 1)),
        }
    }
}

struct Parser<'t> {
    rest: &'t str,
    pattern: Pattern,
    values: usize,
    exceeded: Option<PatternLimit>,
}

/// Each rule returns `None` at a syntax error or a limit. Terms return whether they restrict what matches.
impl<'t> Parser<'t> {
    /// Comparisons or observations, joined by operators.
    fn parse_expression(&mut self, is_in_brackets: bool, depth: usize) -> Option<bool> {
        let mut restricts = false;
        let mut is_joined = false;
        let mut conjunct = false;
        loop {
            let term = self.parse_term(is_in_brackets, depth)?;
            self.pattern.is_conjunction |= is_joined && conjunct && term;
            conjunct = term || (is_joined && conjunct);
            restricts |= term;
            is_joined = self.consume_keyword("AND") || (!is_in_brackets && self.consume_keyword("FOLLOWEDBY"));
            if !is_joined {
                if !self.consume_keyword("OR") {
                    return Some(restricts);
                }
                self.pattern.is_disjunction = true;
            }
        }
    }

    fn parse_term(&mut self, is_in_brackets: bool, depth: usize) -> Option<bool> {
        let restricts = if self.consume_symbol("(") {
            self.enforce_limit(depth < DEPTH_MAX, PatternLimit::Depth)?;
            let restricts = self.parse_expression(is_in_brackets, depth + 1)?;
            self.expect_symbol(")")?;
            restricts
        } else if is_in_brackets {
            self.parse_comparison()?
        } else {
            self.expect_symbol("[")?;
            let restricts = self.parse_expression(true, depth)?;
            self.expect_symbol("]")?;
            restricts
        };

        while !is_in_brackets && self.parse_qualifier()? {
            self.pattern.has_other_terms = true;
            self.pattern.is_conjunction = true;
        }
        Some(restricts)
    }

    /// Parses an optional qualifier such as `WITHIN 60 SECONDS`, and returns whether there was one.
    fn parse_qualifier(&mut self) -> Option<bool> {
        let forms = [("WITHIN", "SECONDS"), ("REPEATS", "TIMES"), ("START", "STOP")];
        let Some((_, end)) = forms.into_iter().find(|(start, _)| self.consume_keyword(start)) else {
            return Some(false);
        };

        self.parse_literal()?;
        if !self.consume_keyword(end) {
            return None;
        }
        if end == "STOP" {
            self.parse_literal()?;
        }
        Some(true)
    }

    /// Parses one comparison in a STIX pattern, such as `url:value = 'x'`, and records the values that it looks
    /// for. A test that names no such value, like `file:size > 9`, sets `has_other_terms` instead. Returns whether
    /// the comparison narrows what the pattern matches, or `None` at a syntax error or a limit.
    fn parse_comparison(&mut self) -> Option<bool> {
        // `EXISTS path` and `NOT EXISTS path` only test whether a property is present.
        let is_absence = self.consume_keyword("NOT");
        if self.consume_keyword("EXISTS") {
            self.pattern.has_other_terms = true;
            self.parse_object_path()?;
            return Some(true);
        }
        if is_absence {
            return None;
        }

        // All other comparisons have the form `type:property [NOT] operator values`.
        let (type_name, property) = self.parse_object_path()?;
        let is_negated = self.consume_keyword("NOT");
        let (is_equality, values) = self.parse_operator_and_values()?;

        // Only an equality names a value that can be searched for or blocked.
        if is_negated || !is_equality {
            self.pattern.has_other_terms = true;
            return Some(true);
        }

        // `dst_ref.type = 'ipv4-addr'` adds nothing to the test of `dst_ref.value` that it accompanies.
        if property.ends_with("_ref.type") || property.ends_with("_refs.type") {
            return Some(false);
        }

        self.add_comparisons(type_name, &property, values);
        Some(true)
    }

    /// Parses a comparison after its path. Returns whether the operator tests for equality, and the values.
    fn parse_operator_and_values(&mut self) -> Option<(bool, Vec<String>)> {
        if self.consume_keyword("IN") {
            return Some((true, self.parse_set()?));
        }

        let is_equality = self.consume_symbol("==") || self.consume_symbol("=") || self.consume_keyword("ISSUBSET");
        let has_operator = is_equality
            || ["!=", "<>", "<=", ">=", "<", ">"].iter().any(|operator| self.consume_symbol(operator))
            || ["LIKE", "MATCHES", "ISSUPERSET"].iter().any(|operator| self.consume_keyword(operator));
        if !has_operator {
            return None;
        }
        Some((is_equality, vec![self.parse_literal()?]))
    }

    /// Records that the pattern looks for any of `values` in a property.
    fn add_comparisons(&mut self, type_name: &str, property: &str, values: Vec<String>) {
        self.pattern.is_disjunction |= values.len() > 1;
        // Truncate the path, which occurs once in the text but is copied for each value.
        let truncate = |text: &str| text.chars().take(PATH_CHARS_MAX).collect::<String>();
        for value in values {
            self.pattern.comparisons.push(Comparison {
                type_name: truncate(type_name),
                property: truncate(property),
                value,
            });
        }
    }

    fn parse_object_path(&mut self) -> Option<(&'t str, String)> {
        self.rest = self.rest.trim_start();
        let type_name = self.consume_while(is_name_char)?;
        self.expect_symbol(":")?;

        let mut steps = self.parse_path_step()?;
        while self.consume_symbol(".") {
            steps.push('.');
            steps += &self.parse_path_step()?;
        }
        Some((type_name, steps))
    }

    /// Parses a plain or quoted property name, and skips the list indexes after it.
    fn parse_path_step(&mut self) -> Option<String> {
        self.rest = self.rest.trim_start();
        let name = if self.rest.starts_with('\'') {
            self.parse_quoted_string()?
        } else {
            self.consume_while(is_name_char)?.to_owned()
        };

        while self.consume_symbol("[") {
            self.consume_while(|c| c.is_ascii_digit() || "*+-".contains(c))?;
            self.expect_symbol("]")?;
        }
        Some(name)
    }

    fn parse_set(&mut self) -> Option<Vec<String>> {
        let mut values = Vec::new();
        self.expect_symbol("(")?;
        while !self.consume_symbol(")") {
            if !values.is_empty() {
                self.expect_symbol(",")?;
            }
            values.push(self.parse_literal()?);
        }
        Some(values)
    }

    fn enforce_limit(&mut self, is_within: bool, limit: PatternLimit) -> Option<()> {
        if !is_within {
            self.exceeded.get_or_insert(limit);
            return None;
        }
        Some(())
    }

    fn parse_literal(&mut self) -> Option<String> {
        self.values += 1;
        self.enforce_limit(self.values <= VALUES_MAX, PatternLimit::Values)?;

        self.rest = self.rest.trim_start();
        // Timestamps, hexadecimal and binary constants.
        let typed = self.rest.strip_prefix(['t', 'h', 'b']).filter(|rest| rest.starts_with('\''));
        self.rest = typed.unwrap_or(self.rest);
        if self.rest.starts_with('\'') {
            return self.parse_quoted_string();
        }

        let word = ["true", "false"].into_iter().find(|word| self.consume_keyword(word));
        let number =
            || self.consume_while(|c| c.is_ascii_digit() || "+-.".contains(c)).filter(|it| it.parse::<f64>().is_ok());
        word.or_else(number).map(str::to_owned)
    }

    /// Parses the quoted string at the current position.
    fn parse_quoted_string(&mut self) -> Option<String> {
        let mut text = String::new();
        let mut chars = self.rest.get(1..)?.chars();
        loop {
            self.rest = chars.as_str();
            match chars.next()? {
                '\'' => break,
                '\\' => text.push(chars.next().filter(|escaped| matches!(escaped, '\'' | '\\'))?),
                other => text.push(other),
            }
        }
        self.rest = chars.as_str();
        Some(text)
    }

    /// Consumes a non-empty run of characters that match `is_member`.
    fn consume_while(&mut self, is_member: impl Fn(char) -> bool) -> Option<&'t str> {
        let (run, rest) = self.rest.split_at(self.rest.find(|c| !is_member(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        (!run.is_empty()).then_some(run)
    }

    fn consume_symbol(&mut self, symbol: &str) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(symbol) else { return false };
        self.rest = rest;
        true
    }

    fn expect_symbol(&mut self, symbol: &str) -> Option<()> {
        if self.consume_symbol(symbol) { Some(()) } else { None }
    }

    fn consume_keyword(&mut self, word: &str) -> bool {
        let Some((start, rest)) = self.rest.trim_start().split_at_checked(word.len()) else { return false };
        if !start.eq_ignore_ascii_case(word) || rest.starts_with(is_name_char) {
            return false;
        }

        self.rest = rest;
        true
    }
}

/// Longer than any type or property whose values are indexed.
const PATH_CHARS_MAX: usize = 64;

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_out_of_patterns() {
        let check = |text: &str, values: &[&str], is_conjunction: bool| {
            let pattern = Pattern::parse(text).unwrap();
            let found = pattern.comparisons.iter().map(|it| format!("{}:{}={}", it.type_name, it.property, it.value));
            assert_eq!(Vec::from_iter(found), values, "{text}");
            assert_eq!(pattern.is_conjunction, is_conjunction, "{text}");
        };
        check(
            r"[file:hashes.'SHA-256'='ab' OR file:name = 'a\\b\'']",
            &["file:hashes.SHA-256=ab", r"file:name=a\b'"],
            false,
        );
        check("[a:b[*].c IN ('x', 2)] OR ([a:d ISSUBSET 'y'])", &["a:b.c=x", "a:b.c=2", "a:d=y"], false);
        check("[a:dst_ref.type = 'ipv4-addr' AND a:dst_ref.value = 'x']", &["a:dst_ref.value=x"], false);
        check("[a:b = 'x' AND a:c_ref.type = 't' AND a:d = true]", &["a:b=x", "a:d=true"], true);
        check("[a:b = 'x' AND a:c NOT = 'y']", &["a:b=x"], true);
        check("[a:b != 'x' OR a:c LIKE 'y%' OR EXISTS a:d OR a:e > t'2020-01-01T00:00:00Z']", &[], false);
        check("[a:b = 'x'] REPEATS 5 TIMES WITHIN 1.5 SECONDS", &["a:b=x"], true);
        check("([a:b = 1] FOLLOWEDBY [a:b = 2]) START t'a' STOP t'b'", &["a:b=1", "a:b=2"], true);
    }

    #[test]
    fn a_syntax_error_has_its_position() {
        for (text, position) in
            [("", 1), ("a:b = 1", 1), ("[a:b 1]", 6), ("[a:b = 'é", 10), (r"[a:b = 'c:\d']", 11), ("[a:b = 1] x", 11)]
        {
            assert_eq!(Pattern::parse(text), Err(PatternParseError::Syntax(position)), "{text}");
        }
    }

    #[test]
    fn a_leading_not_needs_exists() {
        assert_eq!(Pattern::parse("[NOT file:name]"), Err(PatternParseError::Syntax(6)));
        assert!(Pattern::parse("[NOT EXISTS file:name]").unwrap().has_other_terms);
    }

    #[test]
    fn each_limit_is_named() {
        let set = |values: usize| format!("[a:b IN ({})]", vec!["'a'"; values].join(","));
        assert_eq!(Pattern::parse(&set(VALUES_MAX)).unwrap().comparisons.len(), VALUES_MAX);
        for (text, limit) in [
            (set(VALUES_MAX + 1), PatternLimit::Values),
            (vec!["[a:b != 1]"; VALUES_MAX + 1].join(" OR "), PatternLimit::Values),
            (set(5 << 20), PatternLimit::Bytes),
            ("(".repeat(100_000), PatternLimit::Depth),
            (format!("[{}", "(".repeat(100_000)), PatternLimit::Depth),
        ] {
            assert_eq!(Pattern::parse(&text), Err(PatternParseError::TooLarge(limit)));
        }
    }
}
