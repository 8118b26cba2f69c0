//! Finds TLP and PAP labels and restrictions without a label, such as "do not share", and distinguishes markings from mere mentions.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::object::marking::Tlp;

use super::RestrictionSigns;
use super::context::{StatementSubject, TermContext};
use super::names::names_victim;
use super::vocabulary::{
    ContextWord, HintKeyword, belongs_to_word_class, find_colour_at, find_keyword, has_address_or_hash,
    is_alphanumeric_or_non_ascii, is_in_capitals, next_word, slice, split_words,
};

/// Maximum filler words between a scheme's name and its colour.
const FILLERS_MAX: usize = 4;
const COLOUR_REACH: usize = 96;
/// Bytes after a label in which its definition is looked for.
const DEFINITION_REACH: usize = 300;
/// The number of distinct colours from which a text counts as an enumeration or legend.
pub(super) const LEGEND_COLOURS_MIN: usize = 3;

pub(super) struct LabelMatch {
    pub(super) signs: RestrictionSigns,
    pub(super) end: usize,
    /// The label's level if an explanation follows, as in a TLP legend: "TLP:RED: for named recipients only".
    pub(super) defined: Option<Tlp>,
    /// Whether the label marks this text even if it appears inside a TLP legend.
    pub(super) is_marking: bool,
}

/// Reads a label such as `TLP:AMBER` or `PAP:RED` in free text, and judges whether it restricts that text or is
/// only being talked about. `scheme` is the byte range of the word `TLP` or `PAP`, and `is_in_list` says that the
/// text comes from a list of indicators. Returns `None` if no label begins there.
pub(super) fn read_label(text: &str, scheme: Range<usize>, is_pap: bool, is_in_list: bool) -> Option<LabelMatch> {
    let Some((colour, end)) = find_following_colour(text, scheme.end) else {
        return if is_pap { None } else { read_tlp_without_colour(text, scheme, is_in_list) };
    };

    // A label marks the text if it stands alone, or if its sentence says what it applies to.
    let context = TermContext::new(text, scheme.start..end);
    let subject = context.find_subject();
    let is_alone = context.begins_clause() && context.ends_clause();
    let is_marking = is_alone || subject.is_some();

    let signs = if is_only_mentioned(context, colour, is_marking) {
        RestrictionSigns::default()
    } else if is_pap {
        classify_pap_label(colour, is_alone)
    } else {
        classify_tlp_label(colour, context, subject)
    };

    // "This report is TLP:RED" covers the whole document.
    let is_about_document = subject == Some(StatementSubject::Document) && colour > Tlp::Clear && !signs.is_empty();

    // "TLP:RED: for named recipients only" may be part of a legend that explains the colours.
    let defined = (subject.is_none() && is_followed_by_definition(text, context, colour, end)).then_some(colour);
    Some(LabelMatch { signs: RestrictionSigns { is_about_document, ..signs }, end, defined, is_marking })
}

/// A PAP (what readers may do with the information) that relaxes the default counts only if it stands alone.
fn classify_pap_label(colour: Tlp, is_alone: bool) -> RestrictionSigns {
    if is_alone || colour >= Tlp::Amber {
        RestrictionSigns::from_pap_colour(colour)
    } else {
        RestrictionSigns::default()
    }
}

/// The clearer the use of a TLP label, the more weight its colour gets.
fn classify_tlp_label(colour: Tlp, context: TermContext<'_>, subject: Option<StatementSubject>) -> RestrictionSigns {
    let begins_clause = context.begins_clause();
    if begins_clause && context.ends_clause() {
        // This can serve as the label of an element that has none.
        RestrictionSigns::from_label(colour)
    } else if begins_clause || subject.is_some() || ends_title_or_row(context) {
        // This can only make the handling stricter.
        RestrictionSigns::from_stated_tlp(colour)
    } else {
        // A colour in running text is only a suspicion.
        RestrictionSigns::from_suspected_tlp(colour)
    }
}

/// Reads a `TLP` that no colour follows. An unreadable label may mean the strictest level.
fn read_tlp_without_colour(text: &str, scheme: Range<usize>, is_in_list: bool) -> Option<LabelMatch> {
    let context = TermContext::new(text, scheme.clone());
    let signs = match read_nonstandard_tlp_label(context) {
        Some(signs) => signs,
        None if has_unreadable_colour(context, is_in_list) => RestrictionSigns::from_suspected_tlp(Tlp::Red),
        None => return None,
    };
    Some(LabelMatch { signs, end: scheme.end, defined: None, is_marking: true })
}

/// Whether a label ends a title or row, unlike a sentence.
fn ends_title_or_row(context: TermContext<'_>) -> bool {
    !context.after.contains(|c| is_alphanumeric_or_non_ascii(c) || ".?".contains(c))
}

/// Whether the text speaks about a label, instead of applying it.
fn is_only_mentioned(context: TermContext<'_>, colour: Tlp, is_marking: bool) -> bool {
    context.is_in_url()
        || is_negated(context)
        || is_in_tlp_level_enumeration(context, colour)
        || (!is_marking && !ends_title_or_row(context) && is_only_explained(context))
        || context.next_word().is_some_and(|word| belongs_to_word_class(word, ContextWord::Name))
}

/// The colour that follows the name of a scheme, and where it ends.
fn find_following_colour(text: &str, mut at: usize) -> Option<(Tlp, usize)> {
    let near = slice(text, 0..text.floor_char_boundary(at + COLOUR_REACH));
    for _ in 0..=FILLERS_MAX {
        let word = next_word(near, at)?;
        if [". ", ", ", "\n\n"].iter().any(|end| slice(near, at..word.start).contains(end)) {
            return None;
        }

        // A permissive colour on the next line must not replace an illegible one.
        let gap = slice(near, at..word.start);
        let skips_symbols = gap.split_once('\n').is_some_and(|(rest, _)| rest.contains(['?', '*']) && rest != ":**");
        match find_colour_at(near, &word) {
            Some((Tlp::Clear | Tlp::Green, _)) if skips_symbols => return None,
            None if belongs_to_word_class(slice(near, word.clone()), ContextWord::Filler) => at = word.end,
            colour => return colour,
        }
    }
    None
}

/// `tlp:ex:chr`, `RED (TLP)`, or an unreadable label such as `TLP:PURPLE` and `tlp = 3`.
fn read_nonstandard_tlp_label(context: TermContext<'_>) -> Option<RestrictionSigns> {
    if context.after.get(..":ex:chr".len()).is_some_and(|rest| rest.eq_ignore_ascii_case(":ex:chr")) {
        return Some(RestrictionSigns { chatham_house: true, ..RestrictionSigns::default() });
    }

    if context.before.ends_with('(')
        && context.after.starts_with(')')
        && let Some(HintKeyword::Colour(colour)) = split_words(context.before).next_back().and_then(find_keyword)
    {
        return Some(RestrictionSigns::from_stated_tlp(colour));
    }

    let value = find_assigned_word(context)?;
    (may_be_unknown_level(value) && !context.is_in_url()).then(|| RestrictionSigns::from_suspected_tlp(Tlp::Red))
}

/// Finds the word after the `:` or `=` that follows a term, with only spaces and quotes in between.
fn find_assigned_word(context: TermContext<'_>) -> Option<TermContext<'_>> {
    let value = context.after.trim_start_matches([' ', '"', '\'']).strip_prefix([':', '='])?;
    let word = next_word(value, 0).filter(|word| slice(value, 0..word.start).chars().all(|c| " \"'".contains(c)))?;
    Some(TermContext::new(value, word))
}

/// Whether a word is a whole value, and neither a further key nor a word such as "none".
fn may_be_unknown_level(value: TermContext<'_>) -> bool {
    // A number counts even if words follow, because a YARA rule can be on one line: `tlp = 3 strings:`.
    let is_whole =
        value.ends_clause() && !value.is_part_of_name() || value.term.bytes().all(|byte| byte.is_ascii_digit());
    is_whole && !value.after.starts_with(':') && !belongs_to_word_class(value.term, ContextWord::Nothing)
}

/// Whether `TLP:` is followed by garbled text or, in a list, by any word that is not a colour.
fn has_unreadable_colour(context: TermContext<'_>, is_in_list: bool) -> bool {
    let Some(value) = context.after.trim_start_matches([' ', '*']).strip_prefix(':') else { return false };
    let Some(first) = value.split([' ', '\t', ',', ';', '"', '|']).find(|token| !token.is_empty()) else {
        return false;
    };
    let is_blank = first == "-"
        || value.contains(is_alphanumeric_or_non_ascii)
            && split_words(value).all(|word| belongs_to_word_class(word, ContextWord::Nothing));
    let is_explained = first.contains("://") || first.eq_ignore_ascii_case("traffic");
    // Folding turns symbols and other scripts into asterisks.
    let is_garbled = context.term == "TLP" && (!first.is_ascii() || first.contains(['?', '*']));
    (is_in_list || is_garbled) && !is_blank && !is_explained && !context.is_in_url()
}

/// Whether the label is negated: "This is not TLP:RED", "no longer TLP:AMBER".
fn is_negated(context: TermContext<'_>) -> bool {
    split_words(context.clause_part_before_term())
        .next_back()
        .is_some_and(|word| belongs_to_word_class(word, ContextWord::Denial))
}

/// Whether the label is part of an enumeration: "TLP:RED, TLP:AMBER and TLP:GREEN".
fn is_in_tlp_level_enumeration(context: TermContext<'_>, colour: Tlp) -> bool {
    let belongs = |word: &&str| {
        belongs_to_word_class(word, ContextWord::Conjunction)
            || matches!(find_keyword(word), Some(HintKeyword::Tlp | HintKeyword::Pap | HintKeyword::Colour(_)))
    };
    let before = split_words(context.sentence_part_before_term()).rev().take_while(belongs);
    let others = before.chain(split_words(context.sentence_part_after_term()).take_while(belongs)).filter_map(|word| {
        match find_keyword(word) {
            Some(HintKeyword::Colour(colour)) => Some(colour),
            _ => None,
        }
    });
    others.chain([colour]).collect::<BTreeSet<_>>().len() >= LEGEND_COLOURS_MIN
}

/// Whether a sentence only explains a label ("TLP:RED means ...") and does not apply it to this text or to an indicator.
fn is_only_explained(context: TermContext<'_>) -> bool {
    let before = context.sentence_part_before_term();
    let after = context.sentence_part_after_term();
    let points_here =
        split_words(after).any(|word| ["this", "below", "following"].iter().any(|it| it.eq_ignore_ascii_case(word)));
    let mut following = split_words(after);
    let is_general = match (following.next(), following.next()) {
        _ if points_here => return false,
        (Some(verb), _) if belongs_to_word_class(verb, ContextWord::Means) => return true,
        (Some(noun), Some(verb)) => {
            belongs_to_word_class(noun, ContextWord::Document) && belongs_to_word_class(verb, ContextWord::Modal)
        }
        _ => false,
    };
    (is_general || split_words(before).any(|word| belongs_to_word_class(word, ContextWord::Discussion)))
        && !has_address_or_hash(before)
        && !has_address_or_hash(after)
}

/// Whether a definition follows. A label that has indicators beside or below it heads a section instead.
fn is_followed_by_definition(text: &str, context: TermContext<'_>, colour: Tlp, end: usize) -> bool {
    if !context.begins_clause() || has_address_or_hash(context.before) {
        return false;
    }
    let following = slice(text, end..text.floor_char_boundary(end + DEFINITION_REACH));
    let definition = following.split("TLP").next().unwrap_or_default();
    split_words(definition).any(|word| belongs_to_word_class(word, ContextWord::Definition))
        && (colour < Tlp::Amber || !has_address_or_hash(definition))
}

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
