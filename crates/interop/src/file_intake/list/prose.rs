//! Distinguishes titles, common headings and mail greetings from prose, which needs human review.
//!
//! No word list knows every way to restrict a list. A line therefore passes only if it is recognised as harmless.

use super::entry::ListValue;
use super::hint::{self, TypeHint, has_any_word, has_word, split_words};
use crate::formats::signs;

/// Longer lines are prose.
const HEADING_BYTES_MAX: usize = 200;
/// Unknown words that a part of a heading may have, as the name of a campaign or of malware.
const NAME_WORDS_MAX: usize = 2;
/// What titles and headings are about, besides the types of values.
const TOPICS: &str = "activity adblock advisory analysis appendix apt attack attacks blacklist blocklist botnet campaign \
                      campaigns campagne compromise contents decoy downloader exploit feed fraud implant incident infection \
                      infrastructure kampagne list liste loader lure malspam notes operation overview ransomware rat report \
                      scam scanner scanners scripts smishing spam stealer summary threat traffic trojan wallets wave welle";
/// Filler words, months and weekdays, which any heading may contain.
const GLUE: &str = "a additional an as at by compromised control daily de der des du et fake for from in infected known kw last \
                    new observed on other page recent second seen stage suspicious table the today und used vom von week weekly \
                    with woche utc gmt january february march april may june july august september october november december \
                    jan feb mar apr jun jul aug sep oct nov dec monday tuesday wednesday thursday friday saturday sunday";
/// Keys of lines that describe the list or a value.
const PROPERTIES: &str = "actor author campaign confidence count date datum description entries expires family generated \
                          homepage malware modified name port protocol quelle seen severity size source stand tags threat \
                          title type updated version";
/// Words that are typical of a restriction. They only keep a line from passing as a heading.
const LIMITING: &str = "alleen ask behörden bitte cleared closed donot draft embargo embargoed endast except eyes garder intern \
                        internal interne keep kein keine kun limited member members merci national nda never nicht nie niet no \
                        nodis non not nur only orcon partner partners pas permission please pouze private propin proprietary \
                        releasable restricted secret sensitive seulement solo tylko uniquement unpublished until vain within \
                        you your";
/// Beginnings of adjectives that would otherwise pass as a name: "Vertrauliche Domains".
const LIMITING_STEMS: [&str; 10] =
    ["classifi", "confiden", "fortrol", "geheim", "intern", "konfiden", "poufn", "riserv", "vertrau", "vertrouw"];
/// Greetings, with spaces removed.
const GREETINGS: &str = "bonjour dearall dearcolleagues dearteam goodafternoon goodmorning gutentag hallo hallozusammen hello \
                         helloall helloteam hi hiall hiteam hola sehrgeehrtedamenundherren dzieńdobry dobrýden buongiorno";
const CLOSINGS: &str = "allthebest best bestwishes cheers manythanks sincerely sincerelyyours thanks thanksinadvance \
                        thankyou yoursfaithfully yourssincerely yourstruly danke vielendank lg mfg bienàvous merci \
                        суважение поздрави spozdravem spozdravom mvh μεεκτίμηση atentamente lugupidamisega lemeas \
                        spoštovanjem sspoštovanjem üdvözlettel tisztelettel pagarbiai arcieņu tislijiet pozdrawiam \
                        zpoważaniem atenciosamente custimă curespect";
/// Words that end a short closing formula.
const CLOSING_ENDS: &str = "regards rgds gruß gruss grüße grüßen grüsse grüssen gruesse gruessen cordialement salutations \
                            saludo saludos saluti groet groeten hilsen hälsningar hälsning terveisin cumprimentos pozdrav \
                            pozdrowienia";
const CLOSING_WORDS_MAX: usize = 4;

/// Whether a line opens a mail.
pub(super) fn is_greeting(line: &str) -> bool {
    let joined = split_words(line).concat();
    has_word(GREETINGS, &joined)
}

/// Whether a line closes a mail, also with a name or a second language after it.
pub(super) fn is_mail_sign_off(line: &str) -> bool {
    let (formula, rest) = line.split_once([',', '/', '|']).unwrap_or((line, ""));
    let words = split_words(formula);
    let is_formula = |last: &String| has_word(CLOSING_ENDS, last) || has_word(CLOSINGS, &words.concat());
    // Only a name may follow the closing phrase, so "Thanks, here they are:" does not end the mail.
    let is_name = !rest.trim_start().starts_with(char::is_lowercase) && !line.ends_with(':');
    line.starts_with(char::is_alphabetic)
        && is_name
        && words.len() <= CLOSING_WORDS_MAX
        && words.last().is_some_and(is_formula)
}

/// Whether a text has a word that is typical of a restriction.
pub(super) fn has_restriction_word(text: &str) -> bool {
    let plain = text.split_whitespace().filter(|token| !token.trim_end_matches('.').contains(['.', '/', '\\', '@']));
    plain
        .flat_map(|token| token.split(|c: char| !c.is_alphanumeric()))
        .any(|word| has_word(LIMITING, &word.to_lowercase()))
}

/// Whether a text has at least three words and ends like a sentence, unlike "Example Hosting Ltd.".
pub(super) fn is_sentence(text: &str) -> bool {
    text.ends_with(['.', '!'])
        && text.split_whitespace().skip(1).filter(|word| word.starts_with(char::is_lowercase)).count() >= 2
}

/// Whether an unshared cell or remark needs review. Most are only names and codes, which would swamp the reviewer.
pub(super) fn remark_needs_review(text: &str) -> bool {
    text.contains(' ')
        && text.contains(char::is_lowercase)
        && (has_restriction_word(text) || is_sentence(text))
        && !hint::states_benign_verdict(&split_words(text))
}

/// Whether a line without indicators needs no review: a title, heading, label or greeting. `name` is the file's name.
pub(super) fn needs_no_review(line: &str, name: &str) -> bool {
    if line.len() > HEADING_BYTES_MAX {
        return false;
    }
    if is_greeting(line) || is_only_mail_sign_off(line) {
        return true;
    }

    let tokens: Vec<&str> =
        line.split_whitespace().filter(|token| ListValue::from_word(token, TypeHint::Any).is_none()).collect();
    has_only_harmless_phrases(&tokens.join(" "), name)
}

/// Whether a line is the closing formula of a mail and nothing more.
fn is_only_mail_sign_off(line: &str) -> bool {
    is_mail_sign_off(line) && !line.trim_end_matches(',').contains([',', '/', '|']) && !has_restriction_word(line)
}

/// Whether the key of a text, if it has one, and each phrase after it are harmless headings. `name` is the file's name.
fn has_only_harmless_phrases(text: &str, name: &str) -> bool {
    let is_property = |key: &str| split_words(key).last().is_some_and(|last| has_word(PROPERTIES, last));
    let (key, rest) = split_key_value(text).filter(|(key, _)| is_property(key)).unwrap_or(("", text));
    let mut parts = rest.split([',', ';', '(', ')', '[', ']', '|', '–', '—']).flat_map(|part| part.split(" - "));

    // The name of the malware is often all of a title.
    let is_name = |part: &str| matches!(split_words(part).as_slice(), [word] if split_words(name).contains(word));
    is_harmless_heading(key, true)
        && parts.next().is_none_or(|first| is_harmless_heading(first, !key.is_empty() || is_name(first)))
        && parts.all(|part| is_harmless_heading(part, false))
}

/// Whether a phrase is a harmless heading: all words are known ("C2 domains"), apart from a short name ("Emotet C2 domains").
fn is_harmless_heading(phrase: &str, has_topic: bool) -> bool {
    // Strip words such as "secret" only if they were recognised as a restriction hint.
    let has_sign = !signs::in_cell(phrase).is_empty();
    let has_other_script = phrase.chars().any(|c| c > '\u{52f}' && c.is_alphabetic() || c == '\u{fffd}');
    let text = if has_sign { signs::remove_restriction_and_filler_words(phrase) } else { phrase.to_owned() };
    if has_other_script || has_restriction_word(&text) {
        return false;
    }

    let unknown: Vec<&str> = text.split([' ', '_']).filter(|token| !has_only_known_heading_words(token)).collect();
    if unknown.is_empty() {
        return true;
    }

    // "Indicators for Austria" may be limiting the recipients.
    let all_words = split_words(&text);
    let names_audience = has_any_word(&all_words, "for") && !has_any_word(&all_words, "ioc iocs");
    let ends_like_sentence = phrase.trim_end().ends_with(['.', '!', '?']);
    if names_audience || ends_like_sentence {
        return false;
    }

    (has_topic || all_words.iter().any(|word| is_topic_word(word))) && could_name_campaign_or_malware(&unknown)
}

fn is_topic_word(word: &str) -> bool {
    has_word(TOPICS, word) || hint::indicates_type_or_owner(word) || signs::names_victim(word)
}

fn has_only_known_heading_words(token: &str) -> bool {
    split_words(token).iter().all(|word| {
        word.starts_with(|c: char| c.is_ascii_digit())
            || has_word(GLUE, word)
            || has_word(PROPERTIES, word)
            || hint::is_neutral_header_word(word)
            || is_topic_word(word)
    })
}

/// Whether the unknown words of a heading can be the name of a campaign or of malware.
fn could_name_campaign_or_malware(tokens: &[&str]) -> bool {
    let is_name_part = |token: &&str| {
        token.is_ascii() && !resembles_restriction(token) && (tokens.len() == 1 || token.contains(char::is_uppercase))
    };
    tokens.len() <= NAME_WORDS_MAX && tokens.iter().all(is_name_part)
}

fn resembles_restriction(token: &str) -> bool {
    LIMITING_STEMS.iter().any(|stem| token.to_lowercase().starts_with(stem))
        || !signs::in_cell(&token.to_uppercase()).is_empty()
}

/// Maximum words before the colon in `Command and control IP address: …`.
const PREFIX_WORDS_MAX: usize = 8;

/// `Key: value`, where the key is a few words.
pub(super) fn split_key_value(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once([':', '='])?;
    let is_key =
        !key.ends_with('[') && !value.starts_with("//") && key.split_whitespace().nth(PREFIX_WORDS_MAX).is_none();
    is_key.then(|| (key.trim(), value.trim_start_matches('*').trim()))
}
