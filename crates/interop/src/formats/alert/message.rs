//! The message document.

use std::ops::Not;

use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

use super::vocabulary::{MessageKind, tlp_label};

/// A message between hubs about an object. It refers to the object by UUID and repeats none of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The message's hyphenated UUID.
    pub id: String,
    pub kind: MessageKind,
    /// The TLP label, at least as strict as the object's.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Part of an exercise.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exercise: bool,
    /// When it was written, in POSIX seconds.
    pub at: u64,
    /// The UUID of the object concerned or, in an answer, of the request. Optional only in a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The version of that object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about_version: Option<u64>,
    /// For an acknowledgement, the alert deadline that it meets. It does not satisfy a different deadline of another version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
    /// One unit of that object, such as a MISP attribute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Plain text. Receipts and acknowledgements have none, and policy may withhold it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
}
