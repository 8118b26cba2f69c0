//! Repairs the damage that editors and chat programs do to rule files.

use super::document::FileKind;
use super::{sigma, yara};

const NO_BREAK_SPACE: &str = "\u{a0}";

/// Strips a Markdown code fence, and normalises line ends and spaces. A clean file is unchanged.
pub(super) fn repair_rule_text(kind: FileKind, text: String) -> String {
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
    // DOS ends a file with Ctrl-Z.
    let text = match strip_code_fence(&text).trim_end_matches('\u{1a}') {
        inner if inner.len() < text.len() => inner.to_owned(),
        _ => text,
    };
    // Web pages and PDF files indent with no-break spaces.
    match kind {
        FileKind::Yara if text.contains(NO_BREAK_SPACE) => yara::replace_with_spaces(NO_BREAK_SPACE, &text),
        FileKind::Sigma if text.contains(NO_BREAK_SPACE) => repair_sigma_spaces(text),
        _ => text,
    }
}

/// Replaces no-break spaces in indentation and after keys, if that makes an invalid file valid. In values they may be intended.
fn repair_sigma_spaces(text: String) -> String {
    let is_valid =
        |text: &str| sigma::parse_items(text).is_ok_and(|items| items.iter().all(|it| it.part.fault.is_none()));
    if is_valid(&text) {
        return text;
    }
    let repair = |line: &str| {
        let rest = line.trim_start_matches([' ', '-', '\u{a0}']);
        let after_key = rest.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_|.-".contains(c));
        let value = after_key.strip_prefix(':').map_or(rest, |value| value.trim_start_matches([' ', '\u{a0}']));
        line.strip_suffix(value).unwrap_or_default().replace(NO_BREAK_SPACE, " ") + value
    };
    let repaired: String = text.split_inclusive('\n').map(repair).collect();
    if is_valid(&repaired) { repaired } else { text }
}

pub(super) fn strip_code_fence(text: &str) -> &str {
    let fenced = text.trim().strip_prefix("```").and_then(|rest| rest.strip_suffix("```")?.split_once('\n'));
    // Any other word after the fence could be a label.
    let is_language = |word: &str| ["", "sigma", "yaml", "yml", "yar", "yara"].contains(&&*word.trim().to_lowercase());
    fenced.filter(|(language, _)| is_language(language)).map_or(text, |(_, inner)| inner)
}

/// The kind of rules that a text is probably meant to hold, although no format recognises it.
pub(crate) fn guess_rule_kind(text: &[u8], file_name: Option<&str>) -> Option<FileKind> {
    let text = String::from_utf8_lossy(text);
    let name = file_name.unwrap_or_default().to_lowercase();
    match name.rsplit('.').next() {
        _ if text.contains('\0') => None,
        Some("yar" | "yara") => Some(FileKind::Yara),
        Some("yml" | "yaml") => Some(FileKind::Sigma),
        _ if yara::has_rule(&text) => Some(FileKind::Yara),
        _ => sigma::has_rule_keys(&text).then_some(FileKind::Sigma),
    }
}
