//! Tells the banner of a feed from a heading. "Report false positives to …" does not call the values below it harmless.

use super::entry::ListValue;
use super::hint::{TypeHint, has_any_word, has_word, split_words, states_benign_verdict};
use super::line::is_comment;
use super::prose::split_key_value;

/// Words for harmless values that feeds also use about themselves.
const UPKEEP: &str = "allowed allowlist allowlisted clean falsepositive falsepositives fp whitelist whitelisted";
const REQUESTS: &str = "contact feedback issue issues melden report reporting request requests send submit";
const CLAIMS: &str = "applied avoid can contain contains could excluded excludes excluding expect few filtered free keep low \
                      may might minimal minimise minimize rate reduce removed risk use without zero";

/// Words with which even a known feed would limit its audience.
const AUDIENCE: &str = "embargo eyes internal keep members nda partners private restricted within";

/// Whether a line of a known feed is a part of its usual banner, which needs no review.
pub(super) fn is_usual_banner(line: &str) -> bool {
    is_comment(line.trim_start()) && !has_any_word(&split_words(line), AUDIENCE)
}

/// Whether a line has a word for harmless values, but says where to report them or how the list is kept.
pub(super) fn is_about_upkeep(line: &str) -> bool {
    if !states_benign_verdict(&split_words(line)) {
        return false;
    }

    let text: Vec<&str> = line.split_whitespace().filter(|word| !is_contact(word)).collect();
    let words = split_words(&text.join(" "));
    if !states_benign_verdict(&words) {
        return true;
    }

    // A link in brackets is the source of a section.
    let outside_brackets = line.split('(').next().unwrap_or_default();
    let is_request = has_any_word(&words, REQUESTS) && !has_any_word(&words, "from");
    if !has_any_word(&words, UPKEEP) {
        return is_request && has_contact(outside_brackets);
    }
    let is_count = split_key_value(line).is_some_and(|(_, value)| value.replace([',', '.'], "").parse::<u64>().is_ok());
    let is_title = words.len() <= 3 && words.first().is_some_and(|first| first == "false" || has_word(UPKEEP, first));
    let is_claim = has_any_word(&words, CLAIMS) && !line.ends_with(':') && !is_title;
    // Mailboxes are disguised in many ways, but end in their domain.
    let last = text.last().and_then(|word| ListValue::from_word(word, TypeHint::Any));
    let ends_in_domain = last.is_some_and(|value| value.is_host()) && line.ends_with(char::is_alphabetic);
    let is_mailbox = ends_in_domain && !has_any_word(&words, "for from of on under");
    is_mailbox || is_request || is_count || is_claim || has_contact(outside_brackets)
}

/// Whether a line has a URL or a mailbox.
pub(super) fn has_contact(line: &str) -> bool {
    line.split_whitespace().any(is_contact)
}

fn is_contact(word: &str) -> bool {
    word.contains(['/', '@', '['])
        && ListValue::from_word(word, TypeHint::Any).is_some_and(|value| matches!(value.type_name, "url" | "email-src"))
}

/// Whether a comment explains a column of counts, as `# Targets: number of hosts that were scanned` does.
pub(super) fn explains_count(line: &str) -> bool {
    let Some((key, value)) = split_key_value(line) else { return false };
    line.starts_with('#')
        && has_any_word(&split_words(key), "target targets")
        && value.to_ascii_lowercase().starts_with("number of ")
}
