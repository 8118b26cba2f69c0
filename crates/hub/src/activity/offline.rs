//! Actions of commands that run without the hub. Each waits in a file beside the fence, which a restore does not touch.

use std::error::Error;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use cresset_protocol::log::events::ActionKind;

use super::record::ActivityRecord;
use crate::config::HubConfig;
use crate::state::clock::system_clock;
use crate::state::folder::{create_private_directory, write_atomically};

pub(super) const FILE_SUFFIX: &str = ".cbor";

pub(super) fn directory(config: &HubConfig) -> PathBuf {
    config.fence_dir().join("activity")
}

/// Leaves the record of a finished command for the hub to take in. A failure is only logged.
pub fn record_offline_action(config: &HubConfig, kind: ActionKind, text: String) {
    let record = ActivityRecord::from_process_action(system_clock()(), kind, text);
    if let Err(error) = write_file(config, &record) {
        tracing::warn!(%error, "this command will not be listed by `cresset audit orders`");
    }
}

fn write_file(config: &HubConfig, record: &ActivityRecord) -> Result<(), Box<dyn Error>> {
    // The hub could not read what another user leaves.
    if config.data_dir.metadata()?.uid() != rustix::process::geteuid().as_raw() {
        return Err("it does not run as the owner of the data directory".into());
    }

    let directory = directory(config);
    create_private_directory(&directory)?;
    let name = format!("{:020}-{:010}{FILE_SUFFIX}", record.first.0, std::process::id());
    Ok(write_atomically(&directory.join(name), &minicbor::to_vec(record)?)?)
}
