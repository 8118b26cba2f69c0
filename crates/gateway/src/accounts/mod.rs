//! Who may call: accounts, their credentials, and their administration.

mod account;
mod admin;
mod api_key;
mod delegation;
mod error;
mod own_names;
mod registry;
mod revocations;
mod types;

pub use account::{Account, AccountKey, KeyScope, Organisation};
pub use admin::AccountAdmin;
#[cfg(test)]
pub(crate) use api_key::ApiKey;
pub use api_key::KeyDigest;
pub use error::AccountError;
pub use registry::{AccountIndex, Accounts};
pub use revocations::learn_revocations;
pub use types::{AccountKind, AccountList, AccountOrganisation, AccountRequest, AccountRole, AccountSummary};
pub(crate) use types::{ColleagueRequest, KeyRequest};
