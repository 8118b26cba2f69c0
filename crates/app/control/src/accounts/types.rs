//! The export of accounts. The other requests and responses are those of `cresset_gateway::accounts`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AccountTable {
    /// The constituents' accounts as CSV.
    pub csv: String,
}
