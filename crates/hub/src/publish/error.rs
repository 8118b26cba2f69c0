//! Why something was not published.

use cresset_crypto::RandomnessError;
use cresset_crypto::envelope::EncryptError;
use cresset_interop::ParseError;
use cresset_interop::intake::IntakeError;
use cresset_policy::detectors::DetectorError;
use cresset_policy::plan::PlanError;
use cresset_policy::plan::approval::ApprovalError;
use cresset_policy::plan::file::{Changed, PlanFileError};
use cresset_policy::release::ReleaseError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::envelope::ContentError;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::layout::ObjectError;
use cresset_protocol::object::view::ViewError;
use cresset_provenance::StoreError;
use thiserror::Error;

use super::limits::{DELIVERY_BYTES_MAX, HOLDS_MAX};
use crate::error::{ErrorKind, ServiceError};
use crate::inputs::INPUTS_MAX;
use crate::log::audiences::AudienceError;
use crate::log::halt::Halt;
use crate::policy::PolicyError;
use crate::review::NoteError;
use crate::suppression::Cause;

/// Why nothing was published.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum PublishError {
    /// The file.
    Intake(IntakeError),
    /// The document.
    #[error(transparent)]
    Parse(ParseError),
    /// It contains something that this network does not carry.
    #[error(transparent)]
    Detector(#[from] DetectorError),
    /// A retention class that cannot be applied.
    #[error("{0}")]
    Retention(String),
    /// No plan.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The decision table.
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The attribute tree.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// A view.
    #[error(transparent)]
    View(#[from] ViewError),
    /// Audience keys.
    #[error(transparent)]
    Audience(#[from] AudienceError),
    /// Encryption.
    #[error(transparent)]
    Encrypt(EncryptError),
    /// No randomness.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// The database.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A view exceeds the object size limit.
    TooLarge(u64),
    /// A TLP:RED view exceeds the size limit of a direct delivery.
    DirectTooLarge(usize),
    /// This hub releases nothing at the moment.
    Halted(Halt),
    /// The roster or a recipient's status changed between plan and execution.
    RosterChanged,
    /// Another policy came into force between plan and execution.
    PolicyChanged,
    /// Policy requires a second person.
    SecondPerson {
        /// What is missing.
        fault: ApprovalError,
        /// The text of those rules.
        rules: Vec<String>,
    },
    /// It lacks something that this hub's operator requires.
    Incomplete(String),
    /// The plan is too large for a plan file.
    #[error(transparent)]
    PlanFile(#[from] PlanFileError),
    /// The plan is out of date.
    Changed(Changed),
    /// Too many publishes are on hold.
    HoldsFull,
    /// The writer refused the previous object.
    WriterStuck,
    /// The required policy is not in force.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// This hub is in no roster.
    #[error("the roster does not list this hub")]
    NotListed,
    /// Somebody else's object.
    ForeignObject {
        /// Its UUID.
        uuid: String,
        /// Who owns it.
        owner: String,
    },
    /// An object that this hub has imported.
    Imported {
        /// Its UUID.
        uuid: String,
    },
    /// The same version with another content.
    OtherContent {
        /// Its UUID.
        uuid: String,
        /// The version.
        version: ObjectVersion,
    },
    /// Some recipients already have this version number as a notice.
    Superseded {
        /// Its UUID.
        uuid: String,
        /// The version.
        version: ObjectVersion,
    },
    /// A version that its owner withdrew.
    Withdrawn {
        /// Its UUID.
        uuid: String,
        /// The version.
        version: ObjectVersion,
    },
    /// It has something that was erased or withdrawn.
    Suppressed {
        /// What.
        cause: Cause,
        /// In which unit, if in one.
        place: String,
    },
    /// An input refuses a derived object.
    Input(InputError),
    /// A request has too many inputs.
    TooManyInputs {
        /// Of each object.
        inputs: usize,
        /// In the document.
        objects: usize,
    },
    /// A version below the newest.
    #[error("object `{uuid}` has version {newest} already, {offered} is older")]
    OldVersion {
        /// Its UUID.
        uuid: String,
        /// The newest version here.
        newest: ObjectVersion,
        /// The one offered.
        offered: ObjectVersion,
    },
}

impl Diagnostic for PublishError {
    fn problem(&self) -> Problem {
        match self {
            Self::Intake(error) => Problem::hinted(error, error.hint),
            Self::Audience(error) => error.problem(),
            Self::Store(error) => error.problem(),
            Self::TooLarge(bytes) => Problem::hinted(
                format!("a view of it has {bytes} bytes, an envelope takes {OBJECT_BYTES_MAX}"),
                "publish it in parts",
            ),
            Self::DirectTooLarge(bytes) => Problem::hinted(
                format!(
                    "a view with TLP:RED makes an envelope of {bytes} bytes, a delivery takes \
                 {DELIVERY_BYTES_MAX}"
                ),
                "publish it in parts",
            ),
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
                "`cresset publish FILE --dry-run --plan-out PLAN`, then somebody else runs \
                 `cresset plan approve PLAN FILE`, then `cresset publish --plan PLAN FILE`",
            ),
            Self::Incomplete(what) => Problem::hinted(
                format!("it lacks {what}"),
                "add it and publish again; [publish.quality] says what this hub requires",
            ),
            Self::Changed(changed) => {
                Problem::hinted(changed, "nothing was released; plan it again with --dry-run --plan-out")
            }
            Self::HoldsFull => Problem::hinted(
                format!("{HOLDS_MAX} publishes are on hold already"),
                "`cresset publish waiting` lists them; --hold 0 publishes at once",
            ),
            Self::WriterStuck => Problem::hinted(
                "the log takes nothing more at the moment",
                "publish the document again; what is out already is not repeated",
            ),
            Self::Policy(error) => error.problem(),
            Self::ForeignObject { uuid, owner } => Problem::hinted(
                format!("object `{uuid}` belongs to `{owner}`"),
                "add a sighting or a note instead; only its owner versions it",
            ),
            Self::Imported { uuid } => Problem::hinted(
                format!("object `{uuid}` came by transfer from another consortium"),
                "add a sighting or a note instead; only its origin versions it",
            ),
            Self::OtherContent { uuid, version } => Problem::hinted(
                format!("object `{uuid}` was published as version {version} with another content or other markings"),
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
            Self::Input(error) => error.problem(),
            Self::TooManyInputs { inputs, objects } => Problem::hinted(
                format!("{inputs} inputs for each of {objects} objects are more than the {INPUTS_MAX} of one request"),
                "publish each object with its own inputs, or derive it from fewer",
            ),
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

impl From<Changed> for PublishError {
    fn from(changed: Changed) -> Self {
        Self::Changed(changed)
    }
}

impl PublishError {
    /// Whether a retry may succeed with the same document and order.
    pub const fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Halted(Halt::Stopped(_) | Halt::SuspendedByQuorum | Halt::SuspendedTemporarily(_))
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
            PublishError::Intake(fault) => Self::usage(fault.to_string()).hint(fault.hint),
            PublishError::Parse(ParseError::Json(fault)) => Self::usage(format!("invalid JSON: {fault}")),
            // A gateway must not report these as faults of the document.
            PublishError::HoldsFull => Self::with_hint_in_message(ErrorKind::Busy, &error),
            _ if error.is_passing() => Self::with_hint_in_message(ErrorKind::Busy, &error),
            _ => Self::with_hint_in_message(ErrorKind::Invalid, &error),
        }
    }
}

impl From<NoteError> for PublishError {
    fn from(error: NoteError) -> Self {
        match error {
            NoteError::Parse(error) => Self::Parse(error),
            NoteError::Store(error) => Self::Store(error),
        }
    }
}

/// Why an input refuses a derived object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputError {
    /// `None` if it is inherited: whoever sends the new version may not be allowed to know of it.
    pub input: Option<ObjectUuid>,
    /// What is wrong.
    pub fault: InputFault,
}

/// What is wrong with an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputFault {
    /// This hub does not have that version, or holds it for review.
    Unknown,
    /// It was withdrawn or destroyed.
    Withdrawn,
    /// It is the derived object.
    Itself,
    /// It has this restriction, which the derived object lacks.
    Stricter(String),
}

impl InputError {
    pub(super) fn problem(&self) -> Problem {
        let named = |uuid: ObjectUuid| format!("input `{}`", uuid.hyphenated());
        let input = self.input.map_or_else(|| "one of its inputs".to_owned(), named);
        match &self.fault {
            InputFault::Unknown => Problem::hinted(
                format!("{input} is not here, or not in that version"),
                "`cresset list` shows what this hub serves; an object that waits for review cannot be an input",
            ),
            InputFault::Withdrawn => Problem::hinted(
                format!("{input} was withdrawn or destroyed"),
                "make the object again without it, and name its inputs with --derived-from",
            ),
            InputFault::Itself => Problem::hinted(
                format!("{input} is the object itself"),
                "leave it out; a new version needs no link to the earlier one",
            ),
            InputFault::Stricter(restriction) => Problem::hinted(
                format!("it is marked more openly than {input}, which has {restriction}"),
                "give the whole object the strictest marking of its inputs",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Links and clients give an event up for good when the hub says that it is at fault.
    #[test]
    fn a_passing_fault_is_no_refusal() {
        for error in [PublishError::HoldsFull, PublishError::WriterStuck, PublishError::PolicyChanged] {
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
