//! The key for a server that the hub downloads from, and how it is kept out of messages.

use std::fmt;

use url::Url;
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// What stands for the key in a URL: as it is written, and as a parsed path has it.
const PLACEHOLDERS: [&str; 2] = ["{key}", "%7Bkey%7D"];
/// A shorter key occurs in messages and signed addresses by chance, so it is recognised only as a whole word.
const DISTINCT_BYTES_MIN: usize = 8;
/// A shorter key could be part of an indicator, which must not be changed.
const MASKED_BYTES_MIN: usize = 16;

/// Checks the use of `{key}` in the `url` of a section.
pub fn check_key_placeholder(url: &Url, has_key_file: bool) -> Result<(), &'static str> {
    if url.authority().contains('{') {
        return Err("`{key}` can stand only in the path or the query of `url`");
    }
    if has_placeholder(url) && !has_key_file {
        return Err("`url` has `{key}`, but the section has no `key_file`");
    }
    Ok(())
}

pub(super) fn has_placeholder(url: &Url) -> bool {
    PLACEHOLDERS.iter().any(|placeholder| url.as_str().contains(placeholder))
}

/// Puts the key into a path or query.
pub(super) fn fill_placeholders(text: &str, key: &str) -> String {
    PLACEHOLDERS.iter().fold(text.to_owned(), |text, placeholder| text.replace(placeholder, &percent_encode(key)))
}

fn percent_encode(key: &str) -> String {
    byte_serialize(key.as_bytes()).collect::<String>().replace('+', "%20")
}

/// Removes a key and the signatures of addresses from text that a server had a say in.
#[derive(Clone, Default)]
pub struct Redactor {
    /// The key as it is, and as a URL has it.
    spellings: Vec<Zeroizing<String>>,
}

impl fmt::Debug for Redactor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Redactor").finish_non_exhaustive()
    }
}

impl Redactor {
    pub(super) fn new(key: &str) -> Self {
        // Of `Bearer TOKEN`, a server repeats only the token.
        let token = key.rsplit(' ').next().unwrap_or(key);
        let mut spellings = vec![Zeroizing::new(token.to_owned()), Zeroizing::new(percent_encode(token))];
        spellings.dedup();
        Self { spellings }
    }

    /// Returns a message without the key, and without the login and query of any URL.
    pub fn redact(&self, message: &str) -> String {
        let redact_word = |word: &str| match word.find("https://").or_else(|| word.find("http://")) {
            Some(start) => {
                let (before, url) = word.split_at(start);
                format!("{before}{}", crate::outbound::redact_url(url))
            }
            None => word.to_owned(),
        };
        self.replace_key(message).split(' ').map(redact_word).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn has_key(&self, text: &str) -> bool {
        self.replace_key(text) != text
    }

    fn replace_key(&self, text: &str) -> String {
        self.spellings.iter().fold(text.to_owned(), |text, key| replace_spelling(&text, key))
    }

    /// Overwrites the key in a file. Banners and error pages repeat the address that was requested.
    pub(super) fn mask_key(&self, file: &mut [u8]) {
        for key in self.spellings.iter().filter(|key| key.len() >= MASKED_BYTES_MIN) {
            let mut rest = &mut *file;
            while let Some(start) = rest.windows(key.len()).position(|window| window == key.as_bytes()) {
                let (found, after) = rest.split_at_mut(start).1.split_at_mut(key.len());
                found.fill(b'x');
                rest = after;
            }
        }
    }
}

fn replace_spelling(text: &str, key: &str) -> String {
    let mut parts = text.split(key);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for after in parts {
        let is_word = !replaced.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric);
        replaced.push_str(if is_word || key.len() >= DISTINCT_BYTES_MIN { "{key}" } else { key });
        replaced.push_str(after);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_loses_the_key_and_signatures() {
        let message = "https://a.example/s3cret%2Fkey/a.json?Signature=x is not for s3cret/key";
        assert_eq!(
            Redactor::new("Bearer s3cret/key").redact(message),
            "https://a.example/{key}/a.json?... is not for {key}"
        );
        assert_eq!(Redactor::new("ab").redact("table /ab/"), "table /{key}/");
    }
}
