//! `GET /v1/objects`: the objects that this hub holds, in the order in which it stored them.

use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

/// The default and maximum page size.
pub const LIMIT: usize = 50;

pub const LIMIT_MAX: usize = 1_000;

/// A page of objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListResponse {
    /// Newest first; with `after`, oldest first.
    pub objects: Vec<ListedObject>,
    /// The cursor of the next page in the same direction; `None` on the last.
    pub next: Option<String>,
    /// Pass this cursor as `after` to list later changes.
    pub latest: String,
}

/// What happened to an object. Only `after` lists removals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectChange {
    Stored,
    Withdrawn,
    Erased,
}

/// The current version of an object. The fields that `cresset show` also has mean the same.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedObject {
    pub change: ObjectChange,
    /// Pass this cursor as `after` to list the changes after this one.
    pub cursor: String,
    pub uuid: String,
    pub version: u64,
    /// Whether this hub published it.
    pub own: bool,
    /// Country and domain of the hub that published it; empty if the roster no longer has that hub.
    pub country: String,
    pub domain: String,
    /// For an object from another consortium: its origin, as `COUNTRY in PARTNER`. `country` is then the importing hub's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The strictest label among its units; empty once it is erased.
    pub tlp: String,
    /// Short name of its media type.
    pub format: String,
    pub media_type: String,
    /// When this hub stored the object, in POSIX seconds.
    pub stored_at: u64,
    pub units: u64,
    /// The shortened title; `None` if the object is removed or cannot be read.
    pub title: Option<String>,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// Name of the organisation that created it.
    pub source: String,
    /// Tags on the object as a whole.
    pub tags: Vec<String>,
}

/// Reads labels such as `amber,TLP:RED`.
pub fn parse_tlps(text: &str) -> Result<Vec<Tlp>, String> {
    let parse = |word: &str| {
        Tlp::from_user_input(word)
            .ok_or_else(|| format!("invalid TLP `{word}`: expected clear, green, amber, amber+strict or red"))
    };
    text.split(',').map(parse).collect()
}
