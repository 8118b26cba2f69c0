//! Runs a small consortium with a release's programs, and archives the files that its users would keep.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::call::https;
use super::workspace::{ARCHIVE, Frozen, MANIFEST, ROOT_PLACEHOLDER, replace_in_toml};
use crate::founding::{self, GroupPlan};
use crate::hub::Hub;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::{Lifetime, Programs, run};
use crate::story::Story;
use crate::topology::Topology;
use crate::{audit, fixture};

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const GROUP: GroupPlan<'_> = GroupPlan { name: "Beacon", members: &["AT", "LU"] };
/// Receipts and opening backups are written every ten minutes; the clock skips one such slot.
const SLOT_SECONDS: i64 = 610;
const DEADLINE: Duration = Duration::from_secs(120);
/// Accounts at Austria's hub, with the options of `cresset account add`.
const ACCOUNTS: [(&str, &str); 6] = [
    ("misp", "--kind organisation --publishes"),
    ("analyst", "--kind person --cleared"),
    ("soc", "--kind constituent --need-to-know --contributes --administers --sector energy --group Beacon"),
    ("feed", "--kind constituent --read-only"),
    ("auditor", "--kind auditor"),
    ("former", "--kind constituent"),
];
/// Names of files that are left out: logs, and what only describes the machine that froze the release.
const LEFT_OUT: [&str; 7] =
    ["hub.log", "LOG", "testnet.json", "cresset.toml", "token.conf", "ceremony-tokens.conf", "pin"];

/// Writes the archive into the release's folder. `root` is the directory for the network.
pub(super) fn archive(programs: &Programs, recipe: &Path, release: &Path, root: &Path) -> Result<()> {
    let topology = Topology::create(root, 3, 3)?;
    let clock = ShiftedClock::create(root.parent().context("the network's directory has no parent")?)?;
    let mut programs = programs.clone();
    programs.clock = Some(clock.clone());
    let story = Story::new();
    let founded = founding::found(&story, &programs, &topology, Some(GROUP))?;
    let group = founded.group.context("the roster has no group")?;
    run(Command::new("cp").arg("-R").arg(recipe.join("inputs")).arg(root), &[0])?;
    let inputs = root.join("inputs");

    let mut network = Network::start(&programs, &topology, Lifetime::Story)?;
    network.wait_until_connected()?;
    let mut variables = story.step("Publish and add accounts", || {
        publish(&mut network, &inputs, &group)?;
        add_accounts(&network.hub(AUSTRIA))
    })?;
    let until = story.step("Export the bundles", || {
        let published = network.hub(AUSTRIA).status()?.size;
        clock.set_to(clock.now()? + SLOT_SECONDS)?;
        network.wait(AUSTRIA, "a slot", DEADLINE, |hub| Ok((hub.status()?.backed_up >= published).then_some(())))?;
        let until = clock.now()?.unsigned_abs();
        audit::wait_until_witnessed(&programs, &network, &root.join("bundles"), &founded.consortium, until)?;
        Ok(until)
    })?;
    network.hub(AUSTRIA).backup(&root.join("backup"))?;
    // What follows the backup stays in the database's write-ahead log.
    network.hub(AUSTRIA).publish(&fixture::write_small(&inputs, "after-backup")?.1, &[])?;
    network.stop_all()?;
    founding::revoke(&programs, &topology, &founded.consortium, 1, "EE")?;

    variables.extend([("consortium".to_owned(), founded.consortium), ("until".to_owned(), until.to_string())]);
    std::fs::write(root.join(MANIFEST), serde_json::to_vec_pretty(&Frozen { time: clock.now()?, variables })?)?;
    topology.hubs.iter().skip(1).try_for_each(|site| std::fs::remove_dir_all(site.data()))?;
    pack(root, &release.join(ARCHIVE))
}

/// Leaves Austria with own and received objects up to TLP:RED, and with something in each of its queues.
fn publish(network: &mut Network<'_>, inputs: &Path, group: &str) -> Result<()> {
    let (austria, luxembourg) = (network.hub(AUSTRIA), network.hub(LUXEMBOURG));
    let input = |name: &str| inputs.join(name).to_string_lossy().into_owned();
    austria.run(&["policy", "adopt", &input("national"), "--reason", "frozen"], &[0])?;
    for hub in [austria, luxembourg] {
        hub.run(&["contacts", "state", &input("contacts.toml")], &[0])?;
    }
    let addressing = ["--to", "EE", "--group", GROUP.name];
    austria.publish(&fixture::write_beacon(inputs, group)?, &addressing)?;
    austria.publish(&fixture::write_beacon_update(inputs, group)?, &addressing)?;
    austria.run(&["publish", &input("unlabelled.json")], &[0, 4])?;
    austria
        .run(&["publish", &fixture::write_small(inputs, "on-hold")?.1.to_string_lossy(), "--hold", "24h"], &[0, 3])?;
    std::fs::write(input("layers.json"), fixture::layers(group)?.to_string())?;
    luxembourg.publish(Path::new(&input("layers.json")), &["--to", "AT", "--group", GROUP.name])?;
    luxembourg.publish(&fixture::write_small(inputs, "received")?.1, &[])?;
    network.hub(2).publish(&fixture::write_small(inputs, "in-review")?.1, &[])?;
    fixture::write_small(inputs, "new")?;
    network.wait_until_equal()?;
    let red = fixture::layer_value("red");
    network.wait(AUSTRIA, "the TLP:RED value", DEADLINE, |hub| Ok((hub.search(&red)? > 0).then_some(())))
}

/// Adds the accounts and lets them write; gives their keys and ids by name.
fn add_accounts(hub: &Hub<'_>) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (name, options) in ACCOUNTS {
        let line = format!("--json account add {name}.example --organisation {name}-org {options}");
        let added: Value = serde_json::from_slice(&hub.run(&Vec::from_iter(line.split(' ')), &[0])?.stdout)?;
        for (what, value) in [("key", &added["key"]), ("id", &added["accounts"][0]["id"])] {
            let value = value.as_str().with_context(|| format!("the new account has no {what}"))?;
            variables.insert(format!("{name}-{what}"), value.to_owned());
        }
    }
    hub.run(&["account", "disable", &variables["former-id"]], &[0])?;
    let mut draft = fixture::small("draft").1;
    draft["Event"]["published"] = json!(false);
    let now = jiff::Timestamp::now().as_second();
    for (account, request, body) in [
        ("misp-key", "POST /events/add", draft),
        ("soc-key", "POST /events/add", fixture::small("contributed").1),
        ("misp-key", "POST /sightings/add", json!({ "value": fixture::layer_value("green") })),
    ] {
        let response = https(hub.site, now, &variables[account], request, &body.to_string())?;
        ensure!(response.status == 200, "{request}: {} {}", response.status, response.body);
    }
    Ok(variables)
}

fn pack(root: &Path, archive: &Path) -> Result<()> {
    let path = root.to_string_lossy();
    replace_in_toml(root, &path, ROOT_PLACEHOLDER)?;
    for file in audit::files_below(root)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if LEFT_OUT.contains(&name.as_ref()) || name.starts_with("LOG.old") || name.ends_with(".softhsm") {
            std::fs::remove_file(&file)?;
        } else {
            let has_path = std::fs::read(&file)?.windows(path.len()).any(|part| part == path.as_bytes());
            ensure!(!has_path, "`{}` holds a path of this machine", file.display());
        }
    }
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(archive).arg(".");
    run(tar.current_dir(root), &[0]).map(drop)
}
