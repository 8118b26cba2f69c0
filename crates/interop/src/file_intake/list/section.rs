//! What lines without values, such as headings and banners, say about the values below them.

use jiff::Timestamp;

use super::entry::ListValue;
use super::hint::{self, TypeHint, has_any_word, has_word, split_words, states_benign_verdict};
use super::line::{ROLE_WORDS_MAX, is_comment, strip_bullet};
use super::prose::split_key_value;
use super::{cell, labels};
use crate::formats::signs::{self, RestrictionSigns};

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
    /// Otherwise it may be about the attacker's customers, and its values wait for review.
    is_certain: bool,
}

/// The number of `#` or `=` before a heading.
pub(super) fn heading_depth(line: &str) -> usize {
    line.len() - line.trim_start_matches(['#', '=']).len()
}

/// Whether a line without values is a heading.
fn is_title(line: &str) -> bool {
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

    /// Gives a value the role that a heading about victims states or suggests.
    pub(super) fn assign_role(&self, entry: ListValue) -> ListValue {
        match &self.victims {
            Some(heading) if heading.is_certain => entry.into_victim(),
            Some(_) => ListValue { has_unknown_role: !entry.is_digest(), ..entry },
            None => entry,
        }
    }

    /// Reads a heading in a list of indicators, and remembers what it says about the values below it. "MD5 hashes"
    /// gives their type, "Victims" says whose they are, and "Benign files" calls them harmless. Returns whether the
    /// heading names a type or victims, or leaves the values marked as harmless.
    pub(super) fn apply_heading(&mut self, line: &str) -> bool {
        let words = split_words(line);
        let depth = heading_depth(line);
        if explains_count(line) || is_about_upkeep(line) && !self.is_victim_heading(line, &words) {
            return false;
        }

        // Record the type of value that the heading names, and whether it calls them harmless or the attacker's.
        let topic = match TypeHint::from_keywords(&words) {
            // `# Reference: https://…` has its own link, and says nothing about the URLs below it.
            Some(TypeHint::Reference) if is_comment(line) && has_contact(line) => None,
            topic => topic,
        };
        self.update_type_hint(topic);
        self.record_benign_or_attacker_heading(&words);
        if !self.is_benign {
            self.unreported_benign_heading = None;
        } else if is_comment(line) && states_benign_verdict(&words) {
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
            let certain_words = Vec::from_iter(words.iter().filter(|word| !hint::is_uncertain_owner(word)).cloned());
            let is_below_victims = self.victims.as_ref().is_some_and(|heading| heading.is_certain);
            let is_certain = is_below_victims || self.is_victim_heading(line, &certain_words);
            self.victims = Some(VictimHeading { depth, has_subheadings: None, is_certain });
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

        self.is_benign = stays_benign || states_benign_verdict(words);
        self.is_of_attackers = stays_of_attackers || hint::is_attacker_heading(words);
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
            || hint::is_victim_heading(words)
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
        let heading = VictimHeading { depth: 0, has_subheadings: Some(false), is_certain: true };
        self.victims.get_or_insert(heading).is_certain = true;
    }

    pub(super) fn apply_prose_line(&mut self, line: &str) {
        self.mark_content_seen();
        let words = split_words(line);
        self.expects_link = has_any_word(&words, REPORT_WORDS)
            && !line.ends_with('.')
            && !hint::has_hostile_word(&words)
            && !has_contact(line);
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

/// Words for harmless values that feeds also use about themselves.
const UPKEEP: &str = "allowed allowlist allowlisted clean falsepositive falsepositives fp whitelist whitelisted";
const REQUESTS: &str = "contact feedback issue issues melden report reporting request requests send submit";
const CLAIMS: &str = "applied avoid can contain contains could excluded excludes excluding expect few filtered free keep low \
                      may might minimal minimise minimize rate reduce removed risk use without zero";

/// Words with which even a known feed would limit its audience.
const AUDIENCE: &str = "embargo eyes internal keep members nda partners private restricted within";

/// Whether a line of a known feed is a part of its usual banner, which needs no review.
pub(super) fn is_usual_banner(line: &str) -> bool {
    is_comment(line.trim_start()) && !has_any_word(&split_words(line), AUDIENCE)
}

/// Whether a line has a word for harmless values, but says where to report them or how the list is kept.
fn is_about_upkeep(line: &str) -> bool {
    if !states_benign_verdict(&split_words(line)) {
        return false;
    }

    let text: Vec<&str> = line.split_whitespace().filter(|word| !is_contact(word)).collect();
    let words = split_words(&text.join(" "));
    if !states_benign_verdict(&words) {
        return true;
    }

    // A link in brackets is the source of a section.
    let outside_brackets = line.split('(').next().unwrap_or_default();
    let is_request = has_any_word(&words, REQUESTS) && !has_any_word(&words, "from");
    if !has_any_word(&words, UPKEEP) {
        return is_request && has_contact(outside_brackets);
    }
    let is_count = split_key_value(line).is_some_and(|(_, value)| value.replace([',', '.'], "").parse::<u64>().is_ok());
    let is_title = words.len() <= 3 && words.first().is_some_and(|first| first == "false" || has_word(UPKEEP, first));
    let is_claim = has_any_word(&words, CLAIMS) && !line.ends_with(':') && !is_title;
    // Mailboxes are disguised in many ways, but end in their domain.
    let last = text.last().and_then(|word| ListValue::from_word(word, TypeHint::Any));
    let ends_in_domain = last.is_some_and(|value| value.is_host()) && line.ends_with(char::is_alphabetic);
    let is_mailbox = ends_in_domain && !has_any_word(&words, "for from of on under");
    is_mailbox || is_request || is_count || is_claim || has_contact(outside_brackets)
}

/// Whether a line has a URL or a mailbox.
fn has_contact(line: &str) -> bool {
    line.split_whitespace().any(is_contact)
}

fn is_contact(word: &str) -> bool {
    word.contains(['/', '@', '['])
        && ListValue::from_word(word, TypeHint::Any).is_some_and(|value| matches!(value.type_name, "url" | "email-src"))
}

/// Whether a comment explains a column of counts, as `# Targets: number of hosts that were scanned` does.
pub(super) fn explains_count(line: &str) -> bool {
    let Some((key, value)) = split_key_value(line) else { return false };
    line.starts_with('#')
        && has_any_word(&split_words(key), "target targets")
        && value.to_ascii_lowercase().starts_with("number of ")
}

/// Maximum words in a phrase. A longer line is treated as a sentence.
pub(super) const PHRASE_WORDS_MAX: usize = 6;
/// What spreadsheets fill a title row with.
const PADDING: [char; 5] = [',', ';', '"', '\t', ' '];

/// A heading, a comment, prose, or a value that is not understood.
pub(super) struct TextLine<'t> {
    pub(super) text: &'t str,
    /// The number of words, counted to one more than [`PHRASE_WORDS_MAX`].
    pub(super) word_count: usize,
    /// The two sides of `Key: value`.
    pub(super) field: Option<(&'t str, &'t str)>,
    pub(super) signs: RestrictionSigns,
    /// Whether it is a field such as `Sharing: members only`.
    pub(super) states_handling: bool,
    pub(super) is_title: bool,
    /// Whether a comment sign, a heading's markup or a final colon shows that it is not meant as a value.
    pub(super) has_markup: bool,
    pub(super) date: Option<Timestamp>,
    is_mistyped_value: bool,
}

impl<'t> TextLine<'t> {
    /// Analyses a line. `context_signs` are the restriction hints that it has as a part of the whole text.
    pub(super) fn parse(line: &'t str, context_signs: RestrictionSigns) -> Self {
        let text = line.trim_matches(PADDING);
        let word_count = text.split_whitespace().take(PHRASE_WORDS_MAX + 1).count();
        let signs = add_restrictions_stated_in_line(text, word_count, context_signs);

        let field = split_key_value(strip_bullet(text)).filter(|(key, value)| !key.is_empty() && !value.is_empty());
        let handling = field.and_then(|(key, value)| labels::find_restrictions_in_handling_line(key, value));

        let is_mistyped_value = word_count == 1 && text.contains(|c: char| c.is_ascii_digit()) && text.len() > 8
            || !is_comment(line) && field.is_some_and(announces_unreadable_value);
        Self {
            text,
            word_count,
            field,
            signs: signs.and(handling.unwrap_or_default()),
            states_handling: handling.is_some(),
            is_title: is_title(text) && !is_mistyped_value,
            has_markup: is_comment(line) || heading_depth(text) > 0 || text.ends_with(':'),
            date: cell::parse_leading_date(text),
            is_mistyped_value,
        }
    }

    /// Whether the author may have meant the line to list a value.
    pub(super) fn may_contain_unparsed_indicator(&self) -> bool {
        let words = self.text.split_whitespace().take(100);
        let mut values = words.filter_map(|word| ListValue::from_word(word, TypeHint::Any));
        values.any(|value| (value.is_for_detection() && value.type_name != "url") || value.is_defanged)
            || (self.is_mistyped_value && self.date.is_none())
            || !self.text.contains(char::is_alphanumeric)
    }
}

/// Whether a key such as `url` is followed by a dotted word that is no value of any type.
fn announces_unreadable_value((key, value): (&str, &str)) -> bool {
    let is_dotted_word = value.trim_matches('.').contains('.') && !value.contains(char::is_whitespace);
    is_dotted_word
        && TypeHint::from_header_words(&split_words(key)).is_some_and(TypeHint::names_machine_or_mailbox)
        && ListValue::from_word(value, TypeHint::Any).is_none()
}

/// Adds the restrictions that a line states as a stamp or as two cells.
fn add_restrictions_stated_in_line(text: &str, word_count: usize, mut signs: RestrictionSigns) -> RestrictionSigns {
    // A short line can be a stamp such as `** RED **`, so read it like a cell.
    if word_count <= ROLE_WORDS_MAX && signs.is_empty() && !text.to_ascii_lowercase().contains("tlp") {
        signs = signs::in_cell(text.trim_matches(['#', '/', '!', '=', '*', '-', ':', ' ']));
    }

    // A handling field can be two cells, as in `TLP,red`.
    if let Some((key, value)) = text.split_once([',', ';', '\t'])
        && signs::field_kind(key).is_some()
    {
        signs = signs.and(signs::in_field(key, value.trim_matches(PADDING)));
    }
    signs
}
