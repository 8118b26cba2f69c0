//! STIX patterns (STIX 2.1 section 9): their syntax, and the values that they look for.

use thiserror::Error;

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
