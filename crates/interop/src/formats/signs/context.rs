//! The text around a keyword such as "confidential". Every method reads a bounded number of bytes.

use std::ops::Range;

use super::vocabulary::ContextWord::{Fake, Lure, MailSubject, Medium, Says, Wording, Your};
use super::vocabulary::{
    ContextWord, belongs_to_any_word_class, belongs_to_word_class, has_address_or_hash, is_alphanumeric_or_non_ascii,
    normalise_accents_and_lookalikes, slice, split_words,
};

/// Bytes of context read on each side of a keyword.
const REACH: usize = 160;
/// Maximum linking words between a subject and the term.
const LINKS_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatementSubject {
    Part,
    Document,
}

/// A keyword such as "confidential", with the text before and after it on its line.
#[derive(Clone, Copy)]
pub(super) struct TermContext<'t> {
    pub(super) before: &'t str,
    pub(super) term: &'t str,
    pub(super) after: &'t str,
}

impl<'t> TermContext<'t> {
    pub(super) fn new(text: &'t str, term: Range<usize>) -> Self {
        let before = slice(text, text.ceil_char_boundary(term.start.saturating_sub(REACH))..term.start);
        let after = slice(text, term.end..text.floor_char_boundary(term.end + REACH));
        Self {
            before: before.rsplit(['\n', '\r']).next().unwrap_or_default(),
            term: slice(text, term),
            after: after.split(['\n', '\r']).next().unwrap_or_default(),
        }
    }

    pub(super) fn sentence_part_before_term(self) -> &'t str {
        [". ", "! ", "? ", ";"].into_iter().fold(self.before, |text, end| text.rsplit(end).next().unwrap_or_default())
    }

    pub(super) fn sentence_part_after_term(self) -> &'t str {
        [". ", "! ", "? ", ";"].into_iter().fold(self.after, |text, end| text.split(end).next().unwrap_or_default())
    }

    /// The words before it, back to any punctuation.
    pub(super) fn clause_part_before_term(self) -> &'t str {
        let clause =
            self.sentence_part_before_term().rsplit(|c| ",:|()[]{}<>#*/=\"\t\\".contains(c)).next().unwrap_or_default();
        clause.rsplit("- ").next().unwrap_or_default()
    }

    pub(super) fn begins_clause(self) -> bool {
        !self.clause_part_before_term().contains(is_alphanumeric_or_non_ascii)
    }

    /// The word that follows with only spaces between.
    pub(super) fn next_word(self) -> Option<&'t str> {
        let rest = self.after.trim_start_matches(' ');
        if rest.starts_with(is_alphanumeric_or_non_ascii) { split_words(rest).next() } else { None }
    }

    pub(super) fn ends_clause(self) -> bool {
        self.next_word().is_none()
    }

    /// Whether the term is alone on its line or next to an indicator, which rules out that it is being defined.
    pub(super) fn is_alone_or_beside_identifier(self) -> bool {
        let sides = [self.before, self.after];
        !sides.iter().any(|side| side.contains(is_alphanumeric_or_non_ascii))
            || sides.into_iter().any(has_address_or_hash)
    }

    /// Whether it is part of a longer name or path, as in `confidential.doc`.
    pub(super) fn is_part_of_name(self) -> bool {
        let mut before = self.before.chars().rev();
        let mut after = self.after.chars();
        let joins = |mark: Option<char>, next: Option<char>| {
            mark.is_some_and(|mark| "./\\@_-".contains(mark)) && next.is_some_and(is_alphanumeric_or_non_ascii)
        };
        joins(before.next(), before.next()) || joins(after.next(), after.next())
    }

    pub(super) fn is_in_url(self) -> bool {
        let word = self.before.rsplit(|c: char| c.is_whitespace() || ",;|\"()<>".contains(c)).next();
        word.is_some_and(|it| it.contains("://"))
    }

    /// What the term refers to, judging by preceding words such as "this document is marked" or "keep it".
    pub(super) fn find_subject(self) -> Option<StatementSubject> {
        let mut words = split_words(self.sentence_part_before_term()).rev().peekable();
        let is_link = |word: &&str| {
            belongs_to_word_class(word, ContextWord::Link) || belongs_to_word_class(word, ContextWord::Filler)
        };
        let links = std::iter::from_fn(|| words.next_if(is_link)).take(LINKS_MAX).count();
        let noun = words.next()?;

        // A heading such as "Document classification:".
        let is_heading = words.peek().is_none() && links > 0;
        let is_pointed_at = belongs_to_word_class(noun, ContextWord::This)
            || words.take(2).any(|word| belongs_to_word_class(word, ContextWord::This));
        if belongs_to_word_class(noun, ContextWord::Document) && (is_pointed_at || is_heading) {
            Some(StatementSubject::Document)
        } else if belongs_to_word_class(noun, ContextWord::This)
            || (belongs_to_word_class(noun, ContextWord::Part) && is_pointed_at)
        {
            Some(StatementSubject::Part)
        } else {
            None
        }
    }

    /// Whether "this document" or the like follows, as in "do not share this report".
    pub(super) fn is_followed_by_document_reference(self) -> bool {
        let mut words = split_words(self.sentence_part_after_term());
        words.next().is_some_and(|word| belongs_to_word_class(word, ContextWord::This))
            && words.next().is_some_and(|word| belongs_to_word_class(word, ContextWord::Document))
    }
}

/// Whether a term is quoted from a lure. `is_field` says that the text is one field or cell: in a longer text, `Subject:` may be
/// the text's own.
pub(super) fn is_quoted_lure(context: TermContext<'_>, is_field: bool) -> bool {
    let before = context.sentence_part_before_term();
    if before.matches('"').count() % 2 == 1 && context.after.contains('"') {
        let introduction = before.rsplit_once('"').map_or("", |(introduction, _)| introduction);
        // After a separator, the quotation mark is that of a CSV cell.
        let clause = introduction.rsplit([',', '\t', '|']).next().unwrap_or_default();
        if split_words(clause).any(|word| belongs_to_word_class(word, Lure)) || introduces_quotation(clause, is_field) {
            return true;
        }
    }
    if context.is_followed_by_document_reference() {
        return false;
    }
    let follows_key = before
        .split_once(':')
        .is_some_and(|(key, text)| introduces_quotation(key, is_field) && is_unbroken_quotation(text));
    follows_key || is_reported_speech(context.clause_part_before_term())
}

/// Whether the name of a column says that its cells quote a lure: `Subject`, `Page title`.
pub(crate) fn is_lure_text_column_header(name: &str) -> bool {
    introduces_quotation(&normalise_accents_and_lookalikes(name).replace('_', " "), true)
}

fn introduces_quotation(key: &str, is_field: bool) -> bool {
    let mut backwards = split_words(key).rev();
    let Some(last) = backwards.next() else { return false };
    let is_qualified = backwards.next().is_some_and(|word| belongs_to_any_word_class(word, &[Lure, Fake, Medium]));
    belongs_to_word_class(last, Lure)
        || belongs_to_word_class(last, MailSubject) && (is_field || split_words(key).any(is_lure_or_fake_word))
        || belongs_to_word_class(last, Wording)
            && is_qualified
            && (is_field || split_words(key).any(is_lure_or_fake_word))
        || is_reported_speech(key)
}

/// "Fake portal says", but not "Phishing victim says".
fn is_reported_speech(clause: &str) -> bool {
    let mut backwards = split_words(clause).rev();
    backwards.next().is_some_and(|verb| belongs_to_word_class(verb, Says))
        && backwards.next().is_some_and(|noun| belongs_to_any_word_class(noun, &[Lure, Medium, Wording]))
        && split_words(clause).any(is_lure_or_fake_word)
}

fn is_lure_or_fake_word(word: &str) -> bool {
    belongs_to_word_class(word, Lure) || belongs_to_word_class(word, Fake)
}

/// Whether an unmarked quotation continues to the end of `text`. A comma ends it, unless the text addresses the target.
fn is_unbroken_quotation(text: &str) -> bool {
    let addresses_target = split_words(text).any(|word| belongs_to_word_class(word, Your));
    !text.contains(['"', '(', '|', '\t', '#']) && !text.contains(" - ") && (addresses_target || !text.contains(','))
}
