//! Finds host names in text, and normalises their case and their Unicode and Punycode spellings.

use std::borrow::Cow;

/// Longest host name (RFC 1035).
const NAME_BYTES_MAX: usize = 253;

/// Returns every host name in a text, in lower-case ASCII (IDNA) form.
pub(super) fn find_host_names(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(is_name_delimiter);
    let names = words.flat_map(|word| word.split("..")).map(|word| word.trim_matches('.'));
    names.filter(|name| name.contains('.')).map(|name| to_ascii_domain(take_last_bytes(name, NAME_BYTES_MAX)))
}

/// Whether a name ends in a file extension that is not a top-level domain: `banner@2x.png` is not an email address.
pub(super) fn has_known_file_extension(name: &str) -> bool {
    #[rustfmt::skip] // A table.
    const EXTENSIONS: [&str; 58] = [
        "apk", "asp", "aspx", "avif", "bat", "bin", "bmp", "cfg", "cmd", "conf", "css", "csv", "dat", "dll", "doc", "docm", "docx",
        "elf", "exe", "gif", "gz", "hta", "htm", "html", "ico", "img", "ini", "iso", "jar", "jpeg", "jpg", "js", "json", "jsp", "lnk",
        "log", "msi", "pdb", "pdf", "php", "png", "rar", "rtf", "scr", "svg", "sys", "tar", "tif", "tiff", "tmp", "txt", "vbs", "webp",
        "xls", "xlsm", "xlsx", "xml", "yml",
    ];
    name.rsplit_once('.').is_some_and(|(_, last)| EXTENSIONS.iter().any(|known| last.eq_ignore_ascii_case(known)))
}

fn is_name_delimiter(c: char) -> bool {
    !c.is_alphanumeric() && !matches!(c, '-' | '.')
}

/// The last `bytes` bytes of a text, extended to a character boundary.
fn take_last_bytes(text: &str, bytes: usize) -> &str {
    text.get(text.floor_char_boundary(text.len().saturating_sub(bytes))..).unwrap_or_default()
}

/// Converts `ministère.example` to `xn--ministre-60a.example`. An invalid name is only lower-cased.
pub(super) fn to_ascii_domain(name: &str) -> String {
    let ascii = if name.is_ascii() { None } else { idna::domain_to_ascii(name).ok() };
    ascii.unwrap_or_else(|| name.to_lowercase())
}

/// The distinct spellings of an identifier, with its domain as given, in Punycode and in Unicode.
pub(super) fn list_spellings(identifier: &str) -> Vec<String> {
    let is_international = !identifier.is_ascii() || identifier.contains("xn--");
    let (mailbox, domain) = identifier.split_at(identifier.rfind('@').map_or(0, |at| at + 1));
    if !is_international || !domain.contains('.') || domain.contains(is_name_delimiter) {
        return vec![identifier.to_owned()];
    }

    let forms = [Cow::Borrowed(domain), to_ascii_domain(domain).into(), idna::domain_to_unicode(domain).0.into()];
    let mut spellings = forms.map(|form| format!("{mailbox}{form}")).to_vec();
    spellings.sort();
    spellings.dedup();
    spellings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_any_spelling() {
        let check =
            |text: &str, expected: &[&str]| assert_eq!(find_host_names(text).collect::<Vec<_>>(), expected, "{text}");
        check("at Mail.Ministry.example.", &["mail.ministry.example"]);
        check("https://user@a.example:443/x.html?y", &["a.example", "x.html"]);
        check("bücher.example", &["xn--bcher-kva.example"]);
        check("BÜCHER.example...and so on", &["xn--bcher-kva.example"]);
        check("no name", &[]);
        assert_eq!(find_host_names(&"a.".repeat(100_000)).next().unwrap().len(), NAME_BYTES_MAX);
    }

    #[test]
    fn an_identifier_is_known_in_both_spellings_of_its_domain() {
        let both = ["jane@bücher.example".to_owned(), "jane@xn--bcher-kva.example".to_owned()];
        assert_eq!(list_spellings("jane@bücher.example"), both);
        assert_eq!(list_spellings("jane@xn--bcher-kva.example"), both);
        assert_eq!(list_spellings("jane@books.example"), ["jane@books.example"]);
        assert_eq!(list_spellings("jürgen müller, dr."), ["jürgen müller, dr."]);
    }
}
