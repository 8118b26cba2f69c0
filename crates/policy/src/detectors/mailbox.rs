//! Finds email addresses in any script. Scans a bounded window around each `@`, so the cost is linear.

use super::names::has_known_file_extension;

/// Longest name of a mailbox (RFC 5321, section 4.5.3.1.1), and longest domain.
const NAME_CHARS_MAX: usize = 64;
const DOMAIN_CHARS_MAX: usize = 253;

pub(super) fn find_mailboxes(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('@').filter_map(move |(at, _)| parse_mailbox_at(text, at))
}

/// The email address around the `@` at byte `at`, if it is one.
fn parse_mailbox_at(text: &str, at: usize) -> Option<&str> {
    let name = take_suffix_while(text.get(..at)?, NAME_CHARS_MAX, |c| c.is_alphanumeric() || "._%+'-".contains(c));
    // A leading apostrophe is a quotation mark, as in a STIX pattern.
    let name = name.trim_start_matches('\'');

    let domain =
        take_prefix_while(text.get(at + 1..)?, DOMAIN_CHARS_MAX, |c| c.is_alphanumeric() || matches!(c, '-' | '.'));
    let domain = trim_to_domain(domain).filter(|domain| !has_known_file_extension(domain))?;

    let start = at - name.len();
    let before = text.get(..start)?;
    // `https://host/@name@home` is a link to a Fediverse account.
    if name.is_empty() || ends_in_userinfo(before) || before.ends_with("/@") {
        return None;
    }
    text.get(start..=at + domain.len())
}

/// The longest prefix that ends in a top-level domain. Versions such as `left-pad@1.3.0` have none.
fn trim_to_domain(text: &str) -> Option<&str> {
    let mut domain = text.split("..").next()?.trim_end_matches(['.', '-']);
    while let Some((parents, last)) = domain.rsplit_once('.') {
        if last.chars().take(2).filter(|c| c.is_alphabetic()).count() == 2 {
            return (!parents.is_empty()).then_some(domain);
        }
        domain = parents;
    }
    None
}

/// Whether `before` ends inside a URL's userinfo: `https://name:password@host` is not an email address.
fn ends_in_userinfo(before: &str) -> bool {
    let login = take_suffix_while(before, LOGIN_CHARS_MAX, |c| !c.is_whitespace() && !matches!(c, '/' | '?' | '#'));
    before.strip_suffix(login).is_some_and(|scheme| scheme.ends_with("://"))
}

/// Maximum userinfo length, which bounds the backward scan from each `@`.
const LOGIN_CHARS_MAX: usize = 256;

/// The longest suffix of at most `max` characters that all satisfy the predicate.
fn take_suffix_while(text: &str, max: usize, is_of_kind: impl Fn(char) -> bool) -> &str {
    let start = text.char_indices().rev().take(max).take_while(|(_, c)| is_of_kind(*c)).last();
    start.and_then(|(start, _)| text.get(start..)).unwrap_or_default()
}

/// The longest prefix of at most `max` characters that all satisfy the predicate.
fn take_prefix_while(text: &str, max: usize, is_of_kind: impl Fn(char) -> bool) -> &str {
    let end = text.char_indices().take(max).find(|(_, c)| !is_of_kind(*c)).map(|(end, _)| end);
    let end = end.or_else(|| text.char_indices().nth(max).map(|(end, _)| end));
    text.get(..end.unwrap_or(text.len())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mailboxes_are_found_in_any_script() {
        let check =
            |text: &str, expected: &[&str]| assert_eq!(find_mailboxes(text).collect::<Vec<_>>(), expected, "{text}");
        check("to jane@agency.example, joe@x.example.", &["jane@agency.example", "joe@x.example"]);
        check("[email-addr:value = 'o'neil@agency.example']", &["o'neil@agency.example"]);
        check("jürgen@bücher.example", &["jürgen@bücher.example"]);
        check("x@пример.рф", &["x@пример.рф"]);
        check("x@a.xn--p1ai", &["x@a.xn--p1ai"]);
        check("jane@agency.example.5", &["jane@agency.example"]);
        check("jane@agency.example...", &["jane@agency.example"]);
        check("https://x.example/?jane@agency.example", &["jane@agency.example"]);
        check("https://social.example/@analyst@home.example/1111 by jane@agency.example", &["jane@agency.example"]);
        check("https://social.example/@jane.doe/1111", &[]);
        for none in ["left-pad@1.3.0", "@author", "jane@", "jane@localhost", "https://user:secret@evil.example/", "@@@"]
        {
            check(none, &[]);
        }
    }
}
