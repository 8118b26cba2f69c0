//! What the headings above a line say about its values: their type, that they are harmless, or that they are victims.

use super::hint::{self, TypeHint, has_any_word, split_words};
use super::line::{ROLE_WORDS_MAX, is_comment, strip_bullet};
use super::prose::split_key_value;
use super::{banner, category};
use crate::formats::signs;

/// Maximum words in a heading that has neither markup nor a colon.
const TITLE_WORDS_MAX: usize = 8;
/// A sentence with one of these announces the link below it.
const REPORT_WORDS: &str = "analysis article available blog blogpost details paper post report whitepaper";

#[derive(Default)]
pub(super) struct SectionContext {
    hint: TypeHint,
    pub(super) is_benign: bool,
    /// The comment that called the values harmless, until the publisher is told. It may only be a part of a banner.
    pub(super) unreported_benign_heading: Option<String>,
    victims: Option<VictimHeading>,
    /// Whether the heading calls the values the attacker's.
    pub(super) is_of_attackers: bool,
    /// Whether the line follows a mail's closing phrase or `-- `.
    pub(super) is_signature: bool,
    /// Whether any content has followed the last heading.
    has_content: bool,
    /// Whether the previous line announces a link, as "Details are in our blog post:" does.
    expects_link: bool,
    /// Whether the last line is an unfinished sentence about URLs, which the next line may complete.
    announces_urls: bool,
}

/// A heading that names victims.
struct VictimHeading {
    /// Its depth in Markdown or AsciiDoc.
    depth: usize,
    /// Whether it has subheadings, such as `IP addresses:`, which then do not end it. Unknown until the next line.
    has_subheadings: Option<bool>,
}

/// The number of `#` or `=` before a heading.
pub(super) fn heading_depth(line: &str) -> usize {
    line.len() - line.trim_start_matches(['#', '=']).len()
}

/// Whether a line without values is a heading.
pub(super) fn is_title(line: &str) -> bool {
    let is_short = line.split_whitespace().nth(TITLE_WORDS_MAX).is_none();
    let is_statement = split_key_value(line).is_some_and(|(key, value)| !key.is_empty() && !value.is_empty());
    line.trim_end_matches('*').ends_with(':')
        || heading_depth(line) > 1
        || is_short && (is_comment(line) || strip_bullet(line).len() == line.len() && !is_statement)
}

impl SectionContext {
    pub(super) const fn hint(&self) -> TypeHint {
        if self.expects_link { TypeHint::Reference } else { self.hint }
    }

    pub(super) const fn is_victim_section(&self) -> bool {
        self.victims.is_some()
    }

    /// Reads a heading in a list of indicators, and remembers what it says about the values below it. "MD5 hashes"
    /// gives their type, "Victims" says whose they are, and "Benign files" calls them harmless. Returns whether the
    /// heading names a type or victims, or leaves the values marked as harmless.
    pub(super) fn apply_heading(&mut self, line: &str) -> bool {
        let words = split_words(line);
        let depth = heading_depth(line);
        if banner::explains_count(line) || banner::is_about_upkeep(line) && !self.is_victim_heading(line, &words) {
            return false;
        }

        // Record the type of value that the heading names, and whether it calls them harmless or the attacker's.
        let topic = match TypeHint::from_keywords(&words) {
            // `# Reference: https://…` has its own link, and says nothing about the URLs below it.
            Some(TypeHint::Reference) if is_comment(line) && banner::has_contact(line) => None,
            topic => topic,
        };
        self.update_type_hint(topic);
        self.record_benign_or_attacker_heading(&words);
        if !self.is_benign {
            self.unreported_benign_heading = None;
        } else if is_comment(line) && hint::states_benign_verdict(&words) {
            self.unreported_benign_heading = Some(line.to_owned());
        }

        // A mail's signature can say "Malware analyst" and "Website:", so only the clear heading of a list ends it.
        if is_list_heading(line, &words, topic) {
            self.is_signature = false;
        }

        // A heading can end one section of victims, and begin another.
        self.end_victim_section_unless_subheading(&words, topic, depth);
        let names_victims = self.is_victim_heading(line, &words);
        if names_victims {
            self.victims = Some(VictimHeading { depth, has_subheadings: None });
        }

        // Prepare for the lines below. After "Full report:", a URL is a reference and not an indicator.
        self.expects_link = topic.is_none() && line.ends_with(':') && has_any_word(&words, REPORT_WORDS);
        self.announces_urls = false;
        self.has_content = false;
        topic.is_some() || names_victims || self.is_benign
    }

    /// Records whether a heading calls its values harmless, or the attacker's.
    fn record_benign_or_attacker_heading(&mut self, words: &[String]) {
        // `MD5` below `JA3` or `Benign files` only adds to that heading, so it inherits what that says.
        let named_type = TypeHint::from_header_words(words);
        let is_subheading = !self.has_content || (named_type == Some(TypeHint::Digest) && words.len() == 1);
        let stays_benign = self.is_benign && is_subheading && !hint::has_hostile_word(words);
        let stays_of_attackers = self.is_of_attackers && is_subheading && named_type.is_some();

        self.is_benign = stays_benign || hint::states_benign_verdict(words);
        self.is_of_attackers = stays_of_attackers || category::is_attacker_heading(words);
    }

    /// Ends a section of victims at a heading about the attacker, or at one that is not its subheading.
    fn end_victim_section_unless_subheading(&mut self, words: &[String], topic: Option<TypeHint>, depth: usize) {
        let Some(victims) = &mut self.victims else { return };
        let has_subheadings = *victims.has_subheadings.get_or_insert(true);
        let is_peer = depth > 1 && depth <= victims.depth;
        let is_new_topic = topic.is_some() && !has_subheadings && depth <= victims.depth;
        if hint::has_hostile_word(words) || is_peer || is_new_topic {
            self.victims = None;
        }
    }

    fn is_victim_heading(&self, line: &str, words: &[String]) -> bool {
        // A wrapped sentence is not a heading: "These are the URLs that receive data about the" / "compromised system:".
        let continues = self.announces_urls && line.starts_with(char::is_lowercase);
        signs::names_victim(line)
            || category::is_victim_heading(words)
            || !continues && hint::mentions_victim_machines(words)
    }

    /// Takes the type that a heading mentions, unless a heading directly above it was more specific.
    fn update_type_hint(&mut self, topic: Option<TypeHint>) {
        let is_less_specific = match topic {
            None | Some(TypeHint::Any) => self.hint != TypeHint::Reference,
            Some(TypeHint::Digest) => matches!(self.hint, TypeHint::Certificate | TypeHint::Type(_)),
            Some(_) => false,
        };
        if self.has_content || !is_less_specific {
            self.hint = topic.unwrap_or_default();
        }
    }

    /// Reads names such as `login.zip` as hosts, unless a heading gives another type.
    pub(super) fn expect_hosts(&mut self) {
        if self.hint == TypeHint::Any {
            self.hint = TypeHint::Host;
        }
    }

    /// Forgets that a line such as "# File generated daily" seemed to announce files or the names of malware.
    pub(super) fn forget_banner_type(&mut self) {
        if matches!(self.hint, TypeHint::File | TypeHint::Name) {
            self.hint = TypeHint::Any;
        }
    }

    /// Processes a line such as `Victim: Example Ltd`, which that victim's hosts may follow.
    pub(super) fn begin_victim_section(&mut self) {
        self.victims.get_or_insert(VictimHeading { depth: 0, has_subheadings: Some(false) });
    }

    pub(super) fn apply_prose_line(&mut self, line: &str) {
        self.mark_content_seen();
        let words = split_words(line);
        self.expects_link = has_any_word(&words, REPORT_WORDS)
            && !line.ends_with('.')
            && !hint::has_hostile_word(&words)
            && !banner::has_contact(line);
        self.announces_urls =
            TypeHint::from_keywords(&words) == Some(TypeHint::Url) && line.ends_with(char::is_alphabetic);
    }

    /// Processes a file or sheet name, whose last word counts as a heading: `wave_targets`, `c2-certificates`.
    pub(super) fn apply_sheet_name(&mut self, name: &str) {
        let words = split_words(name);
        let Some(last) = words.last() else { return };
        if words.len() <= ROLE_WORDS_MAX && signs::names_victim(name) {
            self.apply_heading(name);
        } else if signs::names_victim(last)
            && last.ends_with('s')
            && !hint::has_hostile_word(&words)
            && words.len() <= 3
        {
            self.apply_heading(last);
        } else if TypeHint::from_header_words(std::slice::from_ref(last)) == Some(TypeHint::Certificate) {
            self.hint =
                TypeHint::from_keywords(&words).filter(|hint| *hint == TypeHint::Certificate).unwrap_or_default();
        }
    }

    pub(super) fn mark_content_seen(&mut self) {
        self.has_content = true;
        self.expects_link = false;
        self.announces_urls = false;
        if let Some(victims) = &mut self.victims {
            victims.has_subheadings.get_or_insert(false);
        }
    }
}

/// Whether a line has both the words and the markup of a heading above indicators.
fn is_list_heading(line: &str, words: &[String], topic: Option<TypeHint>) -> bool {
    let is_plural = words.last().is_some_and(|last| last.ends_with('s') && last != "address");
    let announces_list = hint::has_hostile_word(words) || (topic.is_some() && is_plural);
    announces_list && (line.ends_with(':') || heading_depth(line) > 0)
}
