//! An officer's connection to the hubs, which carry requests and proposals in place of files.
//!
//! A hub is trusted no more than the exchange folder.

mod client;
pub(crate) mod connect;
mod exchange;
mod selection;
mod settings;

pub(crate) use exchange::{fetch_checkpoint_times, sync_with_saved_hubs};
pub(crate) use settings::has_hub_accounts_file;
