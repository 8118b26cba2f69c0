//! Errors that block all releases because the required policy is not in force.

use std::sync::Arc;

use cresset_policy::EngineError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::PolicyDigest;
use cresset_provenance::StoreError;
use thiserror::Error;

use crate::error::{ErrorKind, ServiceError};

/// Why the required policy is not in force.
#[derive(Clone, Debug, Error)]
#[error("{}", self.problem())]
pub enum PolicyError {
    /// The roster names a policy bundle that has not come yet.
    ConsortiumMissing(PolicyDigest),
    /// The log names a national policy bundle that this disk has lost.
    NationalMissing(PolicyDigest),
    /// The roster names a policy bundle of another layer.
    NotTheConsortiums(PolicyDigest),
    /// The previous log generation, which records the national policy, is missing, and no policy has been adopted since.
    HistoryMissing(String),
    /// A policy bundle does not load.
    Unusable(Arc<EngineError>),
    /// The roster has just changed.
    Changing,
    /// The policy is not logged yet.
    NotLogged,
    /// It is unknown whether a POLICY leaf was appended.
    Unsure,
    /// The log cannot be read.
    Unreadable(Arc<StoreError>),
}

impl Diagnostic for PolicyError {
    /// Tells the operator why nothing is released, and what to do about it.
    fn problem(&self) -> Problem {
        match self {
            Self::ConsortiumMissing(bundle) => Problem::hinted(
                format!("the roster puts policy bundle `{bundle}` in force, which this hub does not have yet"),
                "nothing is released without it; it is fetched from the other hubs, or import the officers' \
                 file with `cresset roster import`",
            ),
            Self::NationalMissing(bundle) => Problem::hinted(
                format!("national policy bundle `{bundle}` was in force, and this disk does not have it any more"),
                "nothing is released without it; adopt your national policy again with `cresset policy adopt`",
            ),
            Self::NotTheConsortiums(bundle) => Problem::hinted(
                format!("the roster puts policy bundle `{bundle}` in force, which is not a consortium's"),
                "nothing is released until the officers name another in the next roster",
            ),
            Self::HistoryMissing(log) => Problem::hinted(
                format!("this disk has lost log `{log}`, which says what national policy was in force"),
                "nothing is released without it; adopt your national policy again with `cresset policy \
                 adopt`, or an empty file if you had none",
            ),
            Self::Unusable(error) => Problem::hinted(
                format!("the policy that should be in force does not load: {error}"),
                "nothing is released without it; is this program up to date?",
            ),
            Self::Changing => {
                Problem::hinted("the policy is being changed", "nothing was released; try again in a second")
            }
            Self::NotLogged => Problem::hinted(
                "the policy in force must be logged first, and the log does not accept entries now",
                "nothing was released; `cresset status` says why",
            ),
            Self::Unsure => Problem::hinted(
                "timed out writing a policy change to disk",
                "nothing was released; the hub continues automatically when the disk responds",
            ),
            Self::Unreadable(error) => error.problem().context("cannot read the policy history from this hub's log"),
        }
    }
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

impl From<PolicyError> for ServiceError {
    fn from(fault: PolicyError) -> Self {
        match fault {
            PolicyError::Unreadable(fault) => Self::from(&*fault),
            fault => Self::from_diagnostic(ErrorKind::Invalid, &fault),
        }
    }
}
