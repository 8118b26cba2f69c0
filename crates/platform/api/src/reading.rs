//! Requests that are answered under an account's reading policy.

use serde::{Deserialize, Serialize};

/// A request of the HTTPS API, made by an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AsAccount<T> {
    /// Name or id of the account whose view is meant; by default that of a person of the hub's own organisation.
    pub account: Option<String>,
    /// What is asked.
    pub request: T,
}
