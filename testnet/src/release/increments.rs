//! Makes a hub write the incremental audit bundles that `cresset-audit watch` reads.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::partners::ROOT_PLACEHOLDER;
use crate::network::Network;

/// How long a hub may take to export a scheduled bundle.
const EXPORT_DEADLINE: Duration = Duration::from_secs(90);

/// The section of the hub's configuration, and the directory that it names.
const SECTION: &str = "inputs/audit-export.toml";
const DIRECTORY: &str = "audit-export";
/// The hub writes this file after each bundle.
pub(super) const POSITION: &str = "data/audit-export.json";

/// Runs hub `n` with a scheduled export until it has written its next bundle, and moves that to the new directory `to`.
/// A schedule that ran all the time would fill the archive with bundles.
pub(super) fn export_next_scheduled_bundle(network: &mut Network<'_>, n: usize, root: &Path, to: &str) -> Result<()> {
    let site = network.hub(n).site;
    let config = std::fs::read(site.config_file())?;
    let section = std::fs::read_to_string(root.join(SECTION))?;
    let position = || std::fs::read(site.directory.join(POSITION)).ok();
    let before = position();

    network.stop_hub(n)?;
    site.append_config(&section.replace(ROOT_PLACEHOLDER, &root.to_string_lossy()))?;
    network.start_stopped_hub(n)?;
    network.wait_for(n, "a scheduled bundle", EXPORT_DEADLINE, |_| Ok((position() != before).then_some(())))?;
    network.stop_hub(n)?;
    std::fs::rename(root.join(DIRECTORY), root.join(to))?;

    std::fs::write(site.config_file(), config)?;
    network.start_stopped_hub(n)?;
    network.wait_until_connected()
}
