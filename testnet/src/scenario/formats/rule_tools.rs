//! YARA-X and pySigma load what a hub serves, also when two hubs use the same rule names.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{RECIPIENT, SIGMA, YARA, publish};
use crate::hub::Hub;
use crate::misp::client::Client;
use crate::network::Network;
use crate::story::StepReporter;

/// Python with `yara-x` and `pysigma`, where `make test-clients` asks for it.
pub(super) const PYTHON: &str = "CRESSET_RULE_TOOLS";
const SCRIPT: &str = include_str!("../../../clients/rule_sets_load.py");
/// Each set, with the name that the script knows it by.
const SETS: [(&str, &str); 3] = [("yara", "set.yar"), ("yara?externals=true", "externals.yar"), ("sigma", "set.yml")];

/// Checks that the real tools YARA-X and pySigma can load the detection rules that a hub serves. The hub merges
/// rules from all hubs into one file for each set, which must stay valid even if two hubs use the same rule name.
/// `python` is an interpreter that has both tools.
pub(super) fn test_rule_sets_load(
    story: &StepReporter,
    network: &Network<'_>,
    python: &OsStr,
    directory: &Path,
) -> Result<()> {
    let hub = network.hub(RECIPIENT);
    let folder = directory.join("rule-sets");
    std::fs::create_dir(&folder)?;

    // Provoke that case with rules whose names are already in use.
    publish_clashing_rules(hub, &folder)?;

    // Download the merged sets, as a sensor would.
    let client = Client::create_account(&hub, "soc@hub.example", "--kind organisation")?;
    let runtime = tokio::runtime::Runtime::new()?;
    for (target, name) in SETS {
        std::fs::write(folder.join(name), runtime.block_on(client.get(&format!("feeds/rules/{target}")))?)?;
    }

    // The script loads each file, and exits with 0 only if the tools accept them all.
    let output =
        crate::process::run_expecting_exit_codes(Command::new(python).args(["-c", SCRIPT]).current_dir(&folder), &[0])?;
    story.print_text(String::from_utf8_lossy(&output.stdout).trim());
    Ok(())
}

/// Has the hub publish rules of its own, with the same names as those that it has received.
fn publish_clashing_rules(hub: Hub<'_>, folder: &Path) -> Result<()> {
    let files = [folder.join(YARA.name), folder.join(SIGMA.name)];
    for (path, sample) in files.iter().zip([YARA, SIGMA]) {
        std::fs::write(path, sample.text.replace("beacon.loader", "other.loader").replace("red-canary", "own"))?;
    }
    publish(hub, &files, "")?;
    Ok(())
}
