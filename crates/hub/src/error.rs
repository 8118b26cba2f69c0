//! The error that services return to their callers: a kind to act on, a message and a hint for people.

use cresset_provenance::StoreError;

/// What a caller can do about a [`ServiceError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is wrong or not allowed; repeating it does not help.
    Invalid,
    /// What was named does not exist here.
    NotFound,
    /// The same request may succeed later.
    Busy,
    /// Data does not verify.
    Integrity,
    /// The disk is full.
    DiskFull,
    /// A fault of the hub.
    Internal,
}

/// A request that a service did not carry out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ServiceError {
    /// What the caller can do about it.
    pub kind: ErrorKind,
    /// The cause.
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
}

impl ServiceError {
    fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None }
    }

    /// The request is wrong or not allowed.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// `what` does not exist here.
    pub fn not_found(what: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("{what} is not here"))
    }

    /// [`Self::not_found`] with a whole message.
    pub fn not_found_text(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    /// The log writer's queue is full.
    pub fn busy() -> Self {
        Self::not_yet("too much is waiting to be signed").hint("try again in a second")
    }

    /// The request may succeed later.
    pub fn not_yet(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Busy, message)
    }

    /// Data does not verify.
    pub fn integrity(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Integrity, message)
    }

    /// A fault of the hub.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    /// Adds what to do next.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> Self {
        Self::from(&error)
    }
}

impl From<&StoreError> for ServiceError {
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
            StoreError::DiskFull { .. } => Self::new(ErrorKind::DiskFull, message),
            StoreError::Gap { .. } => Self::not_yet(message),
            StoreError::Closed => Self::usage(message),
            _ => Self::internal(message),
        };
        Self { hint: hint.map(str::to_owned), ..refusal }
    }
}
