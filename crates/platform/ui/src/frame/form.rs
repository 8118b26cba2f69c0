//! Submitted forms and query strings, with the errors found in them.
//!
//! A form carries the version that it was opened on, so that it overwrites nothing that its sender has not seen. A
//! version has a short digest of each field. The macro `ui::version` sends it with the form.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::limits::REASON_BYTES_MAX;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use url::form_urlencoded::{self, Serializer};

use super::http::PageError;

pub(super) const FIELDS_MAX: usize = 10_000;

/// The field that holds the version.
pub(super) const OPENED: &str = "opened";
/// How much of a colleague's text a refusal quotes.
const QUOTED_BYTES_MAX: usize = 4_000;
const DIGEST_BYTES: usize = 6;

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

    /// Marks the fields as those that are stored now.
    pub fn with_version(mut self) -> Self {
        self.set_value(OPENED, encode_version(&self));
        self
    }

    /// Whether the form says which version it was opened on.
    pub fn has_version(&self) -> bool {
        self.pairs().any(|(name, _)| name == OPENED)
    }

    /// The submitted fields that the person has changed.
    pub fn list_edited_fields(&self) -> BTreeSet<String> {
        let opened = decode_version(self);
        let submitted = digest_fields(self);
        let names = self.pairs().map(|(name, _)| name);
        names.filter(|name| submitted.get(*name) != opened.get(*name)).map(str::to_owned).collect()
    }

    /// Adds an error if one of the fields `names` has changed in `stored` since the form was opened.
    ///
    /// The form keeps what the person has typed, and takes the other changes. It is then up to date, so sending it again succeeds.
    pub fn refuse_if_stale(&mut self, stored: &Self, names: &[&str]) {
        let current = digest_fields(stored);
        let submitted = digest_fields(self);

        // A script need not say what it has seen.
        let opened = if self.has_version() { decode_version(self) } else { current.clone() };

        let mut changed = BTreeSet::new();
        for &name in names {
            if current.get(name) == opened.get(name) || current.get(name) == submitted.get(name) {
                continue;
            }

            // The fields of a table's rows are named by their column, and then by their row.
            changed.insert(name.split(['-', ':']).next().unwrap_or(name).replace('_', " "));
            if submitted.get(name) == opened.get(name) {
                self.copy_field(stored, name);
            } else {
                self.add_error(name, describe_conflict(&stored.get_all(name).join(", ")));
            }
        }

        if !changed.is_empty() {
            let changed = Vec::from_iter(changed).join(", ");
            let remedy = "Check the form, and send it again.";
            self.add_error("", format!("Somebody has changed this since you opened it: {changed}. {remedy}"));
        }
        self.set_value(OPENED, encode_version(stored));
    }
}

impl<S: Sync> FromRequestParts<S> for FormFields {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        Ok(Self::from_query(&parts.uri))
    }
}

type Digests = BTreeMap<String, String>;

fn describe_conflict(stored: &str) -> String {
    if stored.is_empty() {
        return "somebody has emptied this. Your entry would fill it again.".to_owned();
    }
    let quoted = stored.get(..stored.floor_char_boundary(QUOTED_BYTES_MAX)).unwrap_or_default();
    let rest = if quoted.len() < stored.len() { "…" } else { "" };
    format!("this is now “{quoted}{rest}”, which you would replace.")
}

pub(super) fn encode_version(fields: &FormFields) -> String {
    Serializer::new(String::new()).extend_pairs(digest_fields(fields)).finish()
}

fn decode_version(fields: &FormFields) -> Digests {
    form_urlencoded::parse(fields.raw(OPENED).as_bytes()).into_owned().collect()
}

/// Leaves out what a browser changes by itself: line endings, the order of ticked boxes, and whether an empty field is sent.
fn digest_fields(fields: &FormFields) -> Digests {
    let mut values = BTreeMap::<&str, BTreeSet<String>>::new();
    for (name, value) in fields.pairs().filter(|(name, value)| *name != OPENED && !value.trim().is_empty()) {
        values.entry(name).or_default().insert(value.trim().replace("\r\n", "\n"));
    }

    let digest = |values: BTreeSet<String>| {
        let digest = Sha256::digest(Vec::from_iter(values).join("\0"));
        HEXLOWER.encode(digest.get(..DIGEST_BYTES).unwrap_or_default())
    };
    values.into_iter().map(|(name, values)| (name.to_owned(), digest(values))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["title", "text", "to"];

    const AT_FIRST: &str = "title=Wiper&text=One%0Atwo&to=EE&to=LU";

    fn fields(encoded: &str) -> FormFields {
        FormFields::decode(encoded.as_bytes())
    }

    fn submit(typed: &str, stored: &str) -> FormFields {
        let mut form = fields(typed).with_value(OPENED, fields(AT_FIRST).with_version().raw(OPENED));
        form.refuse_if_stale(&fields(stored), &NAMES);
        form
    }

    #[test]
    fn a_form_is_accepted_if_it_overwrites_nothing() {
        assert!(submit("title=New&text=", AT_FIRST).is_valid());
        assert!(submit("title=Same&text=One%0D%0Atwo&to=LU&to=EE", "title=Same&text=One%0Atwo&to=EE&to=LU").is_valid());
        assert!(submit(AT_FIRST, &format!("{AT_FIRST}&unrelated=1")).is_valid());
    }

    #[test]
    fn a_stale_form_keeps_its_edits_takes_the_others_and_says_which() {
        let stored = "title=Theirs&text=Corrected&to=EE";
        let form = submit("title=Mine&text=One%0D%0Atwo&to=LU&to=EE", stored);
        assert_eq!((form.raw("title"), form.raw("text")), ("Mine", "Corrected"));
        assert_eq!(form.get_all("to"), ["EE"]);
        assert!(form.error("title").unwrap().contains("“Theirs”") && form.error("text").is_none());
        assert!(form.error("").unwrap().contains(": text, title, to."));

        let mut again = form.pairs().fold(FormFields::default(), |again, (name, value)| again.with_value(name, value));
        assert!(again.list_edited_fields().contains("title") && !again.list_edited_fields().contains("text"));
        again.refuse_if_stale(&fields(stored), &NAMES);
        assert!(again.is_valid());
    }
}
