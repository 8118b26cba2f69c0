//! Errors of analysis queries.

use std::fmt::Display;

use cresset_gateway::HttpError;
use cresset_hub::error::ServiceError;
use cresset_interop::words::beginning;
use cresset_provenance::StoreError;
use cresset_ui::PageError;
use serde_json::json;
use thiserror::Error;

/// Maximum number of characters of user input quoted in an error message.
const QUOTED_CHARS_MAX: usize = 60;

/// An error from a search, look-up or other analysis query.
#[derive(Debug, Error)]
pub enum AnalysisError {
    /// The query is invalid.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another service failed.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

/// An invalid field in a request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid `{field}`{}: {reason}", self.position.map_or_default(|at| format!(" at character {at}")))]
pub struct QueryError {
    /// The name of the field.
    pub field: &'static str,
    /// The 1-based character position of the error in the field.
    pub position: Option<usize>,
    /// The cause, and what to do.
    pub reason: String,
}

impl QueryError {
    /// Creates an error without a position.
    pub fn new(field: &'static str, reason: impl Into<String>) -> Self {
        Self { field, position: None, reason: reason.into() }
    }

    /// Creates an error for an unexpected value.
    pub fn unexpected_value(field: &'static str, value: &str, expected: impl Display) -> Self {
        Self::new(field, format!("expected {expected}, not {}", quote_input(value)))
    }
}

/// Truncates, escapes and quotes user input for an error message.
pub(crate) fn quote_input(text: &str) -> String {
    format!("`{}`", beginning(text, QUOTED_CHARS_MAX).escape_debug())
}

impl From<AnalysisError> for ServiceError {
    fn from(error: AnalysisError) -> Self {
        match error {
            AnalysisError::Query(error) => Self::usage_error(error),
            AnalysisError::Store(error) => error.into(),
            AnalysisError::Service(error) => error,
        }
    }
}

impl From<AnalysisError> for HttpError {
    fn from(error: AnalysisError) -> Self {
        match error {
            AnalysisError::Query(error) => Self::bad_request(error.to_string())
                .with_fields(json!([{ "field": error.field, "position": error.position, "reason": error.reason }])),
            AnalysisError::Service(error) => error.into(),
            AnalysisError::Store(error) => error.into(),
        }
    }
}

impl From<AnalysisError> for PageError {
    fn from(error: AnalysisError) -> Self {
        ServiceError::from(error).into()
    }
}
