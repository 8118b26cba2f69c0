//! Search terms: one value, a list, `a||b`, `{"OR": [..], "AND": [..], "NOT": [..]}`, `!` in front for "not", `%` for anything.

use std::collections::HashSet;

use cresset_interop::misp::served::number_of_name;
use cresset_interop::observable::{Observable, clean_and_refang};
use serde_json::Value;
use thiserror::Error;

const TERMS_MAX: usize = 10_000;
/// Maximum number of wildcard terms, because each is tested against every value.
const WILDCARDS_MAX: usize = 100;

/// The terms that a field must and must not match.
#[derive(Clone, Debug, Default)]
pub(crate) struct FilterTerms {
    any: TermPatterns,
    all: Vec<TermPatterns>,
    none: TermPatterns,
}

/// How terms are compared with a value. Letter case never matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchMode {
    Whole,
    Part,
    /// Matches the whole value, in any spelling of an observable.
    Observable,
    /// Matches a substring, or the whole value in any spelling.
    ObservableOrPart,
}

impl FilterTerms {
    /// Reads the terms of a field; `None` if there are none.
    pub(crate) fn read(value: &Value, mode: MatchMode) -> Result<Option<Self>, CriteriaError> {
        let mut terms = Self::default();
        match value {
            Value::Object(operators) => {
                for (operator, operands) in operators {
                    terms.add_operands(operator, operands, mode)?;
                }
            }
            Value::String(text) if text.contains("||") || text.contains("&&") => terms.add_alternatives(text, mode)?,
            list => {
                for text in read_term_texts(list)? {
                    terms.add_included_or_excluded_term(&text, mode)?;
                }
            }
        }

        let is_empty = terms.any.is_empty() && terms.all.is_empty() && terms.none.is_empty();
        Ok(if is_empty { None } else { Some(terms) })
    }

    /// Adds one member of `{"OR": [..], "AND": [..], "NOT": [..]}`.
    fn add_operands(&mut self, operator: &str, operands: &Value, mode: MatchMode) -> Result<(), CriteriaError> {
        for text in read_term_texts(operands)? {
            match operator.to_ascii_uppercase().as_str() {
                "OR" => self.any.add(&text, mode)?,
                "AND" if self.all.len() >= WILDCARDS_MAX => return Err(CriteriaError::TooMany),
                "AND" => self.all.push(TermPatterns::from_term(&text, mode)?),
                "NOT" => self.none.add(&text, mode)?,
                _ => return Err(CriteriaError::Operator),
            }
        }
        Ok(())
    }

    /// Adds the terms of `a||b` or `a&&b`. MISP reads both separators as "or".
    fn add_alternatives(&mut self, text: &str, mode: MatchMode) -> Result<(), CriteriaError> {
        for term in text.split("||").flat_map(|part| part.split("&&")) {
            self.add_included_or_excluded_term(term.trim(), mode)?;
        }

        // Also match the unsplit text, because a command line or URL may contain the separators.
        if !self.any.is_empty() {
            self.any.add(text, mode)?;
        }
        Ok(())
    }

    fn add_included_or_excluded_term(&mut self, term: &str, mode: MatchMode) -> Result<(), CriteriaError> {
        match term.strip_prefix('!') {
            _ if term.is_empty() => Ok(()),
            Some(term) => self.none.add(term, mode),
            None => self.any.add(term, mode),
        }
    }

    /// Whether these values satisfy the terms.
    pub(crate) fn matches_values<'v>(&self, values: impl Iterator<Item = &'v str>) -> bool {
        let values: Vec<String> = values.map(str::to_lowercase).collect();
        self.is_satisfied_by(|patterns| values.iter().any(|value| patterns.matches(value)))
    }

    /// Whether these tags satisfy the terms, which can be tag names or numeric ids.
    pub(crate) fn matches_tags<'v>(&self, names: impl Iterator<Item = &'v str>) -> bool {
        let names: Vec<(&str, String)> = names.map(|name| (name, name.to_lowercase())).collect();
        self.is_satisfied_by(|patterns| {
            let has_id = |name| patterns.has_number && patterns.exact.contains(&number_of_name(name).to_string());
            names.iter().any(|(name, folded)| patterns.matches(folded) || has_id(name))
        })
    }

    fn is_satisfied_by(&self, has: impl Fn(&TermPatterns) -> bool) -> bool {
        (self.any.is_empty() || has(&self.any)) && self.all.iter().all(&has) && !has(&self.none)
    }

    /// Sets of lower-case terms, where every match equals one term of each set. Omits sets with a wildcard or blank term.
    pub(crate) fn required_exact_terms(&self) -> impl Iterator<Item = &HashSet<String>> {
        let is_exact = |set: &&TermPatterns| !set.is_empty() && set.wildcards.is_empty() && !set.exact.contains("");
        self.all.iter().chain([&self.any]).filter(is_exact).map(|set| &set.exact)
    }

    /// Lists of lower-case substrings, where every match contains one substring of each list.
    pub(crate) fn required_substrings(&self) -> impl Iterator<Item = Vec<&str>> {
        self.all.iter().chain([&self.any]).filter(|set| !set.is_empty()).map(|set| {
            let exact = set.exact.iter().map(|term| term.split('%').max_by_key(|piece| piece.len()));
            let wild =
                set.wildcards.iter().map(|pieces| pieces.iter().map(String::as_str).max_by_key(|piece| piece.len()));
            exact.chain(wild).map(Option::unwrap_or_default).collect()
        })
    }

    /// Splits the terms into inclusions and exclusions.
    pub(crate) fn split_exclusions(self) -> (Self, Option<Self>) {
        let Self { any, all, none } = self;
        let excluding = (!none.is_empty()).then(|| Self { none, ..Self::default() });
        (Self { any, all, ..Self::default() }, excluding)
    }
}

fn read_term_texts(value: &Value) -> Result<Vec<String>, CriteriaError> {
    let text = |value: &Value| match value {
        Value::Null => None,
        Value::String(text) => (!text.is_empty()).then(|| Ok(text.clone())),
        Value::Number(number) => Some(Ok(number.to_string())),
        Value::Bool(flag) => Some(Ok(u8::from(*flag).to_string())),
        Value::Array(_) | Value::Object(_) => Some(Err(CriteriaError::Operator)),
    };
    match value {
        Value::Array(list) => list.iter().filter_map(text).collect(),
        other => text(other).into_iter().collect(),
    }
}

#[derive(Clone, Debug, Default)]
struct TermPatterns {
    exact: HashSet<String>,
    wildcards: Vec<Vec<String>>,
    count: usize,
    has_number: bool,
}

impl TermPatterns {
    fn from_term(text: &str, mode: MatchMode) -> Result<Self, CriteriaError> {
        let mut patterns = Self::default();
        patterns.add(text, mode)?;
        Ok(patterns)
    }

    fn add(&mut self, text: &str, mode: MatchMode) -> Result<(), CriteriaError> {
        let folded = text.trim().to_lowercase();
        if let Some(pattern) = build_wildcard_pattern(&folded, mode) {
            self.wildcards.push(split_at_wildcards(&pattern));
        }

        if matches!(mode, MatchMode::Observable | MatchMode::ObservableOrPart) {
            self.exact.insert(Observable::parse_possibly_composite(text).to_string().to_lowercase());
        }
        self.has_number |= folded.parse::<u64>().is_ok();
        self.exact.insert(folded);

        self.count += 1;
        let fits = self.count <= TERMS_MAX && self.wildcards.len() <= WILDCARDS_MAX;
        if fits { Ok(()) } else { Err(CriteriaError::TooMany) }
    }

    fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn matches(&self, value: &str) -> bool {
        self.exact.contains(value) || self.wildcards.iter().any(|pieces| matches_wildcard_pattern(pieces, value))
    }
}

/// Builds the pattern with `%` that a lower-case term stands for. Returns `None` if the term matches only exactly.
fn build_wildcard_pattern(term: &str, mode: MatchMode) -> Option<String> {
    match mode {
        MatchMode::Whole => has_wildcard(term, false).then(|| term.to_owned()),
        MatchMode::Observable => has_wildcard(term, true).then(|| clean_and_refang(term)),
        MatchMode::Part => Some(format!("%{term}%")),
        MatchMode::ObservableOrPart => Some(format!("%{}%", clean_and_refang(term))),
    }
}

/// Whether a term contains the wildcard `%`. In a possible URL, an escape such as `%20` does not count.
fn has_wildcard(term: &str, may_be_url: bool) -> bool {
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    term.starts_with('%') || term.split('%').skip(1).any(|rest| !may_be_url || !is_escape(rest))
}

/// Splits a pattern at `%`. Empty middle pieces are dropped, so that the value's length bounds the matching time.
fn split_at_wildcards(pattern: &str) -> Vec<String> {
    let last = pattern.matches('%').count();
    let is_needed = |(place, piece): &(usize, &str)| *place == 0 || *place == last || !piece.is_empty();
    pattern.split('%').enumerate().filter(is_needed).map(|(_, piece)| piece.to_owned()).collect()
}

/// Whether the pieces occur in `value` in order, with the first as its prefix and the last as its suffix.
fn matches_wildcard_pattern(pieces: &[String], value: &str) -> bool {
    let [first, middle @ .., last] = pieces else { return pieces.first().is_some_and(|piece| piece == value) };
    let Some(mut rest) = value.strip_prefix(first.as_str()) else { return false };
    for piece in middle {
        let Some(at) = rest.find(piece.as_str()) else { return false };
        rest = rest.get(at + piece.len()..).unwrap_or_default();
    }
    rest.ends_with(last.as_str())
}

/// Why a search is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CriteriaError {
    #[error("too many search terms: split the search")]
    TooMany,
    /// An operator other than AND, OR or NOT.
    #[error("invalid search terms: expected values combined with AND, OR and NOT")]
    Operator,
    #[error("invalid time in `{0}`: expected POSIX seconds, a date such as 2026-12-24, or a span such as 7d")]
    Time(String),
    #[error("invalid `{0}`: expected a number")]
    Number(&'static str),
    /// A tag search without a tag name.
    #[error("`tagname` is missing")]
    NoName,
    /// A sighting that identifies no attribute or value.
    #[error("a sighting needs the `id` or `uuid` of an attribute, or a `value`")]
    NoSubject,
    /// A filter that this server does not support.
    #[error("this server cannot search by `{0}`: leave it out")]
    Unsupported(&'static str),
    /// A parameter that this server does not know.
    #[error("unknown or unsupported parameter `{0}`: correct it or leave it out")]
    Unknown(String),
    /// An invalid parameter, with its expected values.
    #[error("invalid `{0}`: expected {1}")]
    Invalid(&'static str, &'static str),
    /// Two aliases of one filter have different values.
    #[error("`{0}` and `{1}` are the same filter: give only one of them")]
    Conflict(String, String),
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(terms: Value, form: MatchMode, accepted: &[&str], refused: &[&str]) {
        let read = FilterTerms::read(&terms, form).unwrap().unwrap();
        for value in accepted {
            assert!(read.matches_values([*value].into_iter()), "{terms} {value}");
        }
        for value in refused {
            assert!(!read.matches_values([*value].into_iter()), "{terms} {value}");
        }
    }

    #[test]
    fn terms_are_read_in_every_form_that_misp_knows() {
        check(json!("Evil.example"), MatchMode::Whole, &["evil.example", "EVIL.example"], &["xevil.example", ""]);
        check(json!(["a", "b"]), MatchMode::Whole, &["a", "b"], &["c"]);
        check(json!("!a"), MatchMode::Whole, &["b", ""], &["a"]);
        check(json!({"OR": ["a%"], "NOT": ["ab"]}), MatchMode::Whole, &["a", "ac"], &["ab", "b"]);
        check(json!({"AND": ["%x%", "%y%"]}), MatchMode::Whole, &["xy", "y x"], &["x", "y"]);
        check(json!("%.example%a"), MatchMode::Whole, &["x.example/a", ".examplea"], &["x.example", "a"]);
        check(json!("a%%%%b%"), MatchMode::Whole, &["ab", "a.b."], &["a", "b"]);
        check(json!("ransom"), MatchMode::Part, &["New Ransomware"], &["rans"]);
        check(json!(7), MatchMode::Whole, &["7"], &["77"]);
        check(json!("a||b"), MatchMode::Whole, &["a", "b", "a||b"], &["c"]);
        check(json!("a%&&!ab"), MatchMode::Whole, &["a", "ac"], &["ab", "b"]);
        check(json!("2001:DB8:0::7"), MatchMode::Observable, &["2001:db8::7"], &["2001:db8::70"]);
        check(json!("%evil[.]example%"), MatchMode::Observable, &["http://evil.example/"], &["evil-example"]);
        check(
            json!("http://x.example/a%20b"),
            MatchMode::Observable,
            &["http://x.example/a%20b"],
            &["http://x.example/a120b"],
        );
    }

    #[test]
    fn what_asks_for_nothing_is_no_term() {
        for nothing in [json!(null), json!(""), json!([]), json!({})] {
            assert!(FilterTerms::read(&nothing, MatchMode::Whole).unwrap().is_none(), "{nothing}");
        }
    }

    #[test]
    fn terms_are_bounded() {
        let many: Vec<String> = (0..=TERMS_MAX).map(|n| n.to_string()).collect();
        assert!(FilterTerms::read(&json!(many), MatchMode::Whole).is_err());
        let wild: Vec<String> = (0..=WILDCARDS_MAX).map(|n| format!("{n}%")).collect();
        assert!(FilterTerms::read(&json!(wild), MatchMode::Whole).is_err());
        assert!(FilterTerms::read(&json!({"AND": [["a"]]}), MatchMode::Whole).is_err());
        assert!(FilterTerms::read(&json!({"XOR": ["a"]}), MatchMode::Whole).is_err());
    }
}
