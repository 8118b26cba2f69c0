//! One message with its variables.

use std::fmt::{self, Display, Formatter};

use fluent_bundle::FluentArgs;

use crate::catalogue::{Catalogue, ENGLISH};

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
