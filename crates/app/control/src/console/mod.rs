//! Sign-in links for the web console.

pub mod commands;

use cresset_api::Operation;
use serde::{Deserialize, Serialize};

/// A request for a sign-in link.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkRequest {
    /// Id or name of an account; may be absent if only one can sign in.
    pub account: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SignInLink {
    /// The single-use URL.
    pub url: String,
    /// Id of the account.
    pub account: String,
    /// Name of the person.
    pub name: String,
    /// Expiry time, in POSIX seconds.
    pub expires: u64,
}

/// Request: `account` (name or id; optional if there is one person).
/// Response: `url` that signs this person in once, `account`, `name`, `expires`.
pub const ISSUE_LINK: Operation<LinkRequest, SignInLink> = Operation::post("/v1/console/link");
