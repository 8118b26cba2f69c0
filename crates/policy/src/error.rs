//! Why bundles are refused.

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use thiserror::Error;

/// Why bundles do not make an engine.
#[derive(Debug, Error)]
#[non_exhaustive]
#[error("{}", self.problem())]
pub enum EngineError {
    /// Not exactly one baseline first, then ascending layers.
    #[error("bundles must be one baseline, then at most one consortium and one national bundle")]
    Layers,
    /// A baseline other than the one that this program ships.
    #[error("the baseline is not one that this program knows")]
    Baseline,
    /// Cedar refused the text.
    #[error("bundle `{bundle}`: {reason}")]
    Text {
        /// The bundle.
        bundle: String,
        /// Cedar's words, with the position.
        reason: String,
    },
    /// An annotation is missing or wrong.
    #[error("bundle `{bundle}`, policy `{policy}`: {fault}")]
    Annotation {
        /// The bundle.
        bundle: String,
        /// The policy.
        policy: String,
        /// What is wrong.
        fault: AnnotationFault,
    },
    /// A layer above the baseline could widen.
    #[error(
        "bundle `{bundle}`, policy `{policy}`: a layer above the baseline may only forbid (naming its actions), or oblige; the \
         consortium may also permit `relay` and `label`"
    )]
    Widens {
        /// The bundle.
        bundle: String,
        /// The policy.
        policy: String,
    },
    /// A layer above the baseline stands between an owner and its withdrawal.
    #[error("bundle `{bundle}`, policy `{policy}`: an owner can always take back; no bundle may forbid `withdraw`")]
    Withdrawal {
        /// The bundle.
        bundle: String,
        /// The policy.
        policy: String,
    },
    /// A comparison that never holds: a `forbid` with it would hold nothing.
    Word {
        /// The bundle.
        bundle: String,
        /// The policy.
        policy: String,
        /// What is compared.
        attribute: String,
        /// With what.
        word: String,
        /// What it can be.
        known: String,
    },
    /// The system gives no thread to load them in.
    #[error("policies cannot be loaded now")]
    Thread(#[source] std::io::Error),
    /// An input that Cedar does not take.
    #[error("cedar refused an input: {0}")]
    Input(String),
}

impl Diagnostic for EngineError {
    fn problem(&self) -> Problem {
        match self {
            Self::Word { bundle, policy, attribute, word, known } => Problem::hinted(
                format!("bundle `{bundle}`, policy `{policy}`: `{attribute}` is never `{word}`"),
                format!("it is {known}"),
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
    pub(crate) fn cedar(error: impl std::fmt::Display) -> Self {
        Self::Input(error.to_string())
    }
}

/// What is wrong with the annotations of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AnnotationFault {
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
    #[error("`@obligation` names one that nobody performs")]
    ObligationUnknown,
    /// `@obligation` elsewhere, or missing where it belongs.
    #[error("`@obligation` belongs to every `permit` of the action `oblige`, and to nothing else")]
    ObligationMisplaced,
    /// An obligation that only a national bundle may have.
    #[error("generalising lets identifiers of victims leave: only a national bundle may oblige to it")]
    ObligationNational,
    /// A default label that is none.
    #[error("`@tlp` is GREEN, AMBER, AMBER+STRICT or RED: what nobody labelled is never CLEAR")]
    TlpUnknown,
    /// `@tlp` elsewhere, or missing where it belongs.
    #[error("`@tlp` belongs to every `permit` of the action `label`, and to nothing else")]
    TlpMisplaced,
}
