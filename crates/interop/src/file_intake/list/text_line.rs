//! What a line without values says by itself, before the lines around it are considered.

use jiff::Timestamp;

use super::entry::ListValue;
use super::hint::{TypeHint, split_words};
use super::line::{ROLE_WORDS_MAX, is_comment, strip_bullet};
use super::prose::split_key_value;
use super::{date, handling, section};
use crate::formats::signs::{self, RestrictionSigns};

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
        let handling = field.and_then(|(key, value)| handling::find_restrictions_in_handling_line(key, value));

        let is_mistyped_value = word_count == 1 && text.contains(|c: char| c.is_ascii_digit()) && text.len() > 8
            || !is_comment(line) && field.is_some_and(announces_unreadable_value);
        Self {
            text,
            word_count,
            field,
            signs: signs.and(handling.unwrap_or_default()),
            states_handling: handling.is_some(),
            is_title: section::is_title(text) && !is_mistyped_value,
            has_markup: is_comment(line) || section::heading_depth(text) > 0 || text.ends_with(':'),
            date: date::parse_leading_date(text),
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
