//! One-time links to the web console.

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
