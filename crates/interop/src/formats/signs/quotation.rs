//! Recognises restrictive wording that only quotes the attacker, such as a lure's subject or a fake page's text.

use super::context::TermContext;
use super::vocabulary::ContextWord::{Fake, Lure, MailSubject, Medium, Says, Wording, Your};
use super::vocabulary::{belongs_to_any_word_class, belongs_to_word_class};
use super::words::{normalise_accents_and_lookalikes, split_words};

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
