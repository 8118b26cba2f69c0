//! Indicators that a text mentions.

use std::borrow::Cow;

use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind};

use super::{Observable, join_defanged};
use crate::values::background::{is_background, is_from_mitre_attack};
use crate::values::fields::texts;

/// The shortest digest, MD5, in hexadecimal digits.
const DIGEST_CHARS_MIN: usize = 32;

/// The indicators that a text mentions, defanged or not, each followed by its parts, such as the host of a URL.
pub fn in_text(text: &str) -> impl Iterator<Item = Observable> {
    match join_defanged(text) {
        Cow::Borrowed(text) => find_observables_in_words(text).chain(Vec::new()),
        Cow::Owned(joined) => find_observables_in_words("").chain(Vec::from_iter(find_observables_in_words(&joined))),
    }
}

fn find_observables_in_words(text: &str) -> impl Iterator<Item = Observable> {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || ",;<>\"`|“”‘’".contains(c));
    let words = words.flat_map(|word| word.split("](")).map(trim_punctuation).filter(|word| may_be_indicator(word));
    let found = words.map(Observable::read).filter(|found| match found {
        // Reject one-letter top-level domains, so that abbreviations such as "e.g" do not count.
        Observable::Domain(name) => name.as_str().rsplit('.').next().is_some_and(|top| top.len() > 1),
        other => !matches!(other, Observable::Text(_)),
    });
    found.flat_map(|found| {
        let parts = found.parts();
        std::iter::once(found).chain(parts)
    })
}

/// The indicators that a unit mentions in its title, its prose, or a value that is free text.
///
/// Background mentions none, except for the addresses and hashes in a text that may be the author's own, such as advice to block one.
pub fn mentioned_in(schema: &dyn Schema, unit: &Unit) -> Vec<Observable> {
    let is_background = is_background(unit);
    if is_background && is_from_mitre_attack(unit) {
        return Vec::new();
    }
    let is_text = schema.value_type(unit).is_some_and(|it| it.single() == Some(ValueKind::Text));
    let roles = FieldRoles::TITLE | FieldRoles::PROSE | FieldRoles::VALUE.when(is_text);
    let mut found = Vec::new();
    texts(schema, unit, roles).for_each(|text| found.extend(in_text(&text)));
    found.retain(|value| !is_background || matches!(value, Observable::Address(_) | Observable::Digest(_)));
    found
}

/// A word without the punctuation around it. An IPv6 address may start or end with `::`.
fn trim_punctuation(word: &str) -> &str {
    let word = word.trim_matches(['\'', '.', '(', ')', '[', ']', '*', '_', '!', '?']);
    if word.ends_with("::") { word } else { word.trim_end_matches(':') }
}

/// A cheap filter that avoids parsing ordinary words.
fn may_be_indicator(word: &str) -> bool {
    let starts_with = |start: &str| word.get(..start.len()).is_some_and(|head| head.eq_ignore_ascii_case(start));
    let is_identifier = (starts_with("cve") || starts_with("as")) && word.ends_with(|c: char| c.is_ascii_digit());
    word.contains(['.', ':', '[', '(', '{']) || word.len() >= DIGEST_CHARS_MIN || is_identifier
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indicators_are_found_between_words_and_punctuation() {
        let text = "Beacons to 198.51.100[.]7, e.g. via [a link](hxxp://evil.example/a) (see CVE-2024-3094).\n\
                    Hash: `D41D8CD98F00B204E9800998ECF8427E`; from AS64500 and [2001:db8::7]. Nothing else: really.";
        let found: Vec<String> = in_text(text).map(|found| found.to_string()).collect();
        let expected = "198.51.100.7 http://evil.example/a evil.example CVE-2024-3094 d41d8cd98f00b204e9800998ecf8427e AS64500 2001:db8::7";
        assert_eq!(found.join(" "), expected);
    }
}
