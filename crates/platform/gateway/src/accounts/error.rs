//! Account errors.

use cresset_crypto::RandomnessError;
use cresset_hub::error::ServiceError;
use cresset_hub::state::data_dir::DataDirError;
use thiserror::Error;

pub(super) type Result<T, E = AccountError> = std::result::Result<T, E>;

/// Why accounts cannot be read or changed.
#[derive(Debug, Error)]
pub enum AccountError {
    /// The file cannot be read or written.
    #[error(transparent)]
    File(#[from] DataDirError),
    /// A change cannot be written, but what it revokes is in force.
    #[error("access is revoked, but only in memory")]
    RevokedInMemory(#[source] DataDirError),
    /// No key or id can be generated.
    #[error("the system's random number generator failed")]
    Randomness(#[from] RandomnessError),
    /// No such account, or none that the caller manages.
    #[error("no such account")]
    NotFound,
    #[error("this hub is not a member of the sharing group `{0}`")]
    UnknownGroup(String),
    /// The request would give a constituent permission to publish.
    #[error("only accounts of the hub's own organisation can publish")]
    ConstituentPublishes,
    /// The request is invalid, or exceeds a limit or the caller's rights.
    #[error("{0}")]
    Invalid(String),
}

impl AccountError {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }
}

impl From<AccountError> for ServiceError {
    fn from(error: AccountError) -> Self {
        let message = error.to_string();
        match error {
            AccountError::File(error) => error.into(),
            AccountError::RevokedInMemory(cause) => {
                let mut error = Self::from(cause).with_hint(
                    "the hub stores the revocation as soon as it can write; until then a restart undoes it, and gateway \
                     processes do not know of it. Nothing else was changed",
                );
                error.message = format!("{message}: {}", error.message);
                error
            }
            AccountError::Randomness(_) => Self::internal(message),
            AccountError::NotFound => {
                Self::not_found_with_message(message).with_hint("`cresset account list` shows the account ids")
            }
            AccountError::UnknownGroup(_) => {
                Self::usage_error(message).with_hint("`cresset status` lists this hub's groups")
            }
            AccountError::ConstituentPublishes => Self::usage_error(message).with_hint(
                "with --contributes it submits events for you to publish: `cresset review contribution list`",
            ),
            AccountError::Invalid(_) => Self::usage_error(message),
        }
    }
}
