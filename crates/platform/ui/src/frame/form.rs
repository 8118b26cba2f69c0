//! Submitted forms and query strings, with the errors found in them.

use std::fmt::Display;

use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Multipart, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri, header};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::limits::REASON_BYTES_MAX;
use url::form_urlencoded;

use super::error::PageError;
use super::viewer::Viewer;

const FORM_BYTES_MAX: usize = 32 << 20;
const FIELDS_MAX: usize = 10_000;
/// Longest multipart boundary (RFC 2046 section 5.1.1).
const BOUNDARY_BYTES_MAX: usize = 70;

/// Submitted field values and their validation errors. The field macros of `ui.html` show both.
///
/// As an extractor, it parses the query string.
#[derive(Clone, Debug, Default)]
pub struct FormFields {
    values: Vec<(String, String)>,
    errors: Vec<(String, String)>,
}

/// Extracts a URL-encoded or multipart POST form and checks its CSRF token. It does not check the viewer's role.
#[derive(Debug)]
pub struct Form {
    /// Its text fields.
    pub fields: FormFields,
    /// The files that were chosen.
    pub files: Vec<Upload>,
}

/// Extracts the request for a page that may have TLP:RED: the query of a `GET`, or the checked form of a `POST`.
#[derive(Debug)]
pub struct ViewRequest {
    pub fields: FormFields,
    /// True for a `POST` only, so that no link or prefetch can cause a logged read.
    pub opens_red: bool,
}

/// A file in a form.
#[derive(Debug, PartialEq, Eq)]
pub struct Upload {
    /// The name of its field.
    pub field: String,
    /// Its name, as the browser gave it.
    pub name: String,
    /// Its content.
    pub bytes: Vec<u8>,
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

    /// Replaces the values of a field.
    pub fn set_value(&mut self, name: &str, value: impl Into<String>) {
        self.values.retain(|(known, _)| known != name);
        self.values.push((name.to_owned(), value.into()));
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

impl<S: Sync> FromRequest<S> for Form {
    type Rejection = PageError;

    async fn from_request(request: Request, state: &S) -> Result<Self, PageError> {
        let (mut parts, body) = request.into_parts();
        let viewer = Viewer::from_request_parts(&mut parts, state).await?;
        let body = axum::body::to_bytes(body, FORM_BYTES_MAX).await.map_err(|_| {
            let message = format!("The form is incomplete, or larger than {} MiB.", FORM_BYTES_MAX >> 20);
            PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
                .with_hint("Release large files with `cresset publish`.")
        })?;

        let content_type = parts.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let form = match content_type.filter(|value| value.starts_with("multipart/form-data")) {
            Some(content_type) => Self::from_multipart(content_type, body)
                .await
                .ok_or_else(|| PageError::bad_request("The form is malformed."))?,
            None => Self { fields: FormFields::decode(&body), files: Vec::new() },
        };

        viewer.verify_form_token(form.fields.raw("token"))?;
        Ok(form)
    }
}

impl<S: Sync> FromRequest<S> for ViewRequest {
    type Rejection = PageError;

    async fn from_request(request: Request, state: &S) -> Result<Self, PageError> {
        let opens_red = request.method() == Method::POST;
        let fields = if opens_red {
            <Form as FromRequest<S>>::from_request(request, state).await?.fields
        } else {
            FormFields::from_query(request.uri())
        };
        Ok(Self { fields, opens_red })
    }
}

impl Form {
    /// Parses a `multipart/form-data` body into text fields and files; `None` if it is malformed or exceeds a
    /// limit.
    async fn from_multipart(content_type: &str, body: Bytes) -> Option<Self> {
        let (_, boundary) = content_type.split_once("boundary=")?;
        if boundary.trim_matches('"').len() > BOUNDARY_BYTES_MAX {
            return None;
        }

        // The body has been read already, but axum's parser takes only a request.
        let mut request = Request::new(Body::from(body));
        request.headers_mut().insert(header::CONTENT_TYPE, content_type.parse().ok()?);
        DefaultBodyLimit::max(FORM_BYTES_MAX).apply(&mut request);
        let mut parts = <Multipart as FromRequest<()>>::from_request(request, &()).await.ok()?;

        let mut form = Self { fields: FormFields::default(), files: Vec::new() };
        // One extra iteration is needed to detect the end of the body.
        for _ in 0..=FIELDS_MAX {
            let Some(part) = parts.next_field().await.ok()? else { return Some(form) };
            let field = part.name()?.to_owned();
            let file_name = part.file_name().map(str::to_owned);
            let content = part.bytes().await.ok()?;
            match file_name {
                // A file field that was left empty.
                Some(name) if name.is_empty() => {}
                Some(name) => form.files.push(Upload { field, name, bytes: content.to_vec() }),
                None => form.fields.values.push((field, String::from_utf8_lossy(&content).into_owned())),
            }
        }

        // The form has more than `FIELDS_MAX` parts.
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELD: &str = "--x\r\nContent-Disposition: form-data; name=\"to\"\r\n\r\nEE\r\n";

    fn file(name: &str, content: &str) -> String {
        format!("--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n{content}\r\n")
    }

    async fn parse(body: &str) -> Option<Form> {
        Form::from_multipart("multipart/form-data; boundary=x", body.to_owned().into()).await
    }

    #[tokio::test]
    async fn fields_and_files_are_read() {
        // Larger than axum's default limit of 2 MiB.
        let content = "{\r\n\r\n}".repeat(400_000);
        let form = parse(&format!("{FIELD}{}{}--x--\r\n", file("é.json", &content), file("", ""))).await.unwrap();
        assert_eq!(form.fields.get_all("to"), ["EE"]);
        assert!(form.files == [Upload { field: "file".into(), name: "é.json".into(), bytes: content.into() }]);
    }

    #[tokio::test]
    async fn truncated_and_overlong_bodies_are_refused() {
        let body = format!("{FIELD}{}--x--", file("a.json", "{}"));
        for length in 0..body.len() {
            assert!(parse(&body[..length]).await.is_none(), "{length}");
        }
        assert!(parse(&(FIELD.repeat(FIELDS_MAX) + "--x--")).await.is_some());
        assert!(parse(&(FIELD.repeat(FIELDS_MAX + 1) + "--x--")).await.is_none());
    }
}
