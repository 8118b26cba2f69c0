//! Matches objects against the networks, domains and products that constituents have registered.
//!
//! An object is opened once for all accounts that policy treats alike, and its hosts and products are cached in sorted form. An
//! index of all assets yields candidate accounts, each of which costs a few look-ups. TLP:RED is never matched.
//!
//! The crate is internal to the node: its API may change in any release.

mod advisory;
mod asset_index;
mod audience;
pub mod commands;
mod control;
mod csv;
mod exploited;
mod feed;
mod gateway;
mod own_page;
mod pages;
mod product;
mod reason;
mod service;
#[cfg(test)]
mod tests;

pub use self::audience::{ConcernedAccount, ConcernedAccounts, ExploitedNews, MATCHED_MEDIA_TYPES};
pub use audience::{WarnedAccount, WarningConcern, list_ended_warnings, list_open_warnings, list_related_ids};
pub use control::{PREVIEWED_MAX, ProductPreview};
pub use csv::{render_concerned_accounts_csv, render_concerns_csv};
pub use exploited::ExploitedConcern;
pub use feed::{ConcernItem, ConcernList, ConcernSelection, ITEMS_MAX, ObjectHead, ReasonVisibility};
pub use reason::{AdvisoryFix, AssetMatchReason, AssetMatchStatus, Vulnerability};
pub use service::ConcernService;
