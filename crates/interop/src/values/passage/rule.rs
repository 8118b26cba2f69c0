//! The descriptions, tags and names in the text of a Sigma or YARA rule.
//!
//! Rules were validated at intake, so this avoids a full parse: it reads only metadata, and skips anything unexpected.

use super::{Passage, PassageKind, TopicKind};

pub(super) fn extract_passages(type_name: &str, source: &str) -> Vec<Passage<'static>> {
    let found = match type_name {
        "sigma" => read_sigma_metadata(source),
        "yara" => read_yara_metadata(source),
        _ => Vec::new(),
    };
    let passage = |(place, text): (PassageKind, &str)| {
        let text = text.trim().trim_matches(['"', '\'']);
        (!text.is_empty()).then(|| Passage { place, text: text.to_owned().into() })
    };
    found.into_iter().filter_map(passage).collect()
}

fn read_sigma_metadata(source: &str) -> Vec<(PassageKind, &str)> {
    let description = find_yaml_value(source, "description").trim_start().trim_start_matches(['|', '>', '-', '+']);
    let lines = find_yaml_value(source, "tags").lines().filter_map(|line| line.split('#').next());
    let tags = lines.flat_map(|line| line.split(['[', ']', ','])).map(|tag| tag.trim().trim_start_matches('-'));
    std::iter::once((PassageKind::Description, description)).chain(tags.map(|tag| (PassageKind::Tag, tag))).collect()
}

/// All that follows a key of the outermost mapping, up to the next one.
fn find_yaml_value<'s>(source: &'s str, key: &str) -> &'s str {
    let mut start = None;
    let mut end = 0;
    for line in source.split_inclusive('\n') {
        if start.is_some() && line.starts_with(char::is_alphabetic) {
            break;
        }
        if line.strip_prefix(key).is_some_and(|rest| rest.starts_with(':')) {
            start = Some(end + key.len() + 1);
        }
        end += line.len();
    }
    start.and_then(|start| source.get(start..end)).unwrap_or_default()
}

fn read_yara_metadata(source: &str) -> Vec<(PassageKind, &str)> {
    let is_header = |line: &&str| ["rule ", "private ", "global "].iter().any(|start| line.starts_with(start));
    let header = source.lines().map(str::trim_start).find(is_header).and_then(|line| line.split('{').next());
    let tags = header.and_then(|header| header.split_once(':')).map(|(_, tags)| tags).unwrap_or_default();
    let mut found: Vec<_> = tags.split_whitespace().map(|tag| (PassageKind::Tag, tag)).collect();

    let mut rest = source.split_once("meta:").map(|(_, rest)| rest).unwrap_or_default();
    while let Some((key, value, after)) = parse_yara_field(rest) {
        match classify_yara_field(&key.to_ascii_lowercase()) {
            Some(PassageKind::Description) => found.push((PassageKind::Description, value)),
            Some(place) => found.extend(value.split(',').map(|name| (place, name))),
            None => {}
        }
        rest = after;
    }
    found
}

/// The key and value of the next field of `meta`, and what follows it. `None` at the end of the section.
fn parse_yara_field(text: &str) -> Option<(&str, &str, &str)> {
    let text = skip_whitespace_and_comments(text)?;
    let (key, rest) = text.split_at_checked(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?)?;
    let rest = rest.trim_start().strip_prefix('=')?.trim_start();

    let (value, after) = match rest.strip_prefix('"') {
        Some(quoted) => split_at_closing_quote(quoted)?,
        None => rest.split_once(char::is_whitespace)?,
    };
    Some((key, value, after))
}

/// Returns the text from its first token on. `None` if a comment does not end.
fn skip_whitespace_and_comments(mut text: &str) -> Option<&str> {
    loop {
        text = text.trim_start();
        let comment_end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return Some(text),
        };
        (_, text) = text.split_once(comment_end)?;
    }
}

/// Splits a text at the first quotation mark that no backslash escapes.
fn split_at_closing_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c: char| {
        let is_end = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// YARA prescribes no keys. These are the ones that public rule sets use.
fn classify_yara_field(key: &str) -> Option<PassageKind> {
    Some(match key {
        "description" | "desc" | "comment" => PassageKind::Description,
        "actor" | "threat_actor" | "adversary" => PassageKind::Topic(TopicKind::Actor),
        "malware" | "malware_family" | "malware_name" | "family" | "malpedia_family" | "tool" => {
            PassageKind::Topic(TopicKind::Malware)
        }
        "campaign" => PassageKind::Topic(TopicKind::Campaign),
        "threat_name" | "cve" | "technique" | "attack" => PassageKind::Name,
        "tags" => PassageKind::Tag,
        _ if key.starts_with("mitre") => PassageKind::Name,
        _ => return None,
    })
}
