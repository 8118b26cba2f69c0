//! Requests and reports of the control API. Requests hold the value, so they have no `Debug` and travel only in bodies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// How to handle an object of this hub whose current version contains the value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemainderAction {
    /// The whole object is withdrawn.
    #[default]
    Withdraw,
    /// It is published again without the value.
    Republish,
    /// It is published again with the value replaced by this text.
    Replace(String),
}

/// `POST /v1/subject/find`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubjectFindRequest {
    /// The data subject's identifier.
    pub value: String,
    /// The planned handling of this hub's objects.
    #[serde(default)]
    pub rest: RemainderAction,
    /// `next` of the previous response.
    pub from: Option<String>,
}

/// The results of one step of a search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SubjectSearchResults {
    /// Objects with the value in any stored version.
    pub objects: Vec<SubjectObjectMatch>,
    /// Other items that contain the value. Only in the last step.
    pub items: Vec<SubjectDataItem>,
    /// The number of versions searched.
    pub searched: u64,
    /// The number of stored versions. Only in the first step.
    pub total: Option<u64>,
    /// Versions that are damaged, and may have the value.
    pub unreadable: u64,
    /// Where to continue; absent after the last step.
    pub next: Option<String>,
    /// Places and recipients that this hub cannot see; in the last step.
    pub unseen: Vec<String>,
    /// Places that have the value and keep it after an erasure, each with the reason; in the last step.
    #[serde(default)]
    pub kept: Vec<String>,
}

/// An object with the value, and who got it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SubjectObjectMatch {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Its media type.
    pub format: String,
    /// Country and domain of the hub that published it.
    pub origin: String,
    /// Whether this hub published it.
    pub own: bool,
    /// The versions that have the value.
    pub versions: BTreeSet<u64>,
    /// Whether the currently served version contains the value.
    pub served: bool,
    /// The types of the units that contain the value.
    pub places: BTreeSet<String>,
    /// The ground of a legal hold, which keeps it from being destroyed.
    pub legal_hold: Option<String>,
    /// Why the object cannot be republished, if that was requested.
    pub obstacle: Option<String>,
    /// Whether erasing removes only the value from another hub's object.
    #[serde(default)]
    pub keeps_rest: bool,
    /// Hyphenated UUIDs of the notes and other derived objects, of any hub, that are withdrawn with these versions.
    #[serde(default)]
    pub derived: Vec<String>,
    /// Hubs that this hub gave a unit with the value.
    pub hubs: BTreeSet<String>,
    /// Accounts and connected servers that are recorded as having got a part of the object, or that may read the value.
    pub accounts: BTreeSet<SubjectDataRecipient>,
}

/// An account or a connected server that got an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubjectDataRecipient {
    /// Its name; the pseudonym of an account that was removed.
    pub name: String,
    /// `read`, `downloaded`, `pulled`, `pushed` or `may read`.
    pub how: String,
}

/// An item that contains the value and is not a stored object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubjectDataItem {
    /// What it is, such as `review case` or `local tag`.
    pub kind: String,
    /// Identifies the item within its kind. Never contains the value.
    pub id: String,
    /// Hyphenated UUID of the object that it is about.
    pub object: Option<String>,
    /// Whether erasing removes only the value. The remainder of a queued object is requeued under a new number.
    #[serde(default)]
    pub keeps_rest: bool,
}

/// `POST /v1/subject/erase`: carries out a part of the plan that `find` returned.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubjectEraseRequest {
    /// The data subject's identifier.
    pub value: String,
    /// How to handle this hub's objects, as given to `find`.
    #[serde(default)]
    pub rest: RemainderAction,
    /// The reason. It is recorded, so it must not contain the value.
    pub reason: String,
    /// Hyphenated UUIDs.
    #[serde(default)]
    pub objects: Vec<String>,
    /// The items to erase, as returned by `find`.
    #[serde(default)]
    pub items: BTreeSet<SubjectDataItem>,
}

/// `POST /v1/subject/allow`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubjectAllowRequest {
    /// A value that was erased or corrected.
    pub value: String,
    /// The reason. It is recorded, so it must not contain the value.
    pub reason: String,
}

/// The result of an erasure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErasureReport {
    /// The result for each object of the request.
    pub objects: Vec<ErasedObject>,
    /// The items that were deleted or redacted.
    pub items: Vec<SubjectDataItem>,
    /// The items kept because of a legal hold.
    pub held_items: Vec<SubjectDataItem>,
}

/// The result of an erasure for one object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErasedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Whether it was withdrawn from the other hubs.
    pub withdrawn: bool,
    /// Versions that were destroyed here.
    pub destroyed: BTreeSet<u64>,
    /// Versions of another hub's object that were redacted here, and are still served.
    #[serde(default)]
    pub redacted: BTreeSet<u64>,
    /// The ground of a legal hold: the versions are no longer served, and are kept.
    pub legal_hold: Option<String>,
    /// UUID and version under which it was published again.
    pub republished: Option<(String, u64)>,
    /// Countries of the hubs that got that version.
    #[serde(default)]
    pub shared_with: BTreeSet<String>,
    /// Why the new version was released to no hub.
    pub not_released: Option<String>,
    /// Whether parts of it wait for review.
    #[serde(default)]
    pub awaits_review: bool,
    /// Why the object was not republished, if that was requested.
    pub obstacle: Option<String>,
}

impl SubjectDataItem {
    /// An item about an object.
    pub fn new(kind: &str, id: impl ToString, object: Option<&cresset_protocol::ids::ObjectUuid>) -> Self {
        let object = object.map(|uuid| uuid.hyphenated());
        Self { kind: kind.to_owned(), id: id.to_string(), object, keeps_rest: false }
    }

    /// Sets whether erasing removes only the value from the item.
    #[must_use]
    pub fn with_rest_kept(self, keeps_rest: bool) -> Self {
        Self { keeps_rest, ..self }
    }

    pub(super) fn key(&self) -> (&str, &str, Option<&str>) {
        (&self.kind, &self.id, self.object.as_deref())
    }
}
