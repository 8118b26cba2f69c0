//! Restriction hints without a label: "do not share", "confidential", `(RED)` and "Victim: ...".

use cresset_protocol::object::marking::Tlp;

use super::RestrictionSigns;
use super::context::{StatementSubject, TermContext};
use super::names::names_victim;
use super::vocabulary::{ContextWord, HintKeyword, belongs_to_word_class};
use super::words::{has_address_or_hash, is_alphanumeric_or_non_ascii, is_in_capitals, split_words};

/// Maximum words after a request such as "do not share" that are searched for its audience.
const AUDIENCE_WORDS_MAX: usize = 5;

/// Decides whether a request ("do not share") or stamp ("confidential") restricts the text around it, and returns
/// the TLP level that it suggests. Returns `None` if the words are merely mentioned. `is_whole` means that the text
/// has nothing else, and `is_in_list` that it comes from a list of indicators.
pub(super) fn read_confidentiality_notice(
    term: HintKeyword,
    context: TermContext<'_>,
    is_whole: bool,
    is_in_list: bool,
) -> Option<RestrictionSigns> {
    // Ignore a term that is only a piece of some longer value.
    let is_phrase = split_words(context.term).nth(1).is_some();
    if is_inside_literal_or_identifier(context, is_phrase) {
        return None;
    }

    // The term restricts if it stands where a marking would, or if a sentence applies it to this text.
    let subject = context.find_subject();
    let (tlp, is_marking) = infer_term_tlp_and_prominence(term, context, is_phrase, is_whole)?;
    let is_statement = subject.is_some() && (context.ends_clause() || is_followed_by_scope_word(context));

    // In a list, it can also restrict in the middle of any sentence.
    let is_mid_sentence = !is_marking && !is_statement;
    if is_mid_sentence && !(is_in_list && restricts_in_sentence(term, context, is_phrase)) {
        return None;
    }
    let level = adjust_level_to_audience(tlp, context, is_mid_sentence);

    // "This report is confidential" covers the whole document. Words are not a label, so the level is only suspected.
    let is_about_document = subject == Some(StatementSubject::Document) || context.is_followed_by_document_reference();
    Some(RestrictionSigns { is_about_document, ..RestrictionSigns::from_suspected_tlp(level) })
}

/// "Do not share publicly" still allows sharing within the community, and so means TLP:GREEN.
fn adjust_level_to_audience(tlp: Tlp, context: TermContext<'_>, is_mid_sentence: bool) -> Tlp {
    // In "confidential and not public", the second part adds to the first. A classification has no audience at all.
    let next_word = context.next_word().unwrap_or_default();
    let is_addition = ["and", "und", "et"].iter().any(|conjunction| next_word.eq_ignore_ascii_case(conjunction));
    if is_addition || tlp == Tlp::Red {
        return tlp;
    }

    let takes_audience = is_followed_by_scope_word(context) || (is_mid_sentence && !context.ends_clause());
    if takes_audience && names_public_audience(context) { Tlp::Green } else { tlp }
}

/// A word in a URL, a search string or a file name says nothing about this text.
fn is_inside_literal_or_identifier(context: TermContext<'_>, is_phrase: bool) -> bool {
    let is_quoted = context.before.ends_with(['"', '\'']) && context.after.starts_with(['"', '\'']);
    context.is_in_url() || is_in_yara_string(context) || !is_phrase && (is_quoted || context.is_part_of_name())
}

/// Returns the level that a request or stamp suggests, and whether it stands where a marking would.
fn infer_term_tlp_and_prominence(
    term: HintKeyword,
    context: TermContext<'_>,
    is_phrase: bool,
    is_whole: bool,
) -> Option<(Tlp, bool)> {
    match term {
        HintKeyword::Request(tlp) if context.ends_clause() => Some((tlp, true)),
        HintKeyword::Request(tlp) => Some((
            tlp,
            is_followed_by_scope_word(context) && (has_only_lead_words_before(context) || is_in_capitals(context.term)),
        )),
        HintKeyword::Stamp(tlp) if is_phrase => Some((tlp, is_phrase_used_as_marking(context))),
        HintKeyword::Stamp(tlp) => Some((tlp, (is_whole && context.ends_clause()) || is_word_used_as_marking(context))),
        HintKeyword::WeakStamp(tlp) if is_common_word_marking(context, context.find_subject()) => Some((tlp, true)),
        _ => None,
    }
}

/// Whether the words after a term name the public as its audience.
fn names_public_audience(context: TermContext<'_>) -> bool {
    split_words(context.sentence_part_after_term())
        .take(AUDIENCE_WORDS_MAX)
        .any(|word| belongs_to_word_class(word, ContextWord::Public))
}

/// Whether nothing but words such as "please" and "strictly" precede the term in its clause.
fn has_only_lead_words_before(context: TermContext<'_>) -> bool {
    split_words(context.clause_part_before_term()).all(|word| belongs_to_word_class(word, ContextWord::Lead))
}

/// Whether a word such as "outside" or "this" follows the term.
fn is_followed_by_scope_word(context: TermContext<'_>) -> bool {
    context.next_word().is_some_and(|word| {
        belongs_to_word_class(word, ContextWord::Continuation) || belongs_to_word_class(word, ContextWord::This)
    })
}

/// Whether a phrase such as "for internal use only" is used as a stamp.
fn is_phrase_used_as_marking(context: TermContext<'_>) -> bool {
    let ends = context.ends_clause();
    (has_only_lead_words_before(context) && (ends || is_followed_by_scope_word(context)))
        || (is_in_capitals(context.term) && ends)
}

/// Whether one word is used as a stamp: "Example Corp Confidential", "strictly confidential", "Confidential report".
fn is_word_used_as_marking(context: TermContext<'_>) -> bool {
    let is_capitalised = |word: &str| !word.starts_with(|first: char| first.is_ascii_lowercase());
    let is_heading = is_capitalised(context.term) && split_words(context.clause_part_before_term()).all(is_capitalised);
    let is_stressed = has_only_lead_words_before(context)
        && !context.begins_clause()
        && context.sentence_part_before_term() == context.clause_part_before_term();

    let mut rest = split_words(context.sentence_part_after_term());
    let is_title = is_heading
        && rest.next().is_some_and(|word| belongs_to_word_class(word, ContextWord::Document))
        && rest.next().is_none();
    is_title || (context.ends_clause() && (is_heading || is_stressed || is_in_capitals(context.term)))
}

/// Whether a common word is used as a stamp: `INTERNAL` alone or in brackets, or "this report is internal".
fn is_common_word_marking(context: TermContext<'_>, subject: Option<StatementSubject>) -> bool {
    let is_alone = context.before.chars().chain(context.after.chars()).all(|c| " \t#*/=!".contains(c));
    let is_tag = context.before.ends_with('[') && context.after.starts_with(']');
    let describes_document = subject == Some(StatementSubject::Document) && context.ends_clause();
    describes_document || (is_in_capitals(context.term) && (is_alone || is_tag))
}

/// Whether a term in a sentence is a restriction, unlike in "steals confidential data" or "the families do not share code".
fn restricts_in_sentence(term: HintKeyword, context: TermContext<'_>, is_phrase: bool) -> bool {
    let previous = split_words(context.clause_part_before_term()).next_back();
    // "TLP:RED means named recipients only" explains a label.
    if split_words(context.clause_part_before_term())
        .rev()
        .take(2)
        .any(|word| belongs_to_word_class(word, ContextWord::Means))
        && context.sentence_part_before_term().contains("TLP")
    {
        return false;
    }

    let object = if matches!(term, HintKeyword::Request(_)) { context.next_word() } else { previous };
    let is_predicate = previous
        .is_some_and(|word| belongs_to_word_class(word, ContextWord::Link) && word != "a" && word != "and")
        || context.ends_clause() && !context.after.starts_with(',');
    let is_specific = is_phrase || term != HintKeyword::Stamp(Tlp::Amber);
    (is_specific || is_predicate)
        && !context.is_part_of_name()
        && !object.is_some_and(|word| belongs_to_word_class(word, ContextWord::Unrelated))
}

/// Whether it is in a string that a YARA rule searches for, such as a line of a ransom note.
fn is_in_yara_string(context: TermContext<'_>) -> bool {
    let Some((_, string)) = context.before.rsplit_once('$') else { return false };
    let value =
        string.trim_start_matches(|c| is_alphanumeric_or_non_ascii(c) || c == '_').trim_start().strip_prefix('=');
    value.and_then(|value| value.trim_start().strip_prefix('"')).is_some_and(|inside| !inside.contains('"'))
}

pub(super) fn is_bracketed(context: TermContext<'_>) -> bool {
    [('(', ')'), ('[', ']')]
        .iter()
        .any(|(open, close)| context.before.ends_with(*open) && context.after.starts_with(*close))
}

/// Whether a colour restricts without the word TLP. Orange is also a network operator.
pub(super) fn restricts_without_tlp_prefix(colour: Tlp, written: &str) -> bool {
    colour >= Tlp::Amber && !written.eq_ignore_ascii_case("orange")
}

/// Whether the word for a victim introduces one: "Victim: Example Ltd", "the victim is host.example". `below` is the next line.
pub(super) fn introduces_victim(context: TermContext<'_>, below: &str) -> bool {
    if context.is_in_url() || is_in_yara_string(context) {
        return false;
    }

    let is_verb = |word: &&str| ["is", "was", "are", "ist", "est"].contains(word);
    if let Some(verb) = context.next_word().filter(is_verb) {
        let named = context.after.split_once(verb).and_then(|(_, rest)| rest.split_whitespace().next());
        return named.is_some_and(has_address_or_hash);
    }

    is_victim_heading_with_value(context, below)
}

/// Whether the term is in a heading whose value, after the colon or in the line `below`, identifies a victim.
fn is_victim_heading_with_value(context: TermContext<'_>, below: &str) -> bool {
    let Some((name, value)) = context.sentence_part_after_term().split_once([':', '=']) else { return false };
    let value = if value.contains(is_alphanumeric_or_non_ascii) { value } else { below };

    let is_heading = split_words(name.split('(').next().unwrap_or_default())
        .all(|word| belongs_to_word_class(word, ContextWord::Subject));
    is_heading
        && names_victim(&[context.clause_part_before_term(), context.term].concat())
        && (is_victim_name(context.term, value) || value.split_whitespace().take(2).any(has_address_or_hash))
}

/// Whether the value after a word for a victim is the name of an organisation.
fn is_victim_name(term: &str, value: &str) -> bool {
    // Reports list the countries and sectors of "victims", and name the organisation of a "victim".
    let is_singular = ["victim", "opfer", "betroffener", "victime"].iter().any(|word| word.eq_ignore_ascii_case(term));
    is_singular
        && !split_words(value).all(|word| belongs_to_word_class(word, ContextWord::Generic))
        && split_words(value).next().is_some_and(|word| word.starts_with(|c: char| c.is_ascii_uppercase()))
}
