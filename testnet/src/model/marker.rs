//! Markers: the unique words in values and texts, which are found in an output of any format without parsing it.

use std::collections::BTreeSet;
use std::fmt;

const PREFIX: &str = "zqm";
/// Stands between the marker of a text and what it quotes.
const QUOTES: &str = " is about ";
const NO_QUOTE: &str = "the matter";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Marker {
    pub(super) object: u32,
    pub(super) serial: u32,
}

impl Marker {
    pub(super) fn to_domain(self) -> String {
        format!("{self}.example")
    }

    pub(super) fn to_remark(self, quoted: Option<Self>) -> String {
        format!("Remark {self}{QUOTES}{} here", quoted.map_or(NO_QUOTE.to_owned(), Self::to_domain))
    }

    /// All markers in an output. A quoted value counts as its text, and a text whose quote was erased does not count.
    pub(super) fn find_all(mut output: &str) -> BTreeSet<Self> {
        let mut found = BTreeSet::new();
        while let Some(start) = output.find(PREFIX) {
            let Some((marker, rest)) = Self::parse(&output[start..]) else {
                output = &output[start + PREFIX.len()..];
                continue;
            };

            let after_quote = Self::skip_intact_quote(rest);
            if after_quote.is_some() {
                found.insert(marker);
            }
            output = after_quote.unwrap_or(rest);
        }
        found
    }

    /// Skips the quoted value, if any, in the `text` that follows a marker. `None` if the quote was erased.
    fn skip_intact_quote(text: &str) -> Option<&str> {
        let Some(quote) = text.strip_prefix(QUOTES) else { return Some(text) };
        match Self::parse(quote) {
            Some((_, after_quote)) => Some(after_quote),
            None => quote.starts_with(NO_QUOTE).then_some(text),
        }
    }

    fn parse(text: &str) -> Option<(Self, &str)> {
        let (object, rest) = text.strip_prefix(PREFIX)?.split_once('x')?;
        let (serial, rest) = rest.split_once('q')?;
        Some((Self { object: object.parse().ok()?, serial: serial.parse().ok()? }, rest))
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}x{}q", self.object, self.serial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_value_counts_as_its_text() {
        let [value, quoted, note, plain, erased] = [0, 1, 2, 3, 4].map(|serial| Marker { object: 7, serial });
        let without_quote = erased.to_remark(Some(quoted)).replace(&quoted.to_domain(), "[erased]");
        let output =
            ["zqm".to_owned(), value.to_domain(), note.to_remark(Some(quoted)), without_quote, plain.to_remark(None)];

        assert_eq!(Marker::find_all(&output.join(",")), [value, note, plain].into());
    }
}
