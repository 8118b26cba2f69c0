//! The web consoles of the hubs that `up` starts.

use std::fs::OpenOptions;
use std::io::Write;

use anyhow::{Context, Result};
use cresset_test_support::ports;

use crate::hub::Hub;
use crate::topology::HubSite;

/// The account that suggested commands sign in with.
pub(crate) const DUTY_OFFICER: &str = "duty-officer";

/// Two people who may act, so that one can approve what the other releases, and an auditor.
const ACCOUNTS: [(&str, &[&str]); 3] = [
    (DUTY_OFFICER, &["--kind", "person", "--organisation", "National CERT", "--publishes", "--cleared"]),
    ("team-lead", &["--kind", "person", "--organisation", "National CERT", "--publishes", "--cleared"]),
    ("auditor", &["--kind", "auditor", "--organisation", "Audit Office"]),
];

/// Gives a hub that has not started yet a console on a free loopback port.
pub(crate) fn configure(site: &HubSite) -> Result<()> {
    let port = ports::take()?;
    let file = OpenOptions::new().append(true).open(site.config());
    file.and_then(|mut file| write!(file, "\n[console]\nlisten = \"127.0.0.1:{port}\"\n"))
        .with_context(|| format!("cannot write `{}`", site.config().display()))
}

/// Adds the people who sign in.
pub(crate) fn add_accounts(hub: Hub<'_>) -> Result<()> {
    ACCOUNTS
        .into_iter()
        .try_for_each(|(name, options)| hub.run(&[&["account", "add", name], options].concat(), &[0]).map(drop))
}
