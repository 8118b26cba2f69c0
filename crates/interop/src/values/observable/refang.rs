//! Undoes defanging (rewriting a value so that it cannot be clicked), and removes invisible characters.
//!
//! All spelling rules are here, so that any value that can be published can also be found, guarded and erased.

use std::borrow::Cow;

/// Defanged symbols and their plain forms. In a real URL, such brackets occur only around an IPv6 address (RFC 3986 3.2.2).
const BRACKETED: [(&str, &str); 13] = [
    ("[.]", "."),
    (r"\[.\]", "."),
    ("[/]", "/"),
    ("[//]", "//"),
    ("[dot]", "."),
    ("[:]", ":"),
    ("[://]", "://"),
    ("[@]", "@"),
    ("[at]", "@"),
    ("{.}", "."),
    ("{dot}", "."),
    ("{@}", "@"),
    ("{at}", "@"),
];

/// Forms with round brackets. These are valid in a URL path, so they are not replaced there.
const ROUND: [(&str, &str); 5] = [("(.)", "."), ("(dot)", "."), ("(:)", ":"), ("(@)", "@"), ("(at)", "@")];

/// The characters with which a defanged symbol can start.
const SYMBOL_STARTS: [char; 6] = ['[', '{', '(', '\\', '.', ' '];

/// Defanged schemes and their plain forms. Case is ignored.
const SCHEMES: [(&str, &str); 8] = [
    ("hxxp", "http"),
    ("hxxps", "https"),
    ("h**p", "http"),
    ("h**ps", "https"),
    ("meow", "http"),
    ("meows", "https"),
    ("fxp", "ftp"),
    ("fxps", "ftps"),
];

/// Undoes defanging: `hxxp://evil[.]example`, `user (at) evil{dot}example`, `evil[.example`.
pub(super) fn refang(text: &str) -> String {
    let plain = match text.bytes().any(|byte| matches!(byte, b'[' | b']' | b'{' | b'(' | b'\\')) {
        true => refang_partial_forms(&replace_bracketed_symbols(&join_defanged_value(text))),
        false => text.to_owned(),
    };
    let Some((scheme, rest)) = plain.split_once("://") else { return plain };
    refang_scheme(scheme).map(|scheme| format!("{scheme}://{rest}")).unwrap_or(plain)
}

/// Removes the spaces inside values such as `user [at] evil [.] example`, so that a text can be split into words.
pub fn join_defanged(text: &str) -> Cow<'_, str> {
    if !text.contains(' ') {
        return text.into();
    }
    replace_matched_symbols(text, |rest| {
        let (_, length) = match_bracketed_symbol(rest)?;
        let written = rest.get(..length)?;
        written.contains(' ').then(|| (written.trim(), length))
    })
}

/// As [`join_defanged`] for a text that is not prose, in which `evil[.] example` is one value too.
pub(crate) fn join_defanged_value(text: &str) -> Cow<'_, str> {
    let joined = join_defanged(text);
    if joined.contains("[.] ") { joined.replace("[.] ", "[.]").into() } else { joined }
}

fn refang_partial_forms(text: &str) -> String {
    // Keep the backslash in `?file=..\.env`, unless the host shows that the URL is a regular expression.
    let host = text.split_once("://").map_or(text, |(_, rest)| rest).split(['/', '?', '#']).next().unwrap_or_default();
    let is_escaped = host.contains("\\.");
    replace_matched_symbols(text, |rest| {
        if is_escaped || !rest.starts_with('\\') { match_partially_defanged_symbol(rest) } else { None }
    })
    .into_owned()
}

/// `find` gives the replacement for the start of a text, and how many bytes it replaces.
fn replace_matched_symbols<'t>(text: &'t str, find: impl Fn(&'t str) -> Option<(&'t str, usize)>) -> Cow<'t, str> {
    let mut replaced = String::new();
    let mut done = 0;
    for (at, _) in text.match_indices(SYMBOL_STARTS) {
        if let Some(before) = text.get(done..at)
            && let Some((plain, length)) = text.get(at..).and_then(&find)
        {
            replaced.extend([before, plain]);
            done = at + length;
        }
    }
    if done == 0 { text.into() } else { (replaced + text.get(done..).unwrap_or_default()).into() }
}

/// Restores the symbols that analysts put in brackets so that nobody clicks a malicious address: `evil[.]com`
/// becomes `evil.com`, and `(at)` becomes `@`. Round brackets are valid in the path of a URL, and stay there.
fn replace_bracketed_symbols(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut position = UrlPosition::default();

    for c in text.chars() {
        out.push(c);
        position.advance_past_character(c, &out);

        // Matching at the end of the output also handles nested forms, when their closing bracket arrives.
        let replacement = match c {
            ']' | '}' => match_trailing_defanged_symbol(&out, &BRACKETED),
            ')' if !position.has_path => match_trailing_defanged_symbol(&out, &ROUND),
            _ => None,
        };
        if let Some((start, plain)) = replacement {
            out.truncate(start);
            out.push_str(plain);
        }
    }
    out
}

/// How far a scan has got in a URL. Looking back at each bracket instead would take quadratic time. Replacements
/// keep their slashes, so they do not invalidate it.
#[derive(Default)]
struct UrlPosition {
    has_scheme: bool,
    has_path: bool,
}

impl UrlPosition {
    /// Moves past `last`, the final character of the text `scanned` so far.
    fn advance_past_character(&mut self, last: char, scanned: &str) {
        if !self.has_scheme && last == '/' && scanned.ends_with("://") {
            // The first slash of `://` was taken for the start of a path. Correct that.
            self.has_scheme = true;
            self.has_path = false;
        } else if matches!(last, '/' | '?' | '#') {
            self.has_path = true;
        }
    }
}

/// If the text ends with one of `forms`, returns its offset and replacement.
fn match_trailing_defanged_symbol(text: &str, forms: &[(&str, &'static str)]) -> Option<(usize, &'static str)> {
    forms.iter().find_map(|(fanged, plain)| {
        let start = text.len().checked_sub(fanged.len())?;
        text.get(start..)?.eq_ignore_ascii_case(fanged).then_some((start, *plain))
    })
}

/// The plain form and length of a defanged symbol at the start of the text.
pub(super) fn match_leading_defanged_symbol(text: &str) -> Option<(&'static str, usize)> {
    if !text.starts_with(SYMBOL_STARTS) {
        return None;
    }
    match_bracketed_symbol(text).or_else(|| match_partially_defanged_symbol(text))
}

/// A symbol in brackets, with the spaces around it.
fn match_bracketed_symbol(text: &str) -> Option<(&'static str, usize)> {
    let symbol = Some(text.strip_prefix(' ').unwrap_or(text)).filter(|it| it.starts_with(['[', '{', '(', '\\']))?;
    let starts_with = |form: &str| symbol.get(..form.len()).is_some_and(|start| start.eq_ignore_ascii_case(form));
    let (form, plain) = BRACKETED.iter().chain(&ROUND).find(|(form, _)| starts_with(form))?;

    let is_spaced = symbol.len() < text.len();
    // In `198.51.100.7 (AT) today`, it is Austria's country code.
    if is_spaced && symbol.get(1..3) == Some("AT") {
        return None;
    }

    // Consume a following space only if one precedes the symbol too. In `end[.] Next`, the dot ends a sentence.
    let after = symbol.get(form.len()..)?;
    let after = if is_spaced { after.strip_prefix(' ').unwrap_or(after) } else { after };
    Some((plain, text.len() - after.len()))
}

/// A dot with one bracket or escaped as in a regular expression, and the `[s]` of `hxxp[s]://`.
fn match_partially_defanged_symbol(text: &str) -> Option<(&'static str, usize)> {
    if text.starts_with("[s]:") || text.starts_with("[s][:") {
        return Some(("s", "[s]".len()));
    }
    let after = text.strip_prefix("[.").or_else(|| text.strip_prefix(".]"));
    (text.starts_with("\\.") || after?.starts_with(char::is_alphanumeric)).then_some((".", 2))
}

/// The quotation marks of plain text, and those that word processors put in their place.
pub(super) fn is_quotation_mark(c: char) -> bool {
    matches!(c, '"' | '\'' | '`' | '‘'..='‟' | '«' | '»' | '‹' | '›')
}

/// A text without the white space and the pair of quotation marks around it.
pub fn strip_quotes(text: &str) -> &str {
    let text = text.trim();
    text.strip_prefix(is_quotation_mark).and_then(|rest| rest.strip_suffix(is_quotation_mark)).map_or(text, str::trim)
}

/// A word without the quotation marks, brackets, emphasis and punctuation around it.
pub(crate) fn strip_surrounding_marks(word: &str) -> &str {
    let is_mark = |c: char| is_quotation_mark(c) || matches!(c, '<' | '>');
    let word =
        if word.ends_with("::") { word } else { word.trim_end_matches([',', ';', ':', '.']) }.trim_matches(is_mark);
    let pairs = [("**", "**"), ("++", "++"), ("(", ")"), ("[", "]"), ("*", "*")];
    let inner = pairs.iter().find_map(|(open, close)| word.strip_prefix(open)?.strip_suffix(close));
    let word = inner.unwrap_or(word).trim_matches(is_mark);
    word.strip_prefix('\\').filter(|rest| rest.starts_with("http")).unwrap_or(word)
}

/// Like [`strip_surrounding_marks`], but treats an asterisk as a wildcard. `None` if there is nothing to strip.
pub(super) fn try_strip_surrounding_marks(text: &str) -> Option<&str> {
    // A quotation mark that remains ends the value earlier, as in a row of CSV.
    Some(strip_surrounding_marks(text).trim())
        .filter(|inner| inner.len() < text.len() && !inner.contains('"') && !text.contains('*'))
}

pub(super) fn refang_scheme(word: &str) -> Option<&'static str> {
    SCHEMES.iter().find(|(fanged, _)| word.eq_ignore_ascii_case(fanged)).map(|(_, plain)| *plain)
}

/// Removes invisible characters and surrounding white space. Control characters count as white space.
///
/// Zero-width joiners are kept in non-ASCII text, where they can be significant (RFC 5892 A.1 and A.2).
pub(super) fn strip_invisible_and_trim(text: &str) -> String {
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return text.to_owned();
    }
    let joins = text.chars().any(|c| !(folds_to_ascii(c) || is_invisible(c) || c.is_control() || c.is_whitespace()));
    let seen = text.chars().filter(|c| !is_format_control(*c) && (joins || !is_zero_width_join_control(*c)));
    let seen: String = seen.map(|c| if c.is_control() || c.is_whitespace() { ' ' } else { c }).collect();
    seen.trim().to_owned()
}

/// ASCII, or the Kelvin sign, whose lower case is ASCII.
fn folds_to_ascii(c: char) -> bool {
    c.is_ascii() || c == '\u{212a}'
}

fn is_zero_width_join_control(c: char) -> bool {
    matches!(c, '\u{200c}' | '\u{200d}')
}

/// Soft hyphens, zero-width spaces, marks and overrides of the writing direction, byte-order marks.
fn is_format_control(c: char) -> bool {
    matches!(c,
        '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

pub(crate) fn is_invisible(c: char) -> bool {
    is_format_control(c) || is_zero_width_join_control(c)
}

#[cfg(test)]
mod tests {
    use cresset_test_support::growth::assert_linear;

    use super::*;

    #[test]
    fn non_ascii_white_space_does_not_preserve_a_joiner() {
        assert_eq!(strip_invisible_and_trim("ev\u{200d}il.example\u{a0}"), "evil.example");
        assert_eq!(strip_invisible_and_trim("\u{200d}\u{80}"), "");
    }

    #[test]
    fn defanging_is_undone_where_it_can_be_nothing_else() {
        let check = |text: &str, plain: &str| {
            assert_eq!(refang(text), plain, "{text}");
            assert_eq!(refang(plain), plain, "again: {text}");
        };
        check("hxxp://evil[.]example/a", "http://evil.example/a");
        check("hXXps[://]evil[dot]example", "https://evil.example");
        check("meow://evil{.}example", "http://evil.example");
        check("h**p[:]//evil(dot)example", "http://evil.example");
        check("user[at]evil(.)example", "user@evil.example");
        check("198[.]51[.]100[.]7", "198.51.100.7");
        check("evil[[.]]example", "evil.example");
        check("http://evil.example/f(dot)html", "http://evil.example/f(dot)html");
        check("http[://]evil(dot)example/f(dot)html", "http://evil.example/f(dot)html");
        check("evil(.)example?f(.)html", "evil.example?f(.)html");
        check("http://[2001:db8::1]/", "http://[2001:db8::1]/");
        check(r"hxxp://evil[.]example/?f=..\.env", r"http://evil.example/?f=..\.env");
        check(r"http://evil\.example/a\.php", "http://evil.example/a.php");
        check("evil[.] example [...] more", "evil.example [...] more");
        check("hxxp and [dot", "hxxp and [dot");
    }

    /// Looking back at each bracket would take minutes.
    #[test]
    fn a_megabyte_of_brackets_takes_linear_time() {
        for bracket in [")", "]", "}", "(.)", "/(.)", "[://]"] {
            assert_linear(bracket, 1 << 20, |bytes| drop(refang(&bracket.repeat(bytes / bracket.len()))));
        }
    }

    #[test]
    fn what_nobody_sees_is_dropped() {
        let check = |text: &str, seen: &str| assert_eq!(strip_invisible_and_trim(text), seen, "{text:?}");
        check(" \u{feff}evil\u{200b}.exam\u{ad}ple\n", "evil.example");
        check("198.51\u{200d}.100.7", "198.51.100.7");
        check("\u{202e}elpmaxe.live", "elpmaxe.live");
        check("a\tb", "a b");
        // Removing the joiner would change this Persian name.
        check("نامه\u{200c}ای", "نامه\u{200c}ای");
    }
}
