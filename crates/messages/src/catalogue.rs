//! The messages of one language, and their variables.

use std::fmt::{self, Display, Formatter};
use std::sync::{Arc, LazyLock};

use fluent_bundle::concurrent::FluentBundle;
use fluent_bundle::{FluentArgs, FluentResource, FluentValue};
use fluent_syntax::ast::Entry;
use unic_langid::LanguageIdentifier;

pub(crate) const ENGLISH_TAG: &str = "en";
pub(crate) const ENGLISH_SOURCE: &str = include_str!("../catalogues/en.ftl");
pub(crate) const SHIPPED: [(&str, &str); 3] = [
    (ENGLISH_TAG, ENGLISH_SOURCE),
    ("de", include_str!("../catalogues/de.ftl")),
    ("fr", include_str!("../catalogues/fr.ftl")),
];

/// The shipped English catalogue, on which all others fall back.
pub(crate) static ENGLISH: LazyLock<Arc<Catalogue>> = LazyLock::new(|| Arc::new(Catalogue::new(ENGLISH_TAG, None)));

const NARROW_SPACE: char = '\u{202f}';

pub(crate) struct Catalogue {
    pub(crate) tag: String,
    /// The operator's file, if there is one.
    pub(crate) operator_source: Option<String>,
    pub(crate) ids: Vec<String>,
    pub(crate) group_separator: char,
    bundle: FluentBundle<FluentResource>,
}

impl Catalogue {
    /// Builds the catalogue of a language. The operator's messages replace the shipped ones. Invalid entries are skipped.
    pub(crate) fn new(tag: &str, operator_source: Option<String>) -> Self {
        let language: LanguageIdentifier = tag.parse().unwrap_or_default();
        let shipped = SHIPPED.into_iter().find(|(shipped, _)| *shipped == language.language.as_str());
        let mut bundle = FluentBundle::new_concurrent(vec![language]);
        // Isolation marks would end up in subjects, terminals and JSON.
        bundle.set_use_isolating(false);

        let mut ids = Vec::new();
        for source in shipped.map(|(_, source)| source.to_owned()).into_iter().chain(operator_source.clone()) {
            let resource = FluentResource::try_new(source).unwrap_or_else(|(valid_part, _)| valid_part);
            ids.extend(resource.entries().filter_map(|entry| match entry {
                Entry::Message(message) => Some(message.id.name.to_owned()),
                _ => None,
            }));
            bundle.add_resource_overriding(resource);
        }

        let mut catalogue = Self { tag: tag.to_owned(), operator_source, ids, group_separator: ',', bundle };
        catalogue.install_number_format();
        catalogue
    }

    /// Formats a message, or says why it cannot be formatted. `None` if the catalogue lacks it.
    pub(crate) fn try_format(&self, id: &str, arguments: Option<&FluentArgs<'_>>) -> Option<Result<String, String>> {
        let pattern = self.bundle.get_message(id)?.value()?;
        let mut errors = Vec::new();
        let text = self.bundle.format_pattern(pattern, arguments, &mut errors).into_owned();
        Some(errors.first().map_or(Ok(text), |error| Err(error.to_string())))
    }

    pub(crate) fn format(&self, id: &str, arguments: Option<&FluentArgs<'_>>) -> Option<String> {
        self.try_format(id, arguments)?.ok()
    }

    /// Fluent takes a plain function as a formatter, so each separator has one of its own.
    fn install_number_format(&mut self) {
        let stated = self.format("group-separator", None);
        match stated.as_deref() {
            None | Some(",") => self.set_group_separator::<','>(),
            Some(".") => self.set_group_separator::<'.'>(),
            Some("'" | "’") => self.set_group_separator::<'’'>(),
            Some(_) => self.set_group_separator::<NARROW_SPACE>(),
        }
    }

    fn set_group_separator<const SEPARATOR: char>(&mut self) {
        self.group_separator = SEPARATOR;
        self.bundle.set_formatter(Some(|value, _| match value {
            FluentValue::Number(number) => Some(group_digits(number.value as u64, SEPARATOR)),
            _ => None,
        }));
    }
}

pub(crate) fn group_digits(number: u64, separator: char) -> String {
    let digits = number.to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(separator);
        }
        grouped.push(digit);
    }
    grouped
}

/// An unsigned integer or a reference to one, because templates may pass either.
pub trait Count {
    /// Its value.
    fn to_count(&self) -> u64;
}

impl Count for u64 {
    fn to_count(&self) -> u64 {
        *self
    }
}

impl Count for usize {
    fn to_count(&self) -> u64 {
        *self as u64
    }
}

impl<T: Count> Count for &T {
    fn to_count(&self) -> u64 {
        T::to_count(self)
    }
}

/// A message that is formatted when it is displayed. The result is plain text, and variables are inserted unchanged.
#[must_use]
pub struct Message<'a> {
    catalogue: &'a Catalogue,
    id: &'a str,
    arguments: FluentArgs<'a>,
}

impl<'a> Message<'a> {
    pub(crate) fn new(catalogue: &'a Catalogue, id: &'a str) -> Self {
        Self { catalogue, id, arguments: FluentArgs::new() }
    }

    /// Sets a variable to a text.
    pub fn with(mut self, name: &'a str, value: impl Display) -> Self {
        self.arguments.set(name, value.to_string());
        self
    }

    /// Sets a variable to a number, which is written with the language's separator and can select a plural form.
    pub fn with_number(mut self, name: &'a str, value: impl Count) -> Self {
        self.arguments.set(name, value.to_count());
        self
    }

    /// Sets the variable `$count`.
    pub fn with_count(self, value: impl Count) -> Self {
        self.with_number("count", value)
    }

    /// The text, in English if the catalogue lacks it. `None` if there is no such message.
    pub(crate) fn find_text(&self) -> Option<String> {
        let format = |catalogue: &Catalogue| catalogue.format(self.id, Some(&self.arguments));
        format(self.catalogue).or_else(|| format(&ENGLISH))
    }
}

impl Display for Message<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let text = self.find_text();
        debug_assert!(text.is_some(), "the message `{}` is unknown, or lacks a variable", self.id);
        out.write_str(text.as_deref().unwrap_or(self.id))
    }
}
