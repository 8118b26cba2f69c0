//! Private matching, for the operator.

use serde::{Deserialize, Serialize};

/// `GET` lists, and `POST` asks. Below it are `offer` and the queries by their UUIDs.
pub const ROUTE: &str = "/v1/matches";

/// The parameters of `POST /v1/matches` and `GET /v1/matches/{id}`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wait {
    /// Wait this long for hubs that have not answered.
    pub wait_s: u64,
}

/// The parameters of `GET /v1/matches`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListQuery {
    /// Entries of each list.
    pub limit: Option<usize>,
}
