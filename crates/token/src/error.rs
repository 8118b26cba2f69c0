//! Key store errors.

use std::path::PathBuf;
use std::time::Duration;

use crate::pin::PinError;

/// The result of an operation of a key store.
pub type Result<T, E = KeyStoreError> = std::result::Result<T, E>;

/// A key store operation failed.
#[derive(Debug, thiserror::Error)]
pub enum KeyStoreError {
    /// A key name with characters or a length that is not allowed.
    #[error("invalid key name `{name}`: use 1 to 32 lower-case letters, digits and hyphens")]
    BadName {
        /// The name offered.
        name: String,
    },
    #[error("no key named `{name}`")]
    NotFound {
        /// The name asked for.
        name: String,
    },
    /// The name is taken.
    #[error("a key named `{name}` exists already")]
    AlreadyExists {
        /// The name asked for.
        name: String,
    },
    /// The key of that name is of another kind.
    #[error("the key `{name}` is not an {expected} key")]
    WrongKind {
        /// The name asked for.
        name: String,
        /// The kind asked for.
        expected: &'static str,
    },
    /// The token holds several keys of that name; using either could be wrong.
    #[error("the token holds more than one key named `{name}`")]
    Ambiguous {
        /// The name asked for.
        name: String,
    },
    /// The private key can be extracted from the token.
    #[error("the token holds `{name}` as extractable or not sensitive")]
    Unprotected { name: String },
    /// The store returned a signature that does not verify, or key material of the wrong form. It was not released.
    #[error("the key store returned an invalid {what} for `{name}`")]
    Faulty {
        name: String,
        /// What was wrong.
        what: &'static str,
    },
    /// The store cannot do this at all.
    #[error("this key store has no {what}")]
    Unsupported {
        /// The missing ability.
        what: &'static str,
    },
    /// A wrapped secret that was changed, or wrapped for another context or by another key.
    #[error("cannot unwrap the secret with key `{name}`: wrong key, wrong context or corrupt data")]
    NotAuthentic {
        /// The wrapping key.
        name: String,
    },
    /// A secret or context too long to wrap, or a wrapped secret of an impossible length.
    #[error("{len} bytes is not a valid length for a wrapped or unwrapped secret")]
    BadLength {
        /// The length offered.
        len: usize,
    },
    /// The token refused the PIN. It will not be tried again by this store.
    #[error("the token refused the PIN; it is probably mistyped")]
    PinRefused,
    /// The token is locked, or the next wrong PIN would lock it.
    #[error("the token's PIN is locked or one try away from it; log in by hand first")]
    PinLocked,
    /// The module crashed or hung while it had the PIN: the token may have counted a failed try.
    #[error("the token's module crashed or hung during the login; the token may have counted a failed try")]
    LoginUnanswered,
    /// The token was never given a user PIN.
    #[error("the token has no user PIN yet")]
    PinNotInitialised,
    #[error("the PIN could not be read")]
    Pin(#[from] PinError),
    /// The PKCS#11 module could not be loaded.
    #[error("the PKCS#11 module `{path}` cannot be loaded: {reason}")]
    Module {
        /// Path of the module.
        path: PathBuf,
        /// What failed.
        reason: &'static str,
    },
    #[error("no token matches {selector}")]
    NoToken {
        /// What was looked for, and which tokens there are.
        selector: String,
    },
    /// Several tokens carry the label.
    #[error("more than one token matches {selector}")]
    AmbiguousToken {
        /// What was looked for.
        selector: String,
    },
    /// A token that holds data was about to be initialised.
    #[error("the token in {selector} is initialised already")]
    TokenInUse {
        /// The slot.
        selector: String,
    },
    #[error("no device profile named `{name}`")]
    UnknownProfile { name: String },
    /// A malformed profile file.
    #[error("invalid device profile `{path}`: {reason}")]
    BadProfile {
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// An error from the module's child process that has no more specific variant.
    #[error("{said}")]
    Signer {
        /// The error message.
        said: String,
    },
    /// Recovery failed; the store refuses work until the back-off ends.
    #[error("the token is unavailable; next attempt in {} s", retry_after.as_secs_f32().ceil())]
    Unavailable {
        /// Time left.
        retry_after: Duration,
    },
    /// All sessions stayed in use.
    #[error("all token sessions are busy")]
    Busy,
    /// The token returned an unrecoverable error.
    #[error("the token returned the error `{code}`")]
    Token {
        /// PKCS#11 return value by name.
        code: String,
    },
    /// A key file or directory could not be read or written.
    #[error("cannot access `{path}`")]
    File {
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A key file or directory that others may read or write.
    #[error("`{path}` is accessible to others (mode {mode:o})")]
    Permissions {
        path: PathBuf,
        /// Its mode bits.
        mode: u32,
    },
    /// A key file that does not hold what its name says.
    #[error("`{path}` does not contain a valid key of the expected type")]
    BadKeyFile { path: PathBuf },
    #[error("the cryptographic library failed at {what}")]
    Library {
        /// The operation.
        what: &'static str,
    },
}

impl KeyStoreError {
    /// Whether the same call may succeed later without anybody changing anything.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Busy)
    }

    /// Whether another login could lock the token. If so, do not retry until an operator has checked it.
    pub fn forbids_login(&self) -> bool {
        matches!(self, Self::PinRefused | Self::PinLocked | Self::LoginUnanswered)
    }
}
