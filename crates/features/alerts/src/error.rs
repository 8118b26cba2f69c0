//! Errors of the alert service.

use cresset_gateway::HttpError;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::FieldErrors;

/// An error from sending, changing or acknowledging an alert or message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlertError {
    /// The form has invalid fields.
    #[error(transparent)]
    Invalid(#[from] FieldErrors),
    /// The account lacks the required permission.
    #[error("{0}")]
    Forbidden(&'static str),
    /// Any other error. A hidden object is reported as not found.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl From<AlertError> for ServiceError {
    fn from(error: AlertError) -> Self {
        match error {
            AlertError::Service(error) => error,
            error => Self::usage_error(error.to_string()),
        }
    }
}

impl From<AlertError> for HttpError {
    fn from(error: AlertError) -> Self {
        match error {
            AlertError::Invalid(faults) => Self::bad_request(faults.to_string()),
            AlertError::Forbidden(reason) => Self::forbidden(reason),
            AlertError::Service(error) => error.into(),
        }
    }
}

pub(crate) fn not_sent_error(reason: impl std::fmt::Display) -> ServiceError {
    ServiceError::usage_error(format!("nothing was sent: {reason}"))
}

pub(crate) fn case_not_found_error() -> ServiceError {
    ServiceError::not_found_with_message("there is no such case").with_hint("`cresset case list` shows the cases")
}

pub(crate) fn object_not_found_error() -> ServiceError {
    ServiceError::not_found_with_message("there is no such object").with_hint("`cresset list` shows the objects")
}

pub(crate) fn alert_not_found_error() -> ServiceError {
    ServiceError::not_found_with_message("there is no such alert").with_hint("`cresset alert list` shows the alerts")
}
