//! Why bundles are refused.

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use thiserror::Error;

/// An error from loading policy bundles.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum EngineError {
    /// Not exactly one baseline first, then ascending layers.
    #[error("bundles must be one baseline, then at most one consortium and one national bundle")]
    Layers,
    /// A baseline other than the one that this program ships.
    #[error("the baseline policy differs from the one built into this program")]
    Baseline,
    /// The policy text fails to parse or validate.
    #[error("bundle `{bundle}`: {reason}")]
    Text {
        bundle: String,
        /// The error message, with the position.
        reason: String,
    },
    /// An annotation is missing or wrong.
    #[error("bundle `{bundle}`, policy `{policy}`: {fault}")]
    Annotation {
        bundle: String,
        policy: String,
        /// What is wrong.
        fault: RuleAnnotationError,
    },
    /// A policy above the baseline could permit more than the layers below.
    #[error(
        "bundle `{bundle}`, policy `{policy}`: a layer above the baseline may only forbid (naming its actions), or oblige; the \
         consortium may also permit `relay` and `label`"
    )]
    Widens { bundle: String, policy: String },
    /// A policy above the baseline forbids `withdraw`.
    #[error("bundle `{bundle}`, policy `{policy}`: an owner can always withdraw; no bundle may forbid `withdraw`")]
    Withdrawal { bundle: String, policy: String },
    /// A policy compares an attribute with a value that it can never have.
    Word {
        bundle: String,
        policy: String,
        attribute: String,
        /// The invalid value.
        word: String,
        /// A description of the valid values.
        known: String,
    },
    /// The loader thread could not be started.
    #[error("cannot start a thread to load the policies")]
    Thread(#[source] std::io::Error),
    /// Cedar rejected an input.
    #[error("cedar refused an input: {0}")]
    Input(String),
}

impl Diagnostic for EngineError {
    fn problem(&self) -> Problem {
        match self {
            Self::Word { bundle, policy, attribute, word, known } => Problem::hinted(
                format!("bundle `{bundle}`, policy `{policy}`: invalid value `{word}` for `{attribute}`"),
                format!("expected {known}"),
            ),
            Self::Layers
            | Self::Baseline
            | Self::Text { .. }
            | Self::Annotation { .. }
            | Self::Widens { .. }
            | Self::Withdrawal { .. }
            | Self::Thread(..)
            | Self::Input(..) => Problem::new(self),
        }
    }
}

impl EngineError {
    pub(crate) fn from_cedar(error: impl std::fmt::Display) -> Self {
        Self::Input(error.to_string())
    }
}

/// What is wrong with the annotations of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RuleAnnotationError {
    /// No usable `@id`.
    #[error("`@id` is missing or is not lower-case letters, digits and hyphens")]
    Id,
    /// Another rule of the same layer has this `@id`.
    #[error("`@id` is used twice")]
    IdTwice,
    /// No `@words`.
    #[error("`@words` is missing")]
    Words,
    /// `@rank` that does not parse.
    #[error("`@rank` is not a number")]
    Rank,
    /// An obligation that the publisher cannot carry out.
    #[error("`@obligation` names an unknown obligation")]
    ObligationUnknown,
    /// `@obligation` is missing from a `permit` of `oblige`, or appears on another rule.
    #[error("`@obligation` is required on every `permit` of the action `oblige`, and not allowed elsewhere")]
    ObligationMisplaced,
    #[error("only a national bundle may use a generalising obligation, because it releases data about victims")]
    ObligationNational,
    /// An invalid default label.
    #[error("`@tlp` must be GREEN, AMBER, AMBER+STRICT or RED; unlabelled content cannot default to CLEAR")]
    TlpUnknown,
    /// `@tlp` is missing from a `permit` of `label`, or appears on another rule.
    #[error("`@tlp` is required on every `permit` of the action `label`, and not allowed elsewhere")]
    TlpMisplaced,
}
