//! A reader's language and time zone.

use std::fmt::{self, Debug, Display, Formatter};
use std::sync::Arc;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use crate::catalogue::{Catalogue, Count, ENGLISH, ENGLISH_TAG, Message, group_digits};
use crate::error::LocaleError;

/// The length of `2027-03-01`.
const DAY_BYTES: usize = 10;

/// Writes texts, numbers and dates for one reader. The default is the shipped English, in UTC. Cloning is cheap.
#[derive(Clone)]
pub struct Locale {
    catalogue: Arc<Catalogue>,
    zone: Option<TimeZone>,
}

impl Default for Locale {
    fn default() -> Self {
        Self::from_catalogue(Arc::clone(&ENGLISH), None)
    }
}

impl Debug for Locale {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Locale").field(&self.language()).field(&self.time_zone()).finish()
    }
}

impl Locale {
    pub(crate) fn from_catalogue(catalogue: Arc<Catalogue>, time_zone: Option<&str>) -> Self {
        Self { catalogue, zone: time_zone.and_then(|name| TimeZone::get(name).ok()) }
    }

    /// Rebuilds a hub's locale in another process, from its [language](Self::language), [time zone](Self::time_zone) and
    /// [source](Self::operator_source).
    pub fn from_parts(language: Option<&str>, time_zone: Option<&str>, operator_source: Option<String>) -> Self {
        Self::from_catalogue(Arc::new(Catalogue::new(language.unwrap_or(ENGLISH_TAG), operator_source)), time_zone)
    }

    /// The language's tag, such as `de`.
    pub fn language(&self) -> &str {
        &self.catalogue.tag
    }

    /// Whether the language is the default.
    pub fn is_english(&self) -> bool {
        self.language() == ENGLISH_TAG
    }

    /// The name of the time zone, if the reader has one.
    pub fn time_zone(&self) -> Option<&str> {
        self.zone.as_ref()?.iana_name()
    }

    /// The text of the operator's file for this language, if there is one.
    pub fn operator_source(&self) -> Option<&str> {
        self.catalogue.operator_source.as_deref()
    }

    /// The message with an id, to which variables can be added.
    pub fn message<'a>(&'a self, id: &'a str) -> Message<'a> {
        Message::new(&self.catalogue, id)
    }

    /// A message without variables.
    pub fn text(&self, id: &str) -> String {
        self.message(id).to_string()
    }

    /// Joins a label and a text with a colon.
    pub fn label(&self, label: impl Display, text: impl Display) -> String {
        self.message("labelled").with("label", label).with("text", text).to_string()
    }

    /// The remark that the catalogue is model-translated, if it has one.
    pub fn translation_note(&self) -> Option<String> {
        Some(self.text("translation-note")).filter(|note| !note.is_empty())
    }

    /// The name of a word of a vocabulary, such as `energy` of `sector`. An unknown word is written with spaces for hyphens.
    pub fn term(&self, vocabulary: &str, word: impl Display) -> String {
        let word = word.to_string().replace('_', "-");
        let id = format!("{vocabulary}-{word}");
        self.message(&id).find_text().unwrap_or_else(|| word.replace('-', " "))
    }

    /// Translates a stored English text, if it is that of a message whose id begins with `prefix`.
    pub fn translate(&self, prefix: &str, english: &str) -> String {
        let mut ids = ENGLISH.ids.iter().filter(|id| !english.is_empty() && id.starts_with(prefix));
        let id = ids.find(|id| ENGLISH.format(id, None).is_some_and(|text| text == english));
        id.map_or_else(|| english.to_owned(), |id| self.text(id))
    }

    /// The character between groups of three digits.
    pub fn group_separator(&self) -> char {
        self.catalogue.group_separator
    }

    /// Writes an integer, as in `12,345`.
    pub fn format_number(&self, value: impl Count) -> String {
        group_digits(value.to_count(), self.group_separator())
    }

    /// Writes a fraction, as in `2.5`.
    pub fn format_decimal(&self, value: f64) -> String {
        value.to_string().replace('.', &self.text("decimal-separator"))
    }

    /// Writes a day that is given as `2027-03-01`. Any other text is returned unchanged.
    pub fn format_day(&self, day: impl Display) -> String {
        let day = day.to_string();
        match day.parse::<Date>() {
            Ok(date) if day.len() == DAY_BYTES => self.format_date(date),
            _ => day,
        }
    }

    /// The day of a time in the reader's zone, as `2027-03-01`.
    pub fn to_local_day(&self, seconds: u64) -> String {
        to_timestamp(seconds).to_zoned_datetime(self.zone_or_utc()).date().to_string()
    }

    /// Writes POSIX seconds in the reader's zone, as in `2027-03-01 14:05 CET`.
    pub fn format_time(&self, seconds: u64) -> String {
        self.format_timestamp(to_timestamp(seconds))
    }

    /// Writes a time or day as a source stated it. It stays unchanged for a reader without a language or zone.
    pub fn format_stated_time(&self, stated: &str) -> String {
        if self.is_english() && self.zone.is_none() {
            return stated.to_owned();
        }
        stated.parse().map_or_else(|_| self.format_day(stated), |time| self.format_timestamp(time))
    }

    fn format_timestamp(&self, time: Timestamp) -> String {
        let local = time.to_zoned_datetime(self.zone_or_utc());
        let message = self.message("date-time").with("date", self.format_date(local.date()));
        message.with("time", local.strftime("%H:%M")).with("zone", local.strftime("%Z")).to_string()
    }

    fn format_date(&self, date: Date) -> String {
        let message = self.message("date").with("year", date.year());
        message.with("month", format!("{:02}", date.month())).with("day", format!("{:02}", date.day())).to_string()
    }

    fn zone_or_utc(&self) -> TimeZone {
        self.zone.clone().unwrap_or(TimeZone::UTC)
    }
}

/// The name of a time zone as the IANA database spells it.
pub fn resolve_time_zone(asked: &str) -> Result<String, LocaleError> {
    let name = TimeZone::get(asked.trim()).ok().and_then(|zone| zone.iana_name().map(str::to_owned));
    name.ok_or_else(|| LocaleError::TimeZone(asked.to_owned()))
}

fn to_timestamp(seconds: u64) -> Timestamp {
    i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or(Timestamp::MAX)
}
