//! Requests and reports of the control API. Requests hold the value, so they have no `Debug` and travel only in bodies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What is done about an own object whose current version has the value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rest {
    /// The whole object is withdrawn.
    #[default]
    Withdraw,
    /// It is published again without the value.
    Republish,
    /// It is published again with this in place of the value.
    Replace(String),
}

/// `POST /v1/subject/find`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FindRequest {
    /// The data subject's identifier.
    pub value: String,
    /// What to plan for.
    #[serde(default)]
    pub rest: Rest,
    /// `next` of the previous response.
    #[serde(default)]
    pub from: Option<String>,
}

/// One step of a search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    /// Objects with the value in any stored version.
    pub objects: Vec<FoundObject>,
    /// Anything else that has it; in the last step.
    pub items: Vec<Item>,
    /// Versions that were looked at.
    pub searched: u64,
    /// Versions that are stored; in the first step.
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
pub struct FoundObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Its media type.
    pub format: String,
    /// Country and domain of the hub that published it.
    pub origin: String,
    /// Whether that is this hub.
    pub own: bool,
    /// The versions that have the value.
    pub versions: BTreeSet<u64>,
    /// Whether the version that is being served is one of them.
    pub served: bool,
    /// Types of the units that have it.
    pub places: BTreeSet<String>,
    /// The ground of a legal hold, which keeps it from being destroyed.
    pub legal_hold: Option<String>,
    /// Why it cannot be published again, if that was asked for.
    pub obstacle: Option<String>,
    /// Whether erasing takes only the value out of another hub's object.
    #[serde(default)]
    pub keeps_rest: bool,
    /// Hubs that this hub gave a unit with the value.
    pub hubs: BTreeSet<String>,
    /// Accounts and connected servers that are recorded as having got the object, or a part of it.
    pub accounts: BTreeSet<Recipient>,
}

/// An account or a connected server that got an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Recipient {
    /// Its name; the pseudonym of an account that was removed.
    pub name: String,
    /// `read`, `downloaded`, `pulled` or `pushed`.
    pub how: String,
}

/// Something with the value that is not a stored object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Item {
    /// What it is, such as `review case` or `local tag`.
    pub kind: String,
    /// Which one of that kind. It never holds the value.
    pub id: String,
    /// Hyphenated UUID of the object that it is about.
    pub object: Option<String>,
    /// Whether erasing takes only the value out of it. The rest of an object waits under a new number.
    #[serde(default)]
    pub keeps_rest: bool,
}

/// `POST /v1/subject/erase`: carries out a part of the plan that `find` returned.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EraseRequest {
    /// The data subject's identifier.
    pub value: String,
    /// As in the plan.
    #[serde(default)]
    pub rest: Rest,
    /// Why; recorded, so it must not have the value.
    pub reason: String,
    /// Hyphenated UUIDs.
    #[serde(default)]
    pub objects: Vec<String>,
    /// As in the plan.
    #[serde(default)]
    pub items: BTreeSet<Item>,
}

/// `POST /v1/subject/allow`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AllowRequest {
    /// A value that was erased or corrected.
    pub value: String,
    /// Why; recorded, so it must not have the value.
    pub reason: String,
}

/// What was done.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Erasure {
    /// One for each object of the request.
    pub objects: Vec<ErasedObject>,
    /// The items that were deleted, or lost the value.
    pub items: Vec<Item>,
    /// Those that a legal hold keeps.
    pub held_items: Vec<Item>,
}

/// What was done to an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErasedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Whether it was withdrawn from the other hubs.
    pub withdrawn: bool,
    /// Versions that were destroyed here.
    pub destroyed: BTreeSet<u64>,
    /// Versions of another hub that lost the value here, and are still served.
    #[serde(default)]
    pub redacted: BTreeSet<u64>,
    /// The ground of a legal hold: the versions are no longer served, and are kept.
    pub legal_hold: Option<String>,
    /// UUID and version under which it was published again.
    pub republished: Option<(String, u64)>,
    /// Countries of the hubs that got that version.
    #[serde(default)]
    pub shared_with: BTreeSet<String>,
    /// Why no hub got it.
    #[serde(default)]
    pub not_released: Option<String>,
    /// Whether parts of it wait for review.
    #[serde(default)]
    pub awaits_review: bool,
    /// Why it was not published again, if that was asked for.
    pub obstacle: Option<String>,
}

impl Item {
    /// An item about an object.
    pub fn new(kind: &str, id: impl ToString, object: Option<&cresset_protocol::ids::ObjectUuid>) -> Self {
        let object = object.map(|uuid| uuid.hyphenated());
        Self { kind: kind.to_owned(), id: id.to_string(), object, keeps_rest: false }
    }

    /// The same, and whether erasing leaves a rest of it.
    #[must_use]
    pub fn keeping_rest(self, keeps_rest: bool) -> Self {
        Self { keeps_rest, ..self }
    }

    /// What tells it from other items.
    pub(super) fn key(&self) -> (&str, &str, Option<&str>) {
        (&self.kind, &self.id, self.object.as_deref())
    }
}
