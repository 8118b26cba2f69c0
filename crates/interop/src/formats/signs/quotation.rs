//! Recognises restrictive wording that only quotes the attacker, such as a lure's subject or a fake page's text.

use super::context::TermContext;
use super::vocabulary::ContextWord::{Fake, Lure, MailSubject, Medium, Says, Wording, Your};
use super::vocabulary::{is, is_any};
use super::words::{fold, words};

/// Whether a term is quoted from a lure. `is_field` says that the text is one field or cell: in a longer text, `Subject:` may be
/// the text's own.
pub(super) fn is_quoted_lure(context: TermContext<'_>, is_field: bool) -> bool {
    let before = context.sentence_before();
    if before.matches('"').count() % 2 == 1 && context.after.contains('"') {
        let introduction = before.rsplit_once('"').map_or("", |(introduction, _)| introduction);
        // After a separator, the quotation mark is that of a CSV cell.
        let clause = introduction.rsplit([',', '\t', '|']).next().unwrap_or_default();
        if words(clause).any(|word| is(word, Lure)) || introduces(clause, is_field) {
            return true;
        }
    }
    if context.is_followed_by_document() {
        return false;
    }
    let follows_key = before.split_once(':').is_some_and(|(key, text)| introduces(key, is_field) && is_unbroken(text));
    follows_key || reports_speech(context.clause_before())
}

/// Whether the name of a column says that its cells quote a lure: `Subject`, `Page title`.
pub(crate) fn names_quotation(name: &str) -> bool {
    introduces(&fold(name).replace('_', " "), true)
}

fn introduces(key: &str, is_field: bool) -> bool {
    let mut backwards = words(key).rev();
    let Some(last) = backwards.next() else { return false };
    let is_qualified = backwards.next().is_some_and(|word| is_any(word, &[Lure, Fake, Medium]));
    is(last, Lure)
        || is(last, MailSubject) && (is_field || words(key).any(is_deceptive))
        || is(last, Wording) && is_qualified && (is_field || words(key).any(is_deceptive))
        || reports_speech(key)
}

/// "Fake portal says", but not "Phishing victim says".
fn reports_speech(clause: &str) -> bool {
    let mut backwards = words(clause).rev();
    backwards.next().is_some_and(|verb| is(verb, Says))
        && backwards.next().is_some_and(|noun| is_any(noun, &[Lure, Medium, Wording]))
        && words(clause).any(is_deceptive)
}

fn is_deceptive(word: &str) -> bool {
    is(word, Lure) || is(word, Fake)
}

/// Whether an unmarked quotation continues to the end of `text`. A comma ends it, unless the text addresses the target.
fn is_unbroken(text: &str) -> bool {
    let addresses_target = words(text).any(|word| is(word, Your));
    !text.contains(['"', '(', '|', '\t', '#']) && !text.contains(" - ") && (addresses_target || !text.contains(','))
}
