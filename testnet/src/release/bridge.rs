//! Adds a partner consortium before the freeze, so that the archive has imports, a ledger and transfer files.

use std::path::Path;

use anyhow::Result;

use crate::consortium::{self, BRIDGE_ACCOUNT, Consortium, DEADLINE, MEMBER};
use crate::fixture;

/// What an auditor needs to verify the imports.
pub(crate) const PARTNER_ROSTER: &str = "partner-roster.cbor";
/// The directories and the key file that `recipe/inputs/connectors.toml` names.
const INCOMING: &str = "from-north";
const OUTGOING: &str = "to-north";
const PARTNER_KEY: &str = "inputs/north.key";
/// Transfer files that the release wrote, and that a later one imports.
const UNDELIVERED: &str = "undelivered";

/// Links two test consortia by making the first hub of each a bridge, the hub that exchanges files with the other
/// side. The files pass through two directories under `root`, which are named from the west's point of view. Only
/// the north's hub is restarted here; the hub in `west` must then reload its connectors.
pub(super) fn configure_mutual_bridges(
    west: &mut Consortium<'_>,
    north: &mut Consortium<'_>,
    root: &Path,
) -> Result<()> {
    // Each member list (roster) names the other side as a partner for up to TLP:GREEN, and assigns the roles.
    let mut options = west.prepare_partner_agreement_options((north.name, &north.id), MEMBER, "green")?;
    options.extend(["--roles=AT=bridge,matching", "--roles=LU=matching"].map(str::to_owned));
    west.change_roster(&options)?;
    let mut options = north.prepare_partner_agreement_options((west.name, &west.id), MEMBER, "green")?;
    options.push("--roles=FI=bridge".to_owned());
    north.change_roster(&options)?;

    // Keep the north's roster, which is needed to verify what comes from there.
    std::fs::copy(north.roster_path(), root.join(PARTNER_ROSTER))?;

    // West to north: the north reads the west's outgoing directory. Save the key to which the west must encrypt.
    let partner = north.hub(MEMBER);
    std::fs::copy(
        consortium::configure_incoming_transfer(partner, west.name, &root.join(OUTGOING))?,
        root.join(PARTNER_KEY),
    )?;

    // North to west: export the west's key, and have the north send whatever a read-only account may see.
    let key = partner.site.directory.join("west.key");
    west.hub(MEMBER).run_cli(&["transfer", "key", "--out", &key.to_string_lossy()], &[0])?;
    consortium::add_read_only_account(partner, BRIDGE_ACCOUNT, "--kind organisation")?;
    consortium::configure_outgoing_transfer(partner, west.name, BRIDGE_ACCOUNT, &key, &root.join(INCOMING))?;
    // Pin the protocol version. This line continues the configuration section that was just written.
    partner.site.append_config("wire_version = 3")?;
    north.restart_hub(MEMBER)
}

/// Lets the partner send one more event after the frozen hub has stopped, and sets its files aside. Returns the event's UUID.
pub(super) fn create_undelivered_transfer(north: &mut Consortium<'_>, root: &Path) -> Result<String> {
    let sent = consortium::fetch_outgoing_transfer_status(north.hub(MEMBER), "west")?["sent"].take();
    let (uuid, event) = fixture::write_small(&root.join("inputs"), UNDELIVERED)?;
    north.hub(MEMBER).publish(&event, &[])?;
    north.network.wait_for(MEMBER, "a transfer file", DEADLINE, |hub| {
        Ok((consortium::fetch_outgoing_transfer_status(hub, "west")?["sent"] != sent).then_some(()))
    })?;
    north.network.stop_all()?;
    std::fs::rename(root.join(INCOMING), root.join(UNDELIVERED))?;
    std::fs::create_dir(root.join(INCOMING))?;
    Ok(uuid)
}
