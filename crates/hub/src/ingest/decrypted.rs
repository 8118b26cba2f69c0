//! The results of decrypting an envelope.

use cresset_protocol::ids::{AudienceId, UnixSeconds};
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::patch::Patch;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::NewObject;
use cresset_provenance::reception::NewAudienceKey;
use zeroize::Zeroizing;

use super::{ReceiveError, WaitingPatch};

pub(super) enum DecryptionOutcome {
    /// The parts of an object sent to this hub, verified against the logged commitment.
    View(Box<OpenedView>),
    /// A patch, which a background task turns into the whole view.
    Patch(Box<WaitingPatch>, Box<Patch>),
    /// The envelope decrypts, but its content does not match the logged commitment.
    Invalid(String, Opening),
    /// It uses a feature that this software version does not know. The opening is there if it could be decrypted.
    Unreadable(String, Option<Opening>),
    /// The validated contact card of the hub that sent it, with its time of issue.
    Contacts(UnixSeconds, Zeroizing<Vec<u8>>, Opening),
    /// An audience key for this hub.
    Grant(NewAudienceKey, Opening),
    /// A new audience key that is not shared with this hub.
    Outside(AudienceId),
    /// Addressed to other hubs.
    NotForUs,
    /// Encrypted with a shared audience key that has not arrived yet.
    AwaitsKey,
    /// Large: it is stored first, so that hubs which fetch it from here do not wait for the decryption.
    /// An envelope of a blocked hub is stored likewise.
    KeptFirst,
    /// Its embedded documents must be parsed. It is stored, and the inbox opens it apart from other envelopes.
    HasDocuments,
    Known,
    /// It was withdrawn or erased.
    Erased,
}

/// A decrypted and verified view, ready for admission.
pub(super) struct OpenedView {
    pub(super) view: VerifiedView,
    /// Indexed and ready for the store. Admission sets its status and time.
    pub(super) object: Result<NewObject, ReceiveError>,
    pub(super) opening: Opening,
    /// Why the object cannot be rebuilt. Checked here because opening runs in parallel.
    pub(super) format_fault: Option<String>,
    /// A description of the classification mark, if the view has one.
    pub(super) classified: Option<String>,
    pub(super) erased: ErasedValues,
}

/// Whether a view has values that were erased here for a data subject.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ErasedValues {
    Absent,
    /// None was found, but an embedded file could not be searched.
    Unknown,
    /// The erased values were removed from the copy to be stored.
    Removed,
    /// The erased values cannot be removed, so the object must not be stored.
    Inseparable,
}

impl ErasedValues {
    /// Whether the envelope has an erased value, and so must not be kept.
    pub(super) const fn is_found(self) -> bool {
        matches!(self, Self::Removed | Self::Inseparable)
    }
}
