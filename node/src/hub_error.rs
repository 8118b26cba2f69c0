//! Why the hub says no, with what to do next: becomes an HTTP answer and an exit code.

use cresset_interop::ParseError;
use cresset_provenance::StoreError;

use crate::audiences::AudienceError;
use crate::exit_code::ExitCode;
use crate::publish::PublishError;
use crate::stored_view::StoredViewError;

/// A refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct HubError {
    /// Stable code, for scripts.
    pub(crate) code: &'static str,
    /// HTTP status.
    pub(crate) status: u16,
    /// For people.
    pub(crate) message: String,
    /// What to do next.
    pub(crate) hint: Option<String>,
}

impl HubError {
    /// Code of everything that is not here.
    pub(crate) const NOT_FOUND: &'static str = "not-found";
    /// Code of what does not verify.
    pub(crate) const INTEGRITY: &'static str = "integrity";

    fn new(code: &'static str, status: u16, message: impl Into<String>) -> Self {
        Self { code, status, message: message.into(), hint: None }
    }

    /// The caller asked for something impossible.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new("refused", 400, message)
    }

    /// No such thing.
    pub(crate) fn not_found(what: &str) -> Self {
        Self::new(Self::NOT_FOUND, 404, format!("{what} is not here"))
    }

    /// No such thing, in the words of whoever looked.
    pub(crate) fn not_found_text(message: impl Into<String>) -> Self {
        Self::new(Self::NOT_FOUND, 404, message)
    }

    /// Too much is outstanding.
    pub(crate) fn busy() -> Self {
        Self::new("busy", 503, "too much is waiting to be signed").hint("try again in a second")
    }

    /// It will be possible later, without anybody doing anything.
    pub(crate) fn not_yet(message: impl Into<String>) -> Self {
        Self::new("busy", 503, message)
    }

    /// Something does not verify.
    pub(crate) fn integrity(message: impl Into<String>) -> Self {
        Self::new(Self::INTEGRITY, 422, message)
    }

    /// A fault of this node or its machine.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new("failure", 500, message)
    }

    /// Adds what to do next.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The exit code of a command that got this answer.
    pub(crate) fn exit_code(code: &str) -> ExitCode {
        match code {
            Self::NOT_FOUND => ExitCode::NotFound,
            "busy" | "disk-full" => ExitCode::Busy,
            "integrity" => ExitCode::Integrity,
            "token" => ExitCode::Token,
            "unreachable" => ExitCode::Unreachable,
            _ => ExitCode::Failure,
        }
    }
}

impl From<StoreError> for HubError {
    fn from(error: StoreError) -> Self {
        Self::from(&error)
    }
}

impl From<StoredViewError> for HubError {
    fn from(error: StoredViewError) -> Self {
        match error {
            StoredViewError::Store(error) => error.into(),
            error => Self::integrity(format!("a stored object does not verify: {error}")),
        }
    }
}

impl From<&StoreError> for HubError {
    fn from(error: &StoreError) -> Self {
        let text = error.with_causes();
        let (message, hint) =
            text.split_once("\nhint: ").map_or((text.as_str(), None), |(text, hint)| (text, Some(hint)));
        let refusal = match error {
            StoreError::UnknownLog { .. } => Self::not_found("the log"),
            StoreError::Inconsistent { .. }
            | StoreError::RootMismatch { .. }
            | StoreError::Damaged { .. }
            | StoreError::DataKeys { .. } => Self::integrity(message),
            StoreError::DiskFull { .. } => Self::new("disk-full", 507, message),
            StoreError::Gap { .. } => Self::new("busy", 503, message),
            StoreError::Closed => Self::usage(message),
            _ => Self::internal(message),
        };
        Self { hint: hint.map(str::to_owned), ..refusal }
    }
}

impl From<PublishError> for HubError {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Store(fault) | PublishError::Audience(AudienceError::Store(fault)) => fault.into(),
            PublishError::Randomness(_) | PublishError::Encrypt(_) => Self::internal(error.to_string()),
            PublishError::Intake(fault) => Self::usage(fault.to_string()).hint(fault.hint),
            PublishError::Parse(ParseError::Json(fault)) => Self::usage(format!("invalid JSON: {fault}")),
            // Whoever publishes for others must not take it for a word about the document.
            PublishError::HoldsFull => Self::not_yet(error.to_string()),
            _ if error.is_passing() => Self::not_yet(error.to_string()),
            _ => Self::usage(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Links and clients give an event up for good when the hub says that it is at fault.
    #[test]
    fn a_passing_fault_is_no_refusal() {
        for error in [PublishError::HoldsFull, PublishError::WriterStuck, PublishError::PolicyChanged] {
            assert_eq!(HubError::from(error).status, 503);
        }
        assert_eq!(HubError::from(PublishError::Incomplete("a title".into())).status, 400);
    }
}
