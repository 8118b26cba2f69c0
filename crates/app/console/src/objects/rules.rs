//! A YARA or Sigma rule: its metadata, the values in it, and its source.

use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::humanise_identifier;

use super::outline::{read_field_text, shorten_to_line, truncate_and_escape_text};

/// Maximum number of metadata fields, and of values, per rule.
const ITEMS_MAX: usize = 16;
const FIELD_CHARS_MAX: usize = 600;
const SOURCE_CHARS_MAX: usize = 20_000;
/// The Sigma metadata keys, in display order.
const SIGMA_KEYS: [&str; 8] =
    ["description", "level", "status", "logsource", "falsepositives", "author", "date", "modified"];

pub(super) struct DetectionRuleView {
    pub(super) name: String,
    pub(super) tlp: Tlp,
    pub(super) meta: Vec<(String, String)>,
    /// The addresses, names and hashes that the rule mentions.
    pub(super) values: Vec<String>,
    pub(super) source: String,
    pub(super) is_cut: bool,
}

impl DetectionRuleView {
    pub(super) fn new(unit: &Unit) -> Self {
        let [name, text, mentions] =
            ["name", "text", "mentions"].map(|key| read_field_text(unit, key).unwrap_or_default());
        let (source, is_cut) = truncate_and_escape_text(text.trim_matches(['\r', '\n']), SOURCE_CHARS_MAX);
        let meta = if unit.type_name == "sigma" { parse_sigma_meta(&source) } else { parse_yara_meta(&source) };
        let meta = meta.into_iter().filter(|(_, value)| !value.is_empty()).take(ITEMS_MAX);
        // Skip UUIDs: a rule's id is not an indicator.
        let values =
            mentions.split_whitespace().filter(|word| !word.contains('-') || uuid::Uuid::try_parse(word).is_err());
        Self {
            name: shorten_to_line(&name, FIELD_CHARS_MAX),
            tlp: unit.marking.tlp,
            meta: meta
                .map(|(key, value)| (humanise_identifier(key), shorten_to_line(&value, FIELD_CHARS_MAX)))
                .collect(),
            values: values.take(ITEMS_MAX).map(str::to_owned).collect(),
            source,
            is_cut,
        }
    }
}

/// Parses only the usual layout of one field per line. That is enough, because the page also shows the source.
fn parse_yara_meta(source: &str) -> Vec<(&str, String)> {
    let section = source.split_once("meta:").map_or("", |(_, rest)| rest).lines().map(str::trim);
    let section = section.take_while(|line| !line.starts_with("strings:") && !line.starts_with("condition:"));
    let fields = section.filter_map(|line| line.split_once('=')).map(|(key, value)| (key.trim(), value.trim()));
    let fields = fields.filter(|(key, _)| key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
    fields.map(|(key, value)| (key, strip_quotes(value).to_owned())).collect()
}

fn parse_sigma_meta(source: &str) -> Vec<(&str, String)> {
    let name = |key: &'static str| match key {
        "logsource" => "log source",
        "falsepositives" => "false positives",
        other => other,
    };
    SIGMA_KEYS.into_iter().filter_map(|key| Some((name(key), read_sigma_value(source, key)?))).collect()
}

/// Reads the value of a top-level YAML key as one line. The items of a list or map are joined with semicolons.
fn read_sigma_value(source: &str, key: &str) -> Option<String> {
    let mut lines = source.lines();
    let first = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?.trim();
    let separator = if first.is_empty() { "; " } else { " " };

    // `|` and `>` only announce a block of text.
    let mut parts = Vec::new();
    if !strip_quotes(first).starts_with(['|', '>']) {
        parts.push(strip_quotes(first));
    }
    for line in lines.take_while(|line| !line.starts_with(char::is_alphabetic)).map(str::trim) {
        if !line.starts_with('#') {
            parts.push(strip_quotes(line.trim_start_matches("- ")));
        }
    }

    parts.retain(|part| !part.is_empty());
    Some(parts.join(separator))
}

fn strip_quotes(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_read_in_both_languages() {
        let yara = "rule a {\n meta:\n  author = \"A = B\"\n  // x = 1\n  score = 70\n strings:\n  $a = \"b\"\n condition: $a }";
        assert_eq!(parse_yara_meta(yara), [("author", "A = B".to_owned()), ("score", "70".to_owned())]);
        let sigma =
            "title: A\ndescription: |\n  One\n  two\nlogsource:\n  product: linux\n  service: sshd\nlevel: 'high'\n";
        let expected = [("description", "One two"), ("level", "high"), ("log source", "product: linux; service: sshd")];
        assert_eq!(parse_sigma_meta(sigma), expected.map(|(key, value)| (key, value.to_owned())));
    }
}
