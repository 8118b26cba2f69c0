//! Why the watcher cannot use a bundle, or one log in it.

use std::io;

use super::state::Prerequisite;
use crate::bundle::BundleReadError;
use crate::formatting::format_error;

pub(super) enum IntakeError {
    /// The file is incomplete or damaged, which says nothing against its hub.
    Unreadable(String),
    Waiting(Prerequisite, String),
    /// The content matches the manifest, but does not verify.
    Invalid(String),
    /// The log has signed a history other than the stored one.
    Fork,
    /// The watcher's own directory failed.
    State(io::Error),
}

pub(super) type IntakeResult<T> = Result<T, IntakeError>;

pub(super) fn wrap_as_invalid_intake_error(error: impl std::error::Error) -> IntakeError {
    IntakeError::Invalid(format_error(&error))
}

pub(super) fn ensure_valid(condition: bool, otherwise: &str) -> IntakeResult<()> {
    if condition { Ok(()) } else { Err(IntakeError::Invalid(otherwise.to_owned())) }
}

impl From<BundleReadError> for IntakeError {
    fn from(error: BundleReadError) -> Self {
        Self::Unreadable(format_error(&error))
    }
}

impl From<io::Error> for IntakeError {
    fn from(error: io::Error) -> Self {
        Self::State(error)
    }
}
