//! The syntax of strings.

use std::sync::LazyLock;

use jiff::Timestamp;
use regex::Regex;

/// Defines a function that says whether a whole text matches a pattern.
macro_rules! pattern {
    ($name:ident, $pattern:expr) => {
        pub(super) fn $name(text: &str) -> bool {
            static PATTERN: LazyLock<Regex> =
                LazyLock::new(|| Regex::new(concat!("^(?:", $pattern, ")$")).expect("the pattern is a constant"));
            PATTERN.is_match(text)
        }
    };
}

pattern!(is_uri, r"[A-Za-z][A-Za-z0-9+.-]*:(?:[A-Za-z0-9._~:/?#\[\]@!$&'()*+,;=-]|%[0-9A-Fa-f]{2})*");
pattern!(is_trimmed, r"\S(?:.*\S)?");
pattern!(is_category, r"[^\s_.-](?:.*[^\s_.-])?");
pattern!(is_cve, "CVE-[0-9]{4}-[0-9]{4,}");
pattern!(is_cwe, "CWE-[1-9][0-9]{0,5}");
pattern!(is_cwe_version, r"[1-9][0-9]*\.(?:0|[1-9][0-9]*)(?:\.[0-9]+)?");
pattern!(is_digest, "[0-9a-fA-F]{32,}");
pattern!(is_lower_digest, "[0-9a-f]{32,}");
pattern!(is_algorithm, "[0-9a-z][0-9a-z-]*");
pattern!(is_probability, r"0\.[0-9]+|1\.0+");
pattern!(is_integer, "0|[1-9][0-9]*");
pattern!(
    is_group_id,
    "[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}|0{8}(?:-0{4}){3}-0{12}|f{8}(?:-f{4}){3}-f{12}"
);
pattern!(is_purl, r"pkg:[A-Za-z.+-][A-Za-z0-9.+-]*/.+");
pattern!(is_lower_purl, r"pkg:[a-z][a-z0-9.-]*/.+");
pattern!(
    is_rfc_3339,
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]+)?(?:[Zz]|[+-](?:[01][0-9]|2[0-3]):[0-5][0-9])"
);
pattern!(is_cpe_uri, "c[pP][eE]:/[AHOaho]?(?::[A-Za-z0-9._~%-]*){0,6}");
pattern!(has_cpe_parts, cpe_2_3!());
pattern!(starts_with_cpe_parts, concat!(cpe_2_3!(), ".*"));
pattern!(is_licence_id, r"[A-Za-z0-9.-]+\+?");

/// A formatted string of CPE 2.3: part, five components, language, four components.
macro_rules! cpe_2_3 {
    () => {
        concat!(
            r"cpe:2\.3:[aho*-]",
            cpe_component!(),
            r"{5}:(?:[a-zA-Z]{2,3}(?:-(?:[a-zA-Z]{2}|[0-9]{3}))?|[*-])",
            cpe_component!(),
            "{4}"
        )
    };
}
macro_rules! cpe_component {
    () => {
        r"(?::(?:(?:\?*|\*)(?:[a-zA-Z0-9._-]|\\[[:punct:]])+(?:\?*|\*)|[*-]))"
    };
}
use {cpe_2_3, cpe_component};

/// Accepts trailing text after a CPE 2.3 name, as the CSAF 2.0 schema does. Published advisories rely on that.
pub(super) fn is_csaf_2_0_cpe(text: &str) -> bool {
    starts_with_cpe_parts(text) || is_cpe_uri(text)
}

pub(super) fn is_csaf_2_1_cpe(text: &str) -> bool {
    has_cpe_parts(text) || is_cpe_uri(text)
}

pub(super) fn is_version(text: &str) -> bool {
    is_integer(text) || semver::Version::parse(text).is_ok()
}

pub(super) fn is_language_tag(text: &str) -> bool {
    language_tags::LanguageTag::parse(text).is_ok()
}

pub(in crate::formats::csaf) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    /// The length of `2026-01-01T00:00:00.` plus nine digits. Precision beyond nanoseconds is dropped.
    const PRECISE_BYTES: usize = 29;

    if !is_rfc_3339(text) {
        return None;
    }

    let offset = text.rfind(['Z', 'z', '+', '-'])?;
    format!("{}{}", text.get(..offset.min(PRECISE_BYTES))?, text.get(offset..)?).parse().ok()
}

pub(super) fn is_time(text: &str) -> bool {
    parse_timestamp(text).is_some()
}

/// CSAF 2.1 demands capital `T` and `Z`, and forbids leap seconds.
pub(super) fn is_csaf_2_1_timestamp(text: &str) -> bool {
    is_time(text) && !text.contains(['t', 'z', ' ']) && text.get(17..19) != Some("60")
}

/// Whether a package URL has a name, and well-formed qualifiers.
pub(super) fn is_complete_purl(text: &str) -> bool {
    let text = text.split('#').next().unwrap_or_default();
    let (path, qualifiers) = text.split_once('?').unwrap_or((text, ""));
    let (kind, rest) = path.trim_start_matches("pkg:").split_once('/').unwrap_or_default();
    let (namespace, name) = rest.rsplit_once('/').unwrap_or(("", rest));

    let is_key = |key: &str| {
        key.starts_with(|c: char| !c.is_ascii_digit())
            && key.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    };
    let mut qualifiers = qualifiers.split('&').filter(|pair| !pair.is_empty());
    name.starts_with(|c| c != '@')
        && (kind != "maven" || !namespace.is_empty())
        && (kind != "oci" || namespace.is_empty())
        && qualifiers.all(|pair| pair.split_once('=').is_some_and(|(key, _)| is_key(key)))
}

fn is_licence_id_or_reference(word: &str) -> bool {
    let is_reference = word.to_ascii_lowercase().starts_with("licenseref-");
    is_licence_id(word) && (!is_reference || word.starts_with("LicenseRef-") && !word.ends_with('+'))
}

/// The last token that was read from a licence expression.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LicenceToken {
    /// `AND`, `OR`, `(` or the start of the text, after which an operand must follow.
    Operator,
    /// A licence, which may get an exception.
    Licence,
    /// An exception or `)`.
    OperandEnd,
}

/// Whether a text has the syntax of an SPDX licence expression, such as `(MIT OR Apache-2.0) AND ISC`.
pub(super) fn is_licence_expression(text: &str) -> bool {
    use LicenceToken::{Licence, OperandEnd, Operator};

    let spaced = text.replace('(', " ( ").replace(')', " ) ");
    let mut words = spaced.split_whitespace();
    let mut last = Operator;
    while let Some(word) = words.next() {
        last = match (last, word) {
            (Operator, "(") | (Licence | OperandEnd, "AND" | "and" | "OR" | "or") => Operator,
            (Operator, _) if is_licence_id_or_reference(word) => Licence,
            (Licence, "WITH" | "with") if words.next().is_some_and(is_licence_id_or_reference) => OperandEnd,
            (Licence | OperandEnd, ")") => OperandEnd,
            _ => return false,
        };
    }
    last != Operator && has_balanced_parentheses(text)
}

fn has_balanced_parentheses(text: &str) -> bool {
    let final_depth = text.chars().try_fold(0_usize, |depth, character| match character {
        '(' => Some(depth + 1),
        ')' => depth.checked_sub(1),
        _ => Some(depth),
    });
    final_depth == Some(0)
}
