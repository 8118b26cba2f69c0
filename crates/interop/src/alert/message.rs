//! The message document.

use std::ops::Not;

use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

use super::vocabulary::{MessageKind, tlp_label};

/// What one hub tells others about an object. It names the object by UUID and repeats nothing of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Its own hyphenated UUID.
    pub id: String,
    /// What it says.
    pub kind: MessageKind,
    /// Its label: at least that of the object.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Part of an exercise.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exercise: bool,
    /// When it was written, in POSIX seconds.
    pub at: u64,
    /// The object; of an answer, the request. Only a request may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The version of that object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about_version: Option<u64>,
    /// Of an acknowledgement: the deadline of that version. It answers no other deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
    /// One unit of that object, such as a MISP attribute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Plain text. Receipts and acknowledgements have none, and policy may withhold it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
}
