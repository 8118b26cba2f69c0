//! Takes the values out of pasted text.

use std::collections::HashSet;

use cresset_interop::observable::in_text;

use crate::resolve::is_plain_text_value;

const SEPARATORS: [char; 4] = [' ', '\t', ',', ';'];
/// A line of up to this many words may be one value, such as a file name.
const PHRASE_WORDS_MAX: usize = 4;

/// Extracts the distinct values from pasted text: one per line, or the indicators within a list or sentence.
pub fn extract_values(text: &str) -> Vec<String> {
    take_distinct(text.lines().flat_map(extract_line_values), usize::MAX)
}

/// The value of a log's field such as `dstip=192.0.2.7`. Any other text is returned as it is.
pub(crate) fn strip_key(word: &str) -> &str {
    let Some((key, value)) = word.split_once('=') else { return word };
    let is_key = key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    if is_key && !is_plain_text_value(value.trim_end_matches(SEPARATORS)) { value } else { word }
}

pub(crate) fn extract_line_values(line: &str) -> Vec<String> {
    let line = String::from_iter(line.split_inclusive(SEPARATORS).map(strip_key));
    let line = line.trim();
    let words: Vec<&str> = line.split(SEPARATORS).filter(|word| !word.is_empty()).collect();
    if words.len() <= 1 || !is_plain_text_value(line) {
        vec![line.trim_end_matches([',', ';']).to_owned()]
    } else if !words.iter().copied().any(is_plain_text_value) {
        words.into_iter().map(str::to_owned).collect()
    } else {
        let mentioned: Vec<String> = in_text(line).map(|found| found.to_string()).collect();
        let whole = (mentioned.is_empty() || words.len() <= PHRASE_WORDS_MAX).then(|| line.to_owned());
        whole.into_iter().chain(mentioned).collect()
    }
}

pub(crate) fn take_distinct(values: impl Iterator<Item = String>, limit: usize) -> Vec<String> {
    let mut seen = HashSet::new();
    values.filter(|value| !value.is_empty() && seen.insert(value.clone())).take(limit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_taken_from_lines_lists_and_sentences() {
        assert_eq!(
            extract_values(" evil[.]example,\r\n\n192.0.2.0/24\nevil[.]example"),
            ["evil[.]example", "192.0.2.0/24"]
        );
        assert_eq!(extract_values("192.0.2.1, 192.0.2.2;*.evil.example"), ["192.0.2.1", "192.0.2.2", "*.evil.example"]);
        assert_eq!(extract_values("It then talks to 192[.]0[.]2[.]7 every hour."), ["192.0.2.7"]);
        assert_eq!(
            extract_values("dstip=192.0.2.7 url=\"http://a.example/?b=c.example\""),
            ["192.0.2.7", "\"http://a.example/?b=c.example\""]
        );
        assert_eq!(
            extract_values("Hashes: MD5=D41D8CD98F00B204E9800998ECF8427E,IMPHASH=0")[1],
            "d41d8cd98f00b204e9800998ecf8427e"
        );
        assert_eq!(extract_values("sector=energy"), ["sector=energy"]);
        assert_eq!(extract_values("Cozy Bear"), ["Cozy Bear"]);
    }
}
