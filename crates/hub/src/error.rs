//! The error that services return to their callers: a kind to act on, a message and a hint for people.

use std::fmt::Display;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;

/// What a caller can do about a [`ServiceError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is wrong or not allowed; repeating it does not help.
    Invalid,
    /// The requested item does not exist at this hub.
    NotFound,
    /// The same request may succeed later.
    Busy,
    /// Data does not verify.
    Integrity,
    DiskFull,
    /// This process cannot write. A gateway process passes the request on to the writer.
    ReadOnly,
    Internal,
}

/// The error of a failed service request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ServiceError {
    /// What the caller can do about it.
    pub kind: ErrorKind,
    /// The cause.
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
    /// The separate message and hint, if `message` includes the hint.
    parts: Option<Box<Problem>>,
}

impl ServiceError {
    fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self::from_diagnostic(kind, &Problem::new(message))
    }

    /// Copies the message and the hint of another error.
    pub fn from_diagnostic(kind: ErrorKind, error: &impl Diagnostic) -> Self {
        let Problem { message, hint } = error.problem();
        Self { kind, message, hint, parts: None }
    }

    /// Appends the hint to the message as its last line, which is how the APIs report a rejected publish.
    pub(crate) fn with_hint_in_message(kind: ErrorKind, error: &impl Diagnostic) -> Self {
        let problem = error.problem();
        Self { kind, message: problem.to_string(), hint: None, parts: Some(Box::new(problem)) }
    }

    /// The request is wrong or not allowed.
    pub fn usage_error(message: impl Display) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// `what` does not exist here.
    pub fn not_found(what: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("{what} is not here"))
    }

    /// [`Self::not_found`] with a whole message.
    pub fn not_found_with_message(message: impl Display) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    /// The log writer's queue is full.
    pub fn busy() -> Self {
        Self::retryable_error("too many log entries are waiting to be signed").with_hint("try again in a second")
    }

    /// The request may succeed later.
    pub fn retryable_error(message: impl Display) -> Self {
        Self::new(ErrorKind::Busy, message)
    }

    /// Data does not verify.
    pub fn integrity_error(message: impl Display) -> Self {
        Self::new(ErrorKind::Integrity, message)
    }

    pub fn internal(message: impl Display) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    /// Adds what to do next.
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl Diagnostic for ServiceError {
    fn problem(&self) -> Problem {
        let parts = self.parts.as_deref().cloned().unwrap_or_else(|| Problem::new(&self.message));
        Problem { hint: self.hint.clone().or(parts.hint), message: parts.message }
    }
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> Self {
        Self::from(&error)
    }
}

impl From<&StoreError> for ServiceError {
    fn from(error: &StoreError) -> Self {
        let kind = match error {
            StoreError::UnknownLog { .. } => return Self::not_found("the log"),
            StoreError::Inconsistent { .. }
            | StoreError::RootMismatch { .. }
            | StoreError::Damaged { .. }
            | StoreError::DataKeys { .. } => ErrorKind::Integrity,
            StoreError::DiskFull { .. } => ErrorKind::DiskFull,
            StoreError::Gap { .. } => ErrorKind::Busy,
            StoreError::Closed => ErrorKind::Invalid,
            StoreError::Postgres(PostgresError::ReadOnly) => ErrorKind::ReadOnly,
            _ => ErrorKind::Internal,
        };
        Self::from_diagnostic(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_store_keeps_its_kind_and_hint() {
        let error = ServiceError::from(StoreError::from(PostgresError::ReadOnly));
        assert_eq!(error.kind, ErrorKind::ReadOnly);
        assert_eq!(error.message, "database error: this process only reads the store");
        assert_eq!(error.hint.as_deref(), Some("send the request to the writer"));
    }

    #[test]
    fn quoted_text_becomes_neither_a_kind_nor_a_hint() {
        let error = ServiceError::from(StoreError::Damaged { detail: PostgresError::ReadOnly.to_string() });
        assert_eq!(error.kind, ErrorKind::Integrity);
        assert!(error.hint.unwrap().starts_with("stop the node"));
    }
}
