//! Why the suppression list refuses an object, and what its sender can do.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use thiserror::Error;

/// Why an object must not be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuppressionMatch {
    /// The kind of suppressed content.
    pub cause: SuppressionCause,
    /// The position and type of the first matching unit, or `None` if the whole object matches.
    pub unit: Option<(usize, String)>,
}

/// The kind of suppressed content in an object. No message quotes a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SuppressionCause {
    #[error("it has a value that was erased or corrected here for a data subject")]
    Erased,
    #[error("version {version} of object `{}` was withdrawn, and this has its content again", object.hyphenated())]
    Withdrawn {
        /// The withdrawn object.
        object: ObjectUuid,
        version: ObjectVersion,
    },
    /// Like `Withdrawn`, for an API client that must not learn the withdrawn object's UUID. The service log names it.
    #[error("an object was withdrawn, and this has its content again")]
    WithdrawnUnnamed,
    /// A new version of a withdrawn object, which cannot be compared with the withdrawn one.
    #[error(
        "object `{}` was withdrawn, and this may be the same content: a restore has lost the copy to compare it with",
        object.hyphenated()
    )]
    WithdrawnAndLost {
        /// The withdrawn object.
        object: ObjectUuid,
    },
}

impl SuppressionCause {
    /// What the sender can do.
    pub fn remedy(&self) -> String {
        let command = match self {
            Self::Erased => "subject allow VALUE".to_owned(),
            Self::Withdrawn { object, .. } | Self::WithdrawnAndLost { object } => {
                format!("object withdrawals allow {}", object.hyphenated())
            }
            Self::WithdrawnUnnamed => "object withdrawals allow UUID".to_owned(),
        };
        let first_step = match self {
            Self::WithdrawnAndLost { .. } => "if it is a correction,",
            _ => "correct it at its source, or",
        };
        format!("{first_step} let an operator run `cresset {command} --reason TEXT`")
    }

    /// The cause with its remedy, for a client that gets one line.
    pub fn format_with_remedy(&self) -> String {
        format!("{self}; {}", self.remedy())
    }
}
