//! Errors of the MISP routes, with the statuses and messages that MISP's clients expect.

use std::error::Error as _;

use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use cresset_gateway::HttpError;
use cresset_hub::error::ServiceError;
use cresset_interop::ParseError;
use cresset_interop::misp::intake::IntakeError;
use cresset_misp_events::CriteriaError;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::contributions::ContributionError;
use crate::local_tags::LocalTagsError;

pub(super) type JsonResult = Result<axum::Json<serde_json::Value>, ApiError>;

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

#[derive(Clone, Debug)]
pub(crate) struct ApiError(HttpError);

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self(HttpError::new(status, message))
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self(HttpError::bad_request(message))
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Also used for an event that is hidden from the caller.
    pub(super) fn event_not_found() -> Self {
        Self::not_found("Invalid event")
    }

    /// MISP responds to a duplicate event with 404 and a `Location`.
    pub(super) fn event_exists(uuid: &ObjectUuid) -> Self {
        let error = HttpError::new(StatusCode::NOT_FOUND, "Event already exists.");
        match format!("/events/view/{}", uuid.hyphenated()).parse() {
            Ok(location) => Self(error.with_header(LOCATION, location)),
            Err(_) => Self(error),
        }
    }

    pub(super) fn read_only_account() -> Self {
        forbidden_error("This account is read-only. The hub's operator can allow it to contribute or publish.")
    }

    pub(super) fn response_too_long() -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "The response is too long. Request pages with `limit` and `page`.")
    }

    pub(super) fn lost_place() -> Self {
        Self::new(StatusCode::CONFLICT, "The hub has restarted and the results have changed. Begin again at page 1.")
    }

    pub(super) fn too_many_results() -> Self {
        let message = "The search has too many results to sort. Request shorter periods with `timestamp: [FROM, TO]`.";
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    /// The error for a task that ended without a result.
    pub(super) fn interrupted() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "The response could not be completed.")
    }

    /// Returns the message if this is a server error, which may be transient.
    pub(super) fn transient_error_message(&self) -> Option<String> {
        self.0.status().is_server_error().then(|| self.0.message().to_owned())
    }

    pub(super) fn is_not_found(&self) -> bool {
        self.0.is_not_found()
    }
}

impl From<HttpError> for ApiError {
    fn from(error: HttpError) -> Self {
        Self(error)
    }
}

pub(super) fn forbidden_error(message: impl Into<String>) -> ApiError {
    ApiError(HttpError::forbidden(message))
}

impl From<ParseError> for ApiError {
    fn from(error: ParseError) -> Self {
        let cause = error.source().map_or_default(|cause| format!(": {cause}"));
        Self::bad_request(format!("The event cannot be read: {error}{cause}."))
    }
}

impl From<IntakeError> for ApiError {
    fn from(error: IntakeError) -> Self {
        Self::bad_request(format!("The event cannot be read: {error}; {}.", error.hint))
    }
}

impl From<CriteriaError> for ApiError {
    fn from(error: CriteriaError) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<ContributionError> for ApiError {
    fn from(error: ContributionError) -> Self {
        ServiceError::from(error).into()
    }
}

impl From<LocalTagsError> for ApiError {
    fn from(error: LocalTagsError) -> Self {
        match error {
            LocalTagsError::File(error) => ServiceError::from(error).into(),
            error => Self::bad_request(error.to_string()),
        }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        Self(error.into())
    }
}

impl From<ServiceError> for ApiError {
    fn from(error: ServiceError) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}
