//! Names of fields and columns, headings, and the values of fields about handling.

use cresset_protocol::object::marking::Tlp;

use super::RestrictionSigns;
use super::context::TermContext;
use super::vocabulary::{
    ContextWord, HintKeyword, belongs_to_word_class, find_colour_at, find_keyword, find_term_at,
    is_alphanumeric_or_non_ascii, next_word, normalise_accents_and_lookalikes, slice, split_words,
};

/// Longer texts are not names.
const NAME_BYTES_MAX: usize = 200;

/// What the name of a field or column says about its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// TLP labels: `tlp`, `TLP-Stufe`, `x_acme_tlp_level`.
    Tlp,
    /// PAP labels.
    Pap,
    /// Possible handling instructions: `Sharing`, `classification`, `Weitergabe`.
    Handling,
    /// Identifiers of victims.
    Victim,
}

/// Classifies a field name, ignoring case and separators.
pub fn field_kind(name: &str) -> Option<FieldKind> {
    let spaced = normalise_name(name)?;
    let mut kind = None;
    let mut at = 0;
    // The last word that is not a filler decides: `tlp_url` and `classification.type` are about something else.
    while let Some(word) = next_word(&spaced, at) {
        let found = find_term_at(&spaced, &word);
        at = found.map_or(word.end, |(_, end)| end);
        kind = match found {
            Some((HintKeyword::Tlp, _)) => Some(FieldKind::Tlp),
            Some((HintKeyword::Pap, _)) => Some(FieldKind::Pap),
            Some((HintKeyword::Handling, _)) => kind.or(Some(FieldKind::Handling)),
            _ if kind.is_some() && belongs_to_word_class(slice(&spaced, word), ContextWord::Filler) => kind,
            _ => None,
        };
    }
    kind.or_else(|| names_victim(name).then_some(FieldKind::Victim))
}

/// Whether a name or heading denotes victims: `Victim IP`, `Betroffener`, "Affected hosts:", but not "Domains that lure victims".
pub fn names_victim(name: &str) -> bool {
    let name = name.split(['(', ':']).find(|part| part.contains(char::is_alphabetic)).unwrap_or_default().trim();
    let Some(spaced) = normalise_name(name) else { return false };

    // Words such as "IP" and "host", and numbers, do not say whose the values are.
    let mut others = split_words(&spaced).filter(|word| !is_subject_or_number(word)).peekable();
    let Some(&first) = others.peek() else { return false };
    if is_ambiguous_victim_word(first) {
        return others.count() == 1;
    }

    // In a key such as `x_acme_victim`, the word can stand anywhere.
    let is_key = !name.contains(' ');
    is_clear_victim_word(first)
        || (is_key && split_words(&spaced).any(is_clear_victim_word))
        || others.all(|word| belongs_to_word_class(word, ContextWord::Target))
}

fn is_subject_or_number(word: &str) -> bool {
    belongs_to_word_class(word, ContextWord::Subject) || word.bytes().all(|byte| byte.is_ascii_digit())
}

/// "Offer" means victim in Danish and Swedish, but is more often the English word.
fn is_ambiguous_victim_word(word: &str) -> bool {
    word.eq_ignore_ascii_case("offer")
}

fn is_clear_victim_word(word: &str) -> bool {
    find_keyword(word) == Some(HintKeyword::Victim) && !is_ambiguous_victim_word(word)
}

/// The colour that a value consists of: `green`, `TLP:AMBER-STRICT`, `tlp.red`, `ROT`.
pub fn colour(value: &str) -> Option<Tlp> {
    let value = normalise_accents_and_lookalikes(Some(value).filter(|value| value.len() <= NAME_BYTES_MAX)?);
    let (colour, end) = parse_leading_colour(&value)?;
    next_word(&value, end).is_none().then_some(colour)
}

/// The colour that a folded value begins with, after `TLP` or `PAP` if that is there, and where it ends.
fn parse_leading_colour(value: &str) -> Option<(Tlp, usize)> {
    let mut word = next_word(value, 0)?;
    match find_term_at(value, &word)? {
        (HintKeyword::Tlp | HintKeyword::Pap, end) => word = next_word(value, end)?,
        (HintKeyword::Joined, _) => word.start += "tlp".len(),
        _ => {}
    }
    find_colour_at(value, &word)
}

/// The restriction hints in a folded value, given the kind of its field.
pub(super) fn find_signs_in_value(kind: FieldKind, value: &str) -> RestrictionSigns {
    let is_empty = split_words(value).all(|word| belongs_to_word_class(word, ContextWord::Nothing));
    let colour = parse_leading_colour(value)
        .filter(|(_, end)| is_standalone_leading_term(value, *end))
        .map(|(colour, _)| colour);

    match (kind, colour) {
        (FieldKind::Victim, _) => RestrictionSigns { victim: !is_empty, ..RestrictionSigns::default() },
        (FieldKind::Tlp, Some(colour)) => RestrictionSigns::from_label(colour),
        (FieldKind::Pap, Some(colour)) => RestrictionSigns::from_pap_colour(colour),
        (FieldKind::Handling, Some(colour)) => RestrictionSigns::from_stated_tlp(colour),

        // A label field that is filled but has no colour may mean the strictest level.
        (FieldKind::Tlp | FieldKind::Pap, None) if is_empty => RestrictionSigns::default(),
        (FieldKind::Tlp, None) => RestrictionSigns::from_suspected_tlp(Tlp::Red),
        (FieldKind::Pap, None) => RestrictionSigns::from_pap_colour(Tlp::Red),
        (FieldKind::Handling, None) => read_leading_confidentiality_notice(value),
    }
}

/// Whether the start of a value up to `end` stands by itself: "Amber (members only)" is a colour, "Red Hat" is not.
fn is_standalone_leading_term(value: &str, end: usize) -> bool {
    TermContext::new(value, 0..end).next_word().is_none_or(|word| word.eq_ignore_ascii_case("only"))
}

/// Reads a request or stamp, such as "confidential", at the start of a value.
fn read_leading_confidentiality_notice(value: &str) -> RestrictionSigns {
    let first = next_word(value, 0).and_then(|word| find_term_at(value, &word));
    match first {
        Some((HintKeyword::Request(tlp) | HintKeyword::Stamp(tlp), _)) => RestrictionSigns::from_suspected_tlp(tlp),
        Some((HintKeyword::WeakStamp(tlp), end)) if is_standalone_leading_term(value, end) => {
            RestrictionSigns::from_suspected_tlp(tlp)
        }
        _ => RestrictionSigns::default(),
    }
}

/// The restriction hints in a boolean field: `confidential = true`, `x_do_not_share: yes`, `shareable: false`.
pub(super) fn find_signs_in_flag(name: &str, value: &str) -> RestrictionSigns {
    let value = value.trim_matches(|c| !is_alphanumeric_or_non_ascii(c));
    let is_set = belongs_to_word_class(value, ContextWord::Yes);
    let is_cleared = belongs_to_word_class(value, ContextWord::No);
    if !is_set && !is_cleared {
        return RestrictionSigns::default();
    }
    let Some(spaced) = normalise_name(name) else { return RestrictionSigns::default() };

    match find_final_term(&spaced) {
        Some((HintKeyword::Request(tlp) | HintKeyword::Stamp(tlp), _)) if is_set => {
            RestrictionSigns::from_suspected_tlp(tlp)
        }
        Some((HintKeyword::Handling, word)) if is_cleared && is_sharing_word(word) => {
            RestrictionSigns::from_suspected_tlp(Tlp::Amber)
        }
        _ => RestrictionSigns::default(),
    }
}

/// Finds the term that ends a normalised name, with its first word.
fn find_final_term(name: &str) -> Option<(HintKeyword, &str)> {
    let mut words = std::iter::successors(next_word(name, 0), |word| next_word(name, word.end));
    words.find_map(|word| {
        let (term, end) = find_term_at(name, &word)?;
        (end == name.len()).then(|| (term, slice(name, word)))
    })
}

fn is_sharing_word(word: &str) -> bool {
    ["share", "sharing", "shareable", "sharable", "weitergabe", "partage"]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(word))
}

/// A folded name with one space between its words, also those of `camelCase` and `TLPLevel`.
fn normalise_name(name: &str) -> Option<String> {
    let name = normalise_accents_and_lookalikes(Some(name).filter(|name| name.len() <= NAME_BYTES_MAX)?);
    let mut spaced = String::with_capacity(name.len() + 4);
    for word in split_words(&name) {
        if !spaced.is_empty() {
            spaced.push(' ');
        }

        for (at, c) in word.char_indices() {
            if is_camel_case_boundary(word.as_bytes(), at) {
                spaced.push(' ');
            }
            spaced.push(c);
        }
    }
    Some(spaced)
}

/// Whether the byte at `at` is a capital that begins a new word, as `L` does in `tlpLevel` and `TLPLevel`.
fn is_camel_case_boundary(word: &[u8], at: usize) -> bool {
    let from_previous = at.checked_sub(1).and_then(|before| word.get(before..)).unwrap_or_default();
    // After a capital, require two lower-case letters, so that `IPs` and `IPv4` are not split.
    matches!(from_previous, [b'a'..=b'z', b'A'..=b'Z', ..] | [b'A'..=b'Z', b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z', ..])
}
