//! Publish errors, and the limits on holds and direct deliveries that they name.

use cresset_crypto::RandomnessError;
use cresset_crypto::envelope::EncryptError;
use cresset_interop::ParseError;
use cresset_interop::intake::IntakeError;
use cresset_policy::detectors::DetectorError;
use cresset_policy::plan::PlanError;
use cresset_policy::plan::approval::ApprovalError;
use cresset_policy::plan::file::{PlanFileError, StalePlanError};
use cresset_policy::release::ReleaseError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::envelope::ContentError;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::layout::ObjectError;
use cresset_protocol::object::view::ViewError;
use cresset_provenance::StoreError;
use thiserror::Error;

use crate::error::{ErrorKind, ServiceError};
use crate::inputs::INPUTS_MAX;
use crate::log::audiences::AudienceError;
use crate::log::halt::ReleaseHaltReason;
use crate::policy::PolicyError;
use crate::review::{WAITING_MAX, WAITING_PER_SOURCE_MAX};
use crate::suppression::SuppressionCause;

pub(crate) const HOLD_SECONDS_MAX: u64 = 7 * 86_400;

pub(super) const DELIVERY_BYTES_MAX: u64 = 16 << 20;

/// Why nothing was published.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum PublishError {
    /// The file cannot be imported.
    Intake(IntakeError),
    /// The document cannot be parsed.
    #[error(transparent)]
    Parse(ParseError),
    /// A detector found content that must not be shared on this network.
    #[error(transparent)]
    Detector(#[from] DetectorError),
    /// A retention class that cannot be applied.
    #[error("{0}")]
    Retention(String),
    /// Planning failed.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The release decision table is invalid.
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The attribute tree cannot be built.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// A per-recipient view cannot be built.
    #[error(transparent)]
    View(#[from] ViewError),
    /// An audience key is unavailable.
    #[error(transparent)]
    Audience(#[from] AudienceError),
    /// Encryption failed.
    #[error(transparent)]
    Encrypt(EncryptError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// A database operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A per-recipient view exceeds the object size limit.
    TooLarge(u64),
    /// A TLP:RED view exceeds the size limit of a direct delivery.
    DirectTooLarge(usize),
    /// Releases from this hub are halted.
    Halted(ReleaseHaltReason),
    /// The roster or a recipient's status changed between plan and execution.
    RosterChanged,
    /// Another policy came into force between plan and execution.
    PolicyChanged,
    /// Policy requires a second person.
    SecondPerson {
        /// What is missing.
        fault: ApprovalError,
        /// The text of the rules that require approval.
        rules: Vec<String>,
    },
    /// The object fails a quality requirement of this hub.
    Incomplete(String),
    /// The plan is too large for a plan file.
    #[error(transparent)]
    PlanFile(#[from] PlanFileError),
    /// The plan is out of date.
    Changed(StalePlanError),
    /// Too many objects wait.
    RoomFull,
    /// A machine has sent a version again that a person has rejected.
    Rejected { uuid: String, version: ObjectVersion },
    /// The log writer rejected the previous object.
    WriterStuck,
    /// The required policy is not in force.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error("the roster does not list this hub")]
    NotListed,
    /// The object belongs to another owner.
    ForeignObject {
        uuid: String,
        /// Who owns it.
        owner: String,
    },
    /// An object that this hub has imported.
    Imported { uuid: String },
    /// This version was already published with different content.
    OtherContent { uuid: String, version: ObjectVersion },
    /// This version number was already used for a supersession notice to some recipients.
    Superseded { uuid: String, version: ObjectVersion },
    /// A version that its owner withdrew.
    Withdrawn { uuid: String, version: ObjectVersion },
    /// The object contains erased or withdrawn content.
    Suppressed {
        /// The reason for the suppression.
        cause: SuppressionCause,
        /// The affected unit, if any.
        place: String,
    },
    /// An input of a derived object is invalid.
    Input(InputError),
    /// A request has too many inputs.
    TooManyInputs {
        /// Number of inputs per object.
        inputs: usize,
        /// Number of objects in the document.
        objects: usize,
    },
    /// The version is older than the newest stored one.
    #[error("object `{uuid}` has version {newest} already, {offered} is older")]
    OldVersion {
        uuid: String,
        newest: ObjectVersion,
        /// The submitted version.
        offered: ObjectVersion,
    },
}

impl Diagnostic for PublishError {
    /// The message for the operator, with a hint on what to do where there is one.
    fn problem(&self) -> Problem {
        match self {
            Self::Intake(error) => Problem::hinted(error, error.hint),
            Self::Audience(error) => error.problem(),
            Self::Store(error) => error.problem(),

            // Size limits.
            Self::TooLarge(bytes) => Problem::hinted(
                format!("a view of the object has {bytes} bytes, but the limit is {OBJECT_BYTES_MAX}"),
                "publish it in parts",
            ),
            Self::DirectTooLarge(bytes) => Problem::hinted(
                format!(
                    "a TLP:RED envelope has {bytes} bytes, but the limit for direct delivery is {DELIVERY_BYTES_MAX}"
                ),
                "publish it in parts",
            ),

            // The hub's state, its policy or its checks stand in the way.
            Self::Halted(halt) => halt.problem(),
            Self::RosterChanged => Problem::hinted(
                "the membership changed while this was being published",
                "publish it again; it was not released",
            ),
            Self::PolicyChanged => Problem::hinted(
                "the policy changed while this was being published",
                "publish it again; it was not released",
            ),
            Self::SecondPerson { fault, rules } => Problem::hinted(
                format!("{fault} ({})", rules.join("; ")),
                "publish it as a document, which then waits for approval in `cresset inbox`",
            ),
            Self::Incomplete(what) => Problem::hinted(
                format!("it lacks {what}"),
                "add it and publish again; [publish.quality] says what this hub requires",
            ),
            Self::Changed(changed) => {
                Problem::hinted(changed, "nothing was released; plan it again with --dry-run --plan-out")
            }
            Self::RoomFull => Problem::hinted(
                format!(
                    "no more objects can wait: the limit is {WAITING_MAX}, and {WAITING_PER_SOURCE_MAX} of one source"
                ),
                "answer what `cresset inbox` lists, and publish again",
            ),
            Self::Rejected { uuid, version } => Problem::hinted(
                format!("an operator has rejected version {version} of object `{uuid}`"),
                "save it again at its source, so that it gets the next version",
            ),
            Self::WriterStuck => Problem::hinted(
                "the log is not accepting entries at the moment",
                "publish the document again; objects that were already released are skipped",
            ),
            Self::Policy(error) => error.problem(),

            // The object conflicts with what is stored.
            Self::ForeignObject { uuid, owner } => Problem::hinted(
                format!("object `{uuid}` belongs to `{owner}`"),
                "add a sighting or a note instead; only the owner can publish a new version",
            ),
            Self::Imported { uuid } => Problem::hinted(
                format!("object `{uuid}` came by transfer from another consortium"),
                "add a sighting or a note instead; only the origin can publish a new version",
            ),
            Self::OtherContent { uuid, version } => Problem::hinted(
                format!("object `{uuid}` was published as version {version} with different content or markings"),
                "save it again at its source, so that it gets the next version",
            ),
            Self::Superseded { version, uuid } => Problem::hinted(
                format!(
                    "some of these hubs were told that version {version} of object `{uuid}` is not shared with \
                 them"
                ),
                "save it again at its source, so that it gets the next version",
            ),
            Self::Withdrawn { version, uuid } => Problem::hinted(
                format!("version {version} of object `{uuid}` was withdrawn"),
                "correct it and save it again at its source, so that it gets the next version",
            ),
            Self::Suppressed { cause, place } => Problem::hinted(format!("{cause}{place}"), cause.remedy()),

            // The inputs of a derived object.
            Self::Input(error) => error.to_problem(),
            Self::TooManyInputs { inputs, objects } => Problem::hinted(
                format!(
                    "too many inputs: {inputs} for each of {objects} objects exceeds the limit of {INPUTS_MAX} per request"
                ),
                "publish each object with its own inputs, or derive it from fewer",
            ),

            // These have their message in an `#[error]` attribute.
            Self::Parse(..)
            | Self::Detector(..)
            | Self::Retention(..)
            | Self::Plan(..)
            | Self::Release(..)
            | Self::Object(..)
            | Self::View(..)
            | Self::Encrypt(..)
            | Self::Randomness(..)
            | Self::PlanFile(..)
            | Self::NotListed
            | Self::OldVersion { .. } => Problem::new(self),
        }
    }
}

impl From<EncryptError> for PublishError {
    fn from(error: EncryptError) -> Self {
        match error {
            EncryptError::Content(ContentError::TooLarge(bytes)) => Self::TooLarge(bytes),
            error => Self::Encrypt(error),
        }
    }
}

impl From<IntakeError> for PublishError {
    fn from(error: IntakeError) -> Self {
        Self::Intake(error)
    }
}

impl From<StalePlanError> for PublishError {
    fn from(changed: StalePlanError) -> Self {
        Self::Changed(changed)
    }
}

impl PublishError {
    /// Whether the error is transient, so that the same request may succeed later.
    pub const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Halted(ReleaseHaltReason::Stopped(_) | ReleaseHaltReason::SuspendedByQuorum | ReleaseHaltReason::SuspendedTemporarily(_))
                | Self::Halted(ReleaseHaltReason::SwitchUnconfirmed | ReleaseHaltReason::OldWireVersion(_))
                | Self::RosterChanged
                | Self::PolicyChanged
                | Self::Policy(_)
                | Self::WriterStuck
                | Self::Store(_)
                | Self::Audience(_)
                | Self::Randomness(_)
                // The disk was full, or the bytes could not be read.
                | Self::Encrypt(EncryptError::Stream(_) | EncryptError::Randomness(_))
        )
    }
}

impl From<PublishError> for ServiceError {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Store(fault) | PublishError::Audience(AudienceError::Store(fault)) => fault.into(),
            PublishError::Randomness(_) | PublishError::Encrypt(_) => Self::internal(error.to_string()),
            PublishError::Intake(fault) => Self::usage_error(fault.to_string()).with_hint(fault.hint),
            PublishError::Parse(ParseError::Json(fault)) => Self::usage_error(format!("invalid JSON: {fault}")),
            // Gateways must not report transient errors as an invalid document.
            PublishError::RoomFull => Self::with_hint_in_message(ErrorKind::Busy, &error),
            _ if error.is_transient() => Self::with_hint_in_message(ErrorKind::Busy, &error),
            _ => Self::with_hint_in_message(ErrorKind::Invalid, &error),
        }
    }
}

/// An invalid input of a derived object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputError {
    /// The input; `None` if it is inherited, because the sender of the new version may not be allowed to know about it.
    pub input: Option<ObjectUuid>,
    /// What is wrong.
    pub fault: InputErrorKind,
}

/// What is wrong with an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputErrorKind {
    /// This hub does not have that version, or holds it for review.
    Unknown,
    /// It was withdrawn or destroyed.
    Withdrawn,
    /// The input is the derived object itself.
    Itself,
    /// It has this restriction, which the derived object lacks.
    Stricter(String),
}

impl InputError {
    /// Tells the operator why a derived object, such as a report, cannot be published with one of its inputs (the
    /// objects that it was made from), and hints at what to do.
    fn to_problem(&self) -> Problem {
        let input = match self.input {
            Some(uuid) => format!("input `{}`", uuid.hyphenated()),
            None => "one of its inputs".to_owned(),
        };

        match &self.fault {
            InputErrorKind::Unknown => Problem::hinted(
                format!("{input} is unknown, or is not stored in that version"),
                "`cresset list` shows what this hub serves; an object that waits for review cannot be an input",
            ),
            InputErrorKind::Withdrawn => Problem::hinted(
                format!("{input} was withdrawn or destroyed"),
                "recreate the object without that input, and list its inputs with --derived-from",
            ),
            InputErrorKind::Itself => Problem::hinted(
                format!("{input} is the object itself"),
                "leave it out; a new version needs no link to the earlier one",
            ),
            InputErrorKind::Stricter(restriction) => Problem::hinted(
                format!("it is marked more openly than {input}, which has {restriction}"),
                "give the whole object the strictest marking of its inputs",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connectors and clients never retry an event that the hub reports as invalid.
    #[test]
    fn a_passing_fault_is_no_refusal() {
        for error in [PublishError::RoomFull, PublishError::WriterStuck, PublishError::PolicyChanged] {
            assert_eq!(ServiceError::from(error).kind, ErrorKind::Busy);
        }
        assert_eq!(ServiceError::from(PublishError::Incomplete("a title".into())).kind, ErrorKind::Invalid);
    }

    #[test]
    fn a_refusal_has_its_hint_in_the_message_and_apart() {
        let error = ServiceError::from(PublishError::RosterChanged);
        assert_eq!((&error.message, &error.hint), (&PublishError::RosterChanged.to_string(), &None));
        assert_eq!(error.problem().hint.as_deref(), Some("publish it again; it was not released"));
        assert!(!error.problem().message.contains("hint"));
    }
}
