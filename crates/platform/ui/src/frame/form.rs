//! Submitted forms and query strings, with the errors found in them.

use std::fmt::Display;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::limits::REASON_BYTES_MAX;
use url::form_urlencoded;

use super::error::PageError;

pub(super) const FIELDS_MAX: usize = 10_000;

/// Submitted field values and their validation errors. The field macros of `ui.html` show both.
///
/// As an extractor, it parses the query string.
#[derive(Clone, Debug, Default)]
pub struct FormFields {
    values: Vec<(String, String)>,
    errors: Vec<(String, String)>,
}

impl FormFields {
    /// Reads URL-encoded pairs.
    pub fn decode(encoded: &[u8]) -> Self {
        Self { values: form_urlencoded::parse(encoded).into_owned().take(FIELDS_MAX).collect(), errors: Vec::new() }
    }

    pub(super) fn from_query(uri: &Uri) -> Self {
        Self::decode(uri.query().unwrap_or_default().as_bytes())
    }

    /// Adds a value, to prefill a form.
    pub fn with_value(mut self, name: &str, value: impl Into<String>) -> Self {
        self.values.push((name.to_owned(), value.into()));
        self
    }

    /// Adds several values, such as the ticked boxes of a group.
    pub fn with_values(self, name: &str, values: impl IntoIterator<Item = impl Display>) -> Self {
        values.into_iter().fold(self, |form, value| form.with_value(name, value.to_string()))
    }

    /// Replaces the values of a field.
    pub fn set_value(&mut self, name: &str, value: impl Into<String>) {
        self.take_all(name);
        self.values.push((name.to_owned(), value.into()));
    }

    /// Replaces the values of a field by those that it has in `other`.
    pub fn copy_field(&mut self, other: &Self, name: &str) {
        self.take_all(name);
        self.values.extend(other.values.iter().filter(|(known, _)| known == name).cloned());
    }

    /// Removes a field, and returns its values.
    pub fn take_all(&mut self, name: &str) -> Vec<String> {
        self.values.extract_if(.., |(known, _)| known == name).map(|(_, value)| value).collect()
    }

    /// All fields with their values, in order.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The first value of a field as it was typed; empty if there is none.
    pub fn raw(&self, name: &str) -> &str {
        self.values.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// The first value of a field, trimmed.
    pub fn text(&self, name: &str) -> &str {
        self.raw(name).trim()
    }

    /// The first value of a field, trimmed; `None` if empty.
    pub fn optional_text(&self, name: &str) -> Option<String> {
        Some(self.text(name)).filter(|text| !text.is_empty()).map(str::to_owned)
    }

    /// The content of a text area, trimmed, with the browser's CR LF as LF.
    pub fn text_area(&self, name: &str) -> String {
        self.text(name).replace("\r\n", "\n")
    }

    /// All values of a field, such as a group of check boxes.
    pub fn get_all(&self, name: &str) -> Vec<String> {
        self.values.iter().filter(|(known, _)| known == name).map(|(_, value)| value.clone()).collect()
    }

    /// Whether a field has this value: a box is ticked, or an option chosen.
    pub fn has(&self, name: &str, value: impl Display) -> bool {
        let value = value.to_string();
        self.values.iter().any(|pair| pair.0 == name && pair.1 == value)
    }

    /// The text of a field; records an error if it is empty.
    pub fn require_text(&mut self, name: &str) -> String {
        self.optional_text(name).unwrap_or_else(|| {
            self.add_error(name, "This field is required.");
            String::new()
        })
    }

    /// Parses a field unless it is empty; records the error.
    pub fn parse_field<T, E: Display>(&mut self, name: &str, parse: impl FnOnce(&str) -> Result<T, E>) -> Option<T> {
        parse(&self.optional_text(name)?).map_err(|error| self.add_error(name, error)).ok()
    }

    /// Adds a validation error for a field, or for the whole form if `name` is empty.
    pub fn add_error(&mut self, name: &str, reason: impl Display) {
        self.errors.push((name.to_owned(), reason.to_string()));
    }

    /// Adds a service error to the form, so that the user's input is kept. Not-found and server errors are returned instead.
    pub fn add_service_error(&mut self, name: &str, error: ServiceError) -> Result<(), PageError> {
        if matches!(error.kind, ErrorKind::NotFound | ErrorKind::ReadOnly | ErrorKind::Internal) {
            return Err(error.into());
        }
        self.add_error(name, error.problem().one_line());
        Ok(())
    }

    /// Validates the required field `reason`, which is recorded with an operator action.
    pub fn require_reason(&mut self) -> String {
        let reason = self.require_text("reason");
        if reason.len() > REASON_BYTES_MAX {
            self.add_error("reason", format!("Shorten it to {REASON_BYTES_MAX} bytes."));
        }
        reason
    }

    /// The first error of a field.
    pub fn error(&self, name: &str) -> Option<&str> {
        self.errors.iter().find(|(known, _)| known == name).map(|(_, reason)| reason.as_str())
    }

    pub fn errors(&self) -> &[(String, String)] {
        &self.errors
    }

    /// Whether no error was recorded.
    pub fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }

    /// The status of the page that shows the form.
    pub fn status(&self) -> StatusCode {
        if self.is_valid() { StatusCode::OK } else { StatusCode::UNPROCESSABLE_ENTITY }
    }
}

impl<S: Sync> FromRequestParts<S> for FormFields {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        Ok(Self::from_query(&parts.uri))
    }
}
