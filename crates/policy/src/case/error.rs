//! Why a policy test case could not be read.

use thiserror::Error;

/// An error from parsing a test case.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CaseError {
    #[error("unknown key `{name}`: expected one of {known}")]
    Unknown {
        /// The key.
        name: String,
        /// The valid keys.
        known: String,
    },
    /// A required key is missing.
    #[error("`{name}` is missing")]
    Missing {
        /// The key.
        name: String,
    },
    #[error("invalid value {value} for `{name}`: expected {expected}")]
    Value {
        /// The key.
        name: String,
        value: String,
        /// A description of the valid values.
        expected: String,
    },
}
