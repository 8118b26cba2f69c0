//! Why nothing can be released: the policy that should be in force is not.

use std::sync::Arc;

use cresset_policy::EngineError;
use cresset_protocol::ids::PolicyDigest;
use cresset_provenance::StoreError;
use thiserror::Error;

use crate::error::ServiceError;

/// What is wrong with the policy, with what to do.
#[derive(Clone, Debug, Error)]
pub enum PolicyError {
    /// The roster names a bundle that has not come yet.
    #[error(
        "the roster puts policy bundle `{0}` in force, which this hub does not have yet\nhint: nothing is released without it; it is \
         fetched from the other hubs, or import the officers' file with `cresset roster import`"
    )]
    ConsortiumMissing(PolicyDigest),
    /// The log names a national bundle that this disk has lost.
    #[error(
        "national policy bundle `{0}` was in force, and this disk does not have it any more\nhint: nothing is released without it; adopt \
         your national policy again with `cresset policy adopt`"
    )]
    NationalMissing(PolicyDigest),
    /// The roster names a bundle of another layer.
    #[error(
        "the roster puts policy bundle `{0}` in force, which is not a consortium's\nhint: nothing is released until the officers name \
         another in the next roster"
    )]
    NotTheConsortiums(PolicyDigest),
    /// The generation before this log is not on this disk, and nothing has been adopted since.
    #[error(
        "this disk has lost log `{0}`, which says what national policy was in force\nhint: nothing is released without it; adopt your \
         national policy again with `cresset policy adopt`, or an empty file if you had none"
    )]
    HistoryMissing(String),
    /// A bundle does not load.
    #[error(
        "the policy that should be in force does not load: {0}\nhint: nothing is released without it; is this program up to date?"
    )]
    Unusable(Arc<EngineError>),
    /// The roster has just changed.
    #[error("another policy is coming into force\nhint: nothing was released; try again in a second")]
    Changing,
    /// The policy is not logged yet.
    #[error(
        "the policy in force must be logged first, and this log takes no leaf now\nhint: nothing was released; `cresset status` says why"
    )]
    NotLogged,
    /// It is unknown whether a POLICY leaf was appended.
    #[error(
        "the disk was too slow for a change of the policy\nhint: nothing was released; it goes on by itself when the disk answers"
    )]
    Unsure,
    /// The log cannot be read.
    #[error("this hub's log does not say which policy was in force: {0}")]
    Unreadable(Arc<StoreError>),
}

impl From<StoreError> for PolicyError {
    fn from(error: StoreError) -> Self {
        Self::Unreadable(Arc::new(error))
    }
}

impl From<EngineError> for PolicyError {
    fn from(error: EngineError) -> Self {
        Self::Unusable(Arc::new(error))
    }
}

/// Splits an error's message from its hint.
pub(super) fn refusal(fault: &dyn std::error::Error) -> ServiceError {
    let text = fault.to_string();
    match text.split_once("\nhint: ") {
        Some((message, hint)) => ServiceError::usage(message).hint(hint),
        None => ServiceError::usage(text),
    }
}

impl From<PolicyError> for ServiceError {
    fn from(fault: PolicyError) -> Self {
        match fault {
            PolicyError::Unreadable(fault) => Self::from(&*fault),
            fault => refusal(&fault),
        }
    }
}
