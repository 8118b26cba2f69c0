//! Which constituents an object concerns, and what concerns one of them.

use cresset_constituents::{Constituent, Items, ObjectHead};
use serde::{Deserialize, Serialize};

/// `GET /v1/objects/{uuid}/constituents?offset=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AudienceQuery {
    /// Leave out so many accounts.
    pub offset: Option<usize>,
    /// At most this many accounts; all if absent.
    pub limit: Option<usize>,
}

/// Whom an object concerns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AudienceAnswer {
    /// The object.
    pub object: ObjectHead,
    /// How many enabled accounts it concerns.
    pub total: usize,
    /// How many of them may read none of it.
    pub excluded: usize,
    /// Those that were asked for, the most pressing first.
    pub constituents: Vec<Constituent>,
}

/// `GET /v1/concerns?account=&since=&cursor=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConcernsQuery {
    /// The id of an account, or a name that only one has.
    pub account: String,
    /// Nothing that was stored earlier, in POSIX seconds.
    pub since: Option<u64>,
    /// That of an earlier answer.
    pub cursor: Option<String>,
    /// At most this many objects.
    pub limit: Option<usize>,
}

/// What concerns an account, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConcernsAnswer {
    /// The id of the account.
    pub account: String,
    /// The name of its organisation.
    pub organisation: String,
    /// How many assets that has.
    pub assets: usize,
    /// The objects.
    #[serde(flatten)]
    pub found: Items,
}
