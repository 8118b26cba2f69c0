//! Refusals in the form that MISP's clients read: a JSON object with name, message and url, whatever the status.

use std::error::Error as _;

use axum::Json;
use axum::extract::Request;
use axum::http::header::LOCATION;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cresset_hub::error::ServiceError;
use cresset_interop::ParseError;
use cresset_interop::misp::intake::IntakeError;
use cresset_interop::misp::server::CriteriaError;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::national::contributions::ContributionError;
use crate::national::local_tags::LocalTagsError;
use crate::national::refused::Refused;
use cresset_hub::error::ErrorKind;

/// Why there is no answer.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    status: StatusCode,
    message: String,
    /// Where to look instead.
    location: Option<String>,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), location: None }
    }

    /// Also for what is there and hidden from the caller.
    pub(super) fn no_event() -> Self {
        Self::new(StatusCode::NOT_FOUND, "Invalid event")
    }

    /// In MISP's words, and with its status for it.
    pub(super) fn event_exists(uuid: &ObjectUuid) -> Self {
        let location = Some(format!("/events/view/{}", uuid.hyphenated()));
        Self { location, ..Self::new(StatusCode::NOT_FOUND, "Event already exists.") }
    }

    /// Whether it says no more than that there is nothing.
    pub(super) fn is_nothing(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && self.location.is_none()
    }

    /// For accounts that may neither contribute nor publish.
    pub(super) fn reads_only() -> Self {
        Self::new(StatusCode::FORBIDDEN, "This account reads. The hub's operator can let it contribute or publish.")
    }

    pub(super) fn too_long() -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "The answer is too long. Ask for pages with `limit` and `page`.")
    }

    /// For work that ended without an answer.
    pub(super) fn stopped() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "The answer could not be finished.")
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }
}

pub(super) fn forbidden(message: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::FORBIDDEN, message)
}

pub(super) fn unreadable(error: &ParseError) -> Refusal {
    let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    Refusal::bad_request(format!("The event cannot be read: {error}{cause}."))
}

impl From<ParseError> for Refusal {
    fn from(error: ParseError) -> Self {
        unreadable(&error)
    }
}

impl From<ContributionError> for Refusal {
    fn from(error: ContributionError) -> Self {
        ServiceError::from(error).into()
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::of_hub(&ServiceError::from(&error))
    }
}

impl From<ServiceError> for Refusal {
    fn from(error: ServiceError) -> Self {
        match error.kind {
            // Hints are for operators: they name commands.
            ErrorKind::Invalid => Self::bad_request(error.message.lines().next().unwrap_or_default()),
            ErrorKind::NotFound => Self::new(StatusCode::NOT_FOUND, error.message),
            _ => Self::of_hub(&error),
        }
    }
}

impl Refusal {
    /// What is wrong with the hub is for its operator.
    fn of_hub(error: &ServiceError) -> Self {
        let status = match error.kind {
            ErrorKind::Integrity => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorKind::Busy => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        tracing::error!(kind = ?error.kind, error = error.message, "the national side cannot answer");
        Self::new(status, "This server cannot answer at the moment. Its operator finds the reason in its log.")
    }
}

impl From<LocalTagsError> for Refusal {
    fn from(error: LocalTagsError) -> Self {
        match error {
            LocalTagsError::DataDir(error) => Self::of_hub(&ServiceError::internal(error.to_string())),
            error => Self::bad_request(error.to_string()),
        }
    }
}

impl From<IntakeError> for Refusal {
    fn from(error: IntakeError) -> Self {
        Self::bad_request(format!("The event cannot be read: {error}; {}.", error.hint))
    }
}

impl From<CriteriaError> for Refusal {
    fn from(error: CriteriaError) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Puts refusals into words: only here the path is known that MISP repeats in them.
pub(crate) async fn word_refusals(request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let response = next.run(request).await;
    match response.extensions().get::<Refusal>() {
        Some(Refusal { status, message, location }) => {
            let mut worded = (*status, Json(Refused::new(message, &path))).into_response();
            let location = location.as_ref().and_then(|location| HeaderValue::from_str(location).ok());
            worded.headers_mut().extend(location.map(|location| (LOCATION, location)));
            worded
        }
        None => response,
    }
}

/// For everything that this server does not offer.
pub(crate) async fn no_such_route() -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, "This server does not offer that.")
}
