//! Why a question gets no answer.

use std::fmt::{self, Display, Formatter};

use cresset_gateway::HttpError;
use cresset_hub::error::ServiceError;
use cresset_interop::words::beginning;
use cresset_provenance::StoreError;
use serde_json::json;
use thiserror::Error;

/// Characters of the caller's text that a message repeats.
const QUOTED_CHARS_MAX: usize = 60;

/// A question was not answered.
#[derive(Debug, Error)]
pub enum AnalysisError {
    /// The question is invalid.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What is wrong with a field of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryError {
    /// The name of the field.
    pub field: &'static str,
    /// The character of its text at which the fault is, from 1.
    pub position: Option<usize>,
    /// The cause, and what to do.
    pub reason: String,
}

impl QueryError {
    /// A fault of a field as a whole.
    pub fn new(field: &'static str, reason: impl Into<String>) -> Self {
        Self { field, position: None, reason: reason.into() }
    }

    /// A value that a field does not take.
    pub fn expected(field: &'static str, value: &str, expected: impl Display) -> Self {
        Self::new(field, format!("expected {expected}, not {}", quoted(value)))
    }
}

impl Display for QueryError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let position = self.position.map(|position| format!(" at character {position}")).unwrap_or_default();
        write!(f, "invalid `{}`{position}: {}", self.field, self.reason)
    }
}

impl std::error::Error for QueryError {}

/// The beginning of a caller's text, for a message.
pub(crate) fn quoted(text: &str) -> String {
    format!("`{}`", beginning(text, QUOTED_CHARS_MAX).escape_debug())
}

impl From<AnalysisError> for ServiceError {
    fn from(error: AnalysisError) -> Self {
        match error {
            AnalysisError::Query(error) => Self::usage(error),
            AnalysisError::Store(error) => error.into(),
        }
    }
}

impl From<AnalysisError> for HttpError {
    fn from(error: AnalysisError) -> Self {
        match error {
            AnalysisError::Query(error) => Self::bad_request(error.to_string())
                .with_fields(json!([{ "field": error.field, "position": error.position, "reason": error.reason }])),
            AnalysisError::Store(error) => error.into(),
        }
    }
}
