//! Names of fields and columns, headings, and the values of fields about handling.

use cresset_protocol::object::marking::Tlp;

use super::Signs;
use super::context::Context;
use super::vocabulary::{Cue, Term, colour_at, is, term, term_at};
use super::words::{fold, is_letter, next_word, slice, words};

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
    let spaced = spaced(name)?;
    let mut kind = None;
    let mut at = 0;
    // The last word that is not a filler decides: `tlp_url` and `classification.type` are about something else.
    while let Some(word) = next_word(&spaced, at) {
        let found = term_at(&spaced, &word);
        at = found.map_or(word.end, |(_, end)| end);
        kind = match found {
            Some((Term::Tlp, _)) => Some(FieldKind::Tlp),
            Some((Term::Pap, _)) => Some(FieldKind::Pap),
            Some((Term::Handling, _)) => kind.or(Some(FieldKind::Handling)),
            _ => kind.filter(|_| is(slice(&spaced, word), Cue::Filler)),
        };
    }
    kind.or_else(|| names_victim(name).then_some(FieldKind::Victim))
}

/// Whether a name or heading denotes victims: `Victim IP`, `Betroffener`, "Affected hosts:", but not "Domains that lure victims".
pub fn names_victim(name: &str) -> bool {
    let name = name.split(['(', ':']).find(|part| part.contains(char::is_alphabetic)).unwrap_or_default().trim();
    let Some(spaced) = spaced(name) else { return false };
    let is_victim = |word: &str| term(word) == Some(Term::Victim);
    let is_subject = |word: &str| is(word, Cue::Subject) || word.bytes().all(|byte| byte.is_ascii_digit());
    let mut others = words(&spaced).filter(|word| !is_subject(word)).peekable();
    match others.peek().copied() {
        None => false,
        // Danish and Swedish for a victim, but more often English.
        Some(word) if word.eq_ignore_ascii_case("offer") => others.count() == 1,
        Some(word) if is_victim(word) => true,
        // A key such as `x_acme_victim`.
        _ if !name.contains(' ')
            && words(&spaced).any(|word| is_victim(word) && !word.eq_ignore_ascii_case("offer")) =>
        {
            true
        }
        _ => others.all(|word| is(word, Cue::Target)),
    }
}

/// The colour that a value consists of: `green`, `TLP:AMBER-STRICT`, `tlp.red`, `ROT`.
pub fn colour(value: &str) -> Option<Tlp> {
    let value = fold(Some(value).filter(|value| value.len() <= NAME_BYTES_MAX)?);
    let (colour, end) = leading_colour(&value)?;
    next_word(&value, end).is_none().then_some(colour)
}

/// The colour that a folded value begins with, after `TLP` or `PAP` if that is there, and where it ends.
fn leading_colour(value: &str) -> Option<(Tlp, usize)> {
    let mut word = next_word(value, 0)?;
    match term_at(value, &word)? {
        (Term::Tlp | Term::Pap, end) => word = next_word(value, end)?,
        (Term::Joined, _) => word.start += "tlp".len(),
        _ => {}
    }
    colour_at(value, &word)
}

/// The signs in a folded value, given the kind of its field.
pub(super) fn of_value(kind: FieldKind, value: &str) -> Signs {
    let is_empty = words(value).all(|word| is(word, Cue::Nothing));
    // "Amber (members only)" is a colour, and "Red Hat" is not.
    let is_whole =
        |end: &usize| Context::of(value, 0..*end).next_word().is_none_or(|word| word.eq_ignore_ascii_case("only"));
    match (kind, leading_colour(value).filter(|(_, end)| is_whole(end)).map(|(colour, _)| colour)) {
        (FieldKind::Victim, _) => Signs { victim: !is_empty, ..Signs::default() },
        (FieldKind::Tlp, Some(colour)) => Signs::labelled(colour),
        (FieldKind::Pap, Some(colour)) => Signs::of_pap(colour),
        (FieldKind::Handling, Some(colour)) => Signs::stating(colour),
        (FieldKind::Tlp | FieldKind::Pap, None) if is_empty => Signs::default(),
        (FieldKind::Tlp, None) => Signs::suspecting(Tlp::Red),
        (FieldKind::Pap, None) => Signs::of_pap(Tlp::Red),
        (FieldKind::Handling, None) => {
            let first = next_word(value, 0).and_then(|word| term_at(value, &word));
            match first {
                Some((Term::Request(tlp) | Term::Stamp(tlp), _)) => Signs::suspecting(tlp),
                Some((Term::WeakStamp(tlp), end)) if is_whole(&end) => Signs::suspecting(tlp),
                _ => Signs::default(),
            }
        }
    }
}

/// The signs in a boolean field: `confidential = true`, `x_do_not_share: yes`, `shareable: false`.
pub(super) fn of_flag(name: &str, value: &str) -> Signs {
    let value = value.trim_matches(|c| !is_letter(c));
    let is_set = is(value, Cue::Yes);
    let is_cleared = is(value, Cue::No);
    let Some(spaced) = (is_set || is_cleared).then(|| spaced(name)).flatten() else { return Signs::default() };
    let starts = std::iter::successors(next_word(&spaced, 0), |word| next_word(&spaced, word.end));
    let mut last =
        starts.filter_map(|word| Some((term_at(&spaced, &word)?, word))).filter(|((_, end), _)| *end == spaced.len());
    match last.next() {
        Some(((Term::Request(tlp) | Term::Stamp(tlp), _), _)) if is_set => Signs::suspecting(tlp),
        Some(((Term::Handling, _), word)) if is_cleared && is_permission(slice(&spaced, word.clone())) => {
            Signs::suspecting(Tlp::Amber)
        }
        _ => Signs::default(),
    }
}

fn is_permission(word: &str) -> bool {
    ["share", "sharing", "shareable", "sharable", "weitergabe", "partage"]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(word))
}

/// A folded name with one space between its words, also those of `camelCase` and `TLPLevel`.
fn spaced(name: &str) -> Option<String> {
    let name = fold(Some(name).filter(|name| name.len() <= NAME_BYTES_MAX)?);
    let mut spaced = String::with_capacity(name.len() + 4);
    for word in words(&name) {
        spaced.extend((!spaced.is_empty()).then_some(' '));
        let bytes = word.as_bytes();
        for (at, c) in word.char_indices() {
            let begins_word = match (at.checked_sub(1).and_then(|before| bytes.get(before)), bytes.get(at + 1..)) {
                (Some(b'a'..=b'z'), _) => true,
                // Not the plural `IPs`, or `IPv4`.
                (Some(b'A'..=b'Z'), Some([b'a'..=b'z', b'a'..=b'z', ..])) => true,
                _ => false,
            };
            spaced.extend((begins_word && c.is_ascii_uppercase()).then_some(' '));
            spaced.push(c);
        }
    }
    Some(spaced)
}
