//! A transport-independent notification. Untrusted text must pass through [`sanitise_text`].

use cresset_hub::text::escape_untrusted;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;
use serde_json::Value;

/// Maximum number of entries in a list, such as matching objects or duty contacts.
const LIST_LINES_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct Notice {
    /// The machine-readable topic name, or `test`.
    pub(crate) topic: String,
    pub(crate) hub: String,
    /// The id of the alert or message.
    pub(crate) id: Option<String>,
    pub(crate) tlp: Tlp,
    pub(crate) is_exercise: bool,
    /// Whether the content is left out, because it is above the channel's ceiling.
    pub(crate) is_withheld: bool,
    /// A summary of the event. Must not contain untrusted text.
    pub(crate) heading: String,
    /// The unmodified machine-readable content, or null.
    pub(crate) content: Value,
    /// Overrides the channel's mail recipients.
    pub(crate) to: Option<String>,
    /// The language of the texts that the notice adds by itself.
    pub(crate) locale: Locale,
    title: String,
    lines: Vec<String>,
}

impl Notice {
    pub(crate) fn new(hub: &str, topic: impl ToString, tlp: Tlp, heading: impl Into<String>) -> Self {
        Self {
            topic: topic.to_string(),
            hub: hub.to_owned(),
            id: None,
            tlp,
            is_exercise: false,
            is_withheld: false,
            heading: heading.into(),
            content: Value::Null,
            to: None,
            locale: Locale::default(),
            title: String::new(),
            lines: Vec::new(),
        }
    }

    pub(crate) fn new_test_notice(hub: &str, channel: &str) -> Self {
        let mut notice = Self::new(hub, "test", Tlp::Clear, "Test notification");
        notice.add_paragraph(format!("The channel {channel} works. No action is needed."));
        notice
    }

    pub(crate) fn mark_content_withheld(&mut self) {
        self.is_withheld = true;
        let text = self.locale.message("mail-withheld").with("tlp", self.tlp).to_string();
        self.add_paragraph(text);
    }

    /// Sets the title from untrusted text.
    pub(crate) fn set_title(&mut self, title: &str) {
        self.title = sanitise_text(title);
    }

    /// Adds a paragraph of trusted text.
    pub(crate) fn add_paragraph(&mut self, text: impl Into<String>) {
        self.lines.extend([String::new(), text.into(), String::new()]);
    }

    /// Adds a `name: value` line with an untrusted value, unless the value is empty.
    pub(crate) fn add_field(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.lines.push(format!("{:<16}{}", format!("{name}:"), sanitise_text(value)));
        }
    }

    /// Adds untrusted text as a quotation, so that it cannot be mistaken for the hub's own.
    pub(crate) fn add_quotation(&mut self, text: &str) {
        self.lines.push(String::new());
        self.lines.extend(text.lines().map(|line| format!("> {}", sanitise_text(&line.replace('\t', "    ")))));
        self.lines.push(String::new());
    }

    /// Adds a list. The caller must pass untrusted text through [`sanitise_text`].
    pub(crate) fn add_list(&mut self, items: &[String]) {
        self.lines.extend(items.iter().take(LIST_LINES_MAX).map(|item| format!("- {item}")));
        if items.len() > LIST_LINES_MAX {
            self.lines.push(format!("- {}", self.locale.message("and-more").with_count(items.len() - LIST_LINES_MAX)));
        }
    }

    /// The TLP label and the heading. FIRST's TLP standard requires the label in a mail's subject.
    pub(crate) fn headline(&self) -> String {
        let exercise = if self.is_exercise { format!("[{}] ", self.locale.text("exercise")) } else { String::new() };
        format!("{exercise}[{}] {}", self.tlp, self.heading)
    }

    pub(crate) fn subject(&self) -> String {
        if self.title.is_empty() { self.headline() } else { self.locale.label(self.headline(), &self.title) }
    }

    /// Plain text, without the headline.
    pub(crate) fn render_body(&self) -> String {
        let exercise = if self.is_exercise { self.locale.text("exercise-note") } else { String::new() };
        let translation_note = self.locale.translation_note().unwrap_or_default();
        let mut lines = vec![exercise.as_str(), "", self.title.as_str(), ""];
        lines.extend(self.lines.iter().map(String::as_str));
        lines.extend(["", translation_note.as_str()]);
        lines.dedup_by(|one, other| one.is_empty() && other.is_empty());
        lines.join("\n").trim().to_owned()
    }

    /// The body, cut after `chars_max` characters or `lines_max` lines. It then says where the rest is.
    pub(crate) fn render_truncated_body(&self, chars_max: usize, lines_max: usize) -> String {
        let mut text = self.render_body();
        let by_chars = text.char_indices().nth(chars_max).map(|(end, _)| end);
        let by_lines = text.match_indices('\n').nth(lines_max.saturating_sub(1)).map(|(end, _)| end);
        if let Some(end) = by_chars.into_iter().chain(by_lines).min() {
            let id = self.id.as_deref().unwrap_or_default();
            text.replace_range(end.., &format!("…\n\nThe console has the rest. {id}"));
        }
        text
    }
}

/// Escapes control characters and defangs values, so that mail and chat clients see no link, mention or header in the text.
pub(crate) fn sanitise_text(text: &str) -> String {
    let words: String = escape_untrusted(text).split_inclusive(' ').map(defang_dots).collect();
    // `=?` would begin an encoded word in a subject (RFC 2047), and `\\` a UNC path.
    words.replace("://", "[://]").replace('@', "[@]").replace("=?", "= ?").replace("\\\\", "\\[\\]")
}

/// Brackets the dots of names and IPv4 addresses, and leaves those of sentences, decimals and abbreviations.
fn defang_dots(word: &str) -> String {
    let parts: Vec<&str> = word.split('.').collect();
    let starts_with_digit = |part: &&&str| part.starts_with(|first: char| first.is_ascii_digit());
    let is_address = parts.iter().skip(1).filter(starts_with_digit).count() >= 3;
    let is_name = parts.iter().skip(1).any(|part| part.chars().take(2).filter(|c| c.is_alphabetic()).count() == 2);

    let mut out = String::with_capacity(word.len());
    for (number, part) in parts.iter().enumerate() {
        if number > 0 {
            out.push_str(if (is_address || is_name) && part.starts_with(char::is_alphanumeric) { "[.]" } else { "." });
        }
        out.push_str(part);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_defanged_and_prose_is_not() {
        for (text, expected) in [
            ("See https://evil.example/a.", "See https[://]evil[.]example/a."),
            ("From 198.51.100.7, by x@evil.example", "From 198[.]51[.]100[.]7, by x[@]evil[.]example"),
            ("www.бук.рф", "www[.]бук[.]рф"),
            ("Version 7.4.1, e.g. at 59.44 N. Done.", "Version 7.4.1, e.g. at 59.44 N. Done."),
            ("a\r\nBcc: b", "a\\u{d}\\u{a}Bcc: b"),
            ("=?utf-8?q?x?=", "= ?utf-8?q?x?="),
        ] {
            assert_eq!(sanitise_text(text), expected);
        }
    }
}
