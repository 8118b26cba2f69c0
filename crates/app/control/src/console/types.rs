//! One-time links to the web console.

use serde::{Deserialize, Serialize};

/// Whom a link is for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkRequest {
    /// Id or name of an account; may be absent if only one can sign in.
    pub account: Option<String>,
}

/// A link that signs somebody in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Link {
    /// It works once.
    pub url: String,
    /// Id of the account.
    pub account: String,
    /// Name of the person.
    pub name: String,
    /// When it stops working, in POSIX seconds.
    pub expires: u64,
}
