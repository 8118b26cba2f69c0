//! Saved release plans, and their approval by a second person.

use cresset_hub::publish::response::PublishedObject;
use serde::{Deserialize, Serialize};

use crate::orders::GateWord;

/// `POST /v1/plans?plan_bytes=` with a plan file as body, and the document behind it if there is one, says what it would release and
/// how it stands; `POST /v1/plans/approve?plan_bytes=&reason=` approves the two.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlanAnswer {
    /// Hexadecimal digest of the file.
    pub digest: String,
    /// POSIX seconds at which it was made.
    pub made: u64,
    /// POSIX seconds until which it can be approved and executed.
    pub until: u64,
    /// Roster that it was made under.
    pub roster_version: u64,
    /// What each hub would get.
    pub objects: Vec<PublishedObject>,
    /// Who has approved it.
    pub approved_by: Vec<GateWord>,
    /// Whether the document came with it and would go out exactly so now.
    #[serde(default)]
    pub fits: bool,
    /// Why it cannot be executed any more; without the document, as far as that shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated: Option<String>,
}

/// Query of both.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanQuery {
    /// So many octets of the body are the plan, the others the document; all of it is the plan, if absent.
    pub plan_bytes: Option<u64>,
    /// Why; recorded.
    #[serde(default)]
    pub reason: String,
}
