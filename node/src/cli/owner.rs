//! Keeps root from creating files that the hub's user could not open.

use std::path::Path;

use super::error::NodeError;
use crate::config::Config;
use crate::service::ServiceUser;

/// The configuration, for a command that writes to the data directory.
pub(super) fn load_config_for_writing(path: &Path) -> Result<Config, NodeError> {
    let config = Config::load(path)?;
    refuse_running_as_root(&config)?;
    Ok(config)
}

pub(super) fn refuse_running_as_root(config: &Config) -> Result<(), NodeError> {
    match ServiceUser::find_owner_if_root(&config.hub.data_dir) {
        Some(_) => Err(NodeError::Root(config.hub.data_dir.clone())),
        None => Ok(()),
    }
}
