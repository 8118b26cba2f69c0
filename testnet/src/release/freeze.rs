//! Runs a small consortium with a release's programs, and archives the files that its users would keep.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_test_support::timestamps::{OpensslAuthority, P384};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use super::http::send_https_request;
use super::partners::{MockConnectorServers, ROOT_PLACEHOLDER};
use super::workspace::{ARCHIVE, FrozenReleaseManifest, MANIFEST, OFFICERS, Workspace, replace_in_settings};
use super::{bridge, history, increments, large};
use crate::consortium::{self, Consortium};
use crate::founding::{self, GroupPlan};
use crate::hub::Hub;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture};

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const ESTONIA: usize = 2;
const GROUP: GroupPlan<'_> = GroupPlan { name: "Beacon", members: &["AT", "LU"] };
/// Receipts and opening backups are written every ten minutes; the clock skips one such slot.
const SLOT_SECONDS: i64 = 610;
const DEADLINE: Duration = Duration::from_secs(120);
/// A hub stores where its backups are, so the backup is made at a path that is the same on every machine.
const BACKUP: &str = "/var/tmp/cresset-backup";
/// The hub in PostgreSQL, as `pg_dump` writes it.
const DUMP: &str = "postgres.dump";
/// Replacements that give Luxembourg's copies of the samples distinct ids and values.
const SAMPLE_CHANGES: [(&str, &str); 4] =
    [(".example", ".lu.example"), ("5f1c7a20", "5f1c7a21"), ("7c2f6a54", "7c2f6a55"), ("2026-0042", "2026-0043")];
/// Accounts at Austria's hub, with the options of `cresset account add`.
const ACCOUNTS: [(&str, &str); 8] = [
    ("misp", "--kind organisation --publishes"),
    ("analyst", "--kind person --cleared"),
    ("soc", "--kind constituent --need-to-know --contributes --administers --sector energy --group Beacon"),
    ("feed", "--kind constituent --read-only"),
    ("auditor", "--kind auditor"),
    ("duty", "--kind person --cleared --publishes"),
    ("export", "--kind organisation --read-only"),
    ("former", "--kind constituent"),
];
/// Names of files that are left out: logs, and what only describes the machine that froze the release.
const LEFT_OUT: [&str; 7] =
    ["hub.log", "LOG", "testnet.json", "cresset.toml", "token.conf", "ceremony-tokens.conf", "pin"];

/// Creates the archive of `release`: real data, which later releases must still be able to run on.
///
/// Starts three hubs in `root`, plays the scripted calls in the directory `recipe` against them, and packs their
/// files.
pub(super) fn generate_release_data_archive(
    programs: &Programs,
    recipe: &Path,
    release: &Path,
    root: &Path,
) -> Result<()> {
    let topology = Topology::create(root, 3, OFFICERS)?;
    let scratch = root.parent().context("the network's directory has no parent")?;

    let clock = create_clock_one_slot_behind(scratch)?;
    let mut programs = programs.clone();
    programs.clock = Some(clock.clone());

    let story = StepReporter::new();
    let founded = founding::found_consortium(&story, &programs, &topology, Some(GROUP))?;
    let group = founded.group.context("the roster has no group")?;

    let inputs = prepare_inputs(recipe, root)?;
    let authority = create_time_stamp_authority(scratch, root)?;

    // A partner consortium gives the archive imports and transfer files.
    let mut west = Consortium::start_founded("west", founded.consortium.clone(), &programs, &topology)?;
    let partner_topology = consortium::create_topology(scratch, "north", &["FI", "SE"])?;
    let mut north = Consortium::create_and_start("north", &programs, &partner_topology)?;
    story.run_step("Connect a partner", || bridge::configure_mutual_bridges(&mut west, &mut north, root))?;

    // Switch on private matching at one hub, so that the archive covers that feature too.
    topology.hubs[LUXEMBOURG].append_config("[matching]")?;
    west.restart_hub(LUXEMBOURG)?;

    let mut network = west.network;
    let variables = story.run_step("Publish and add accounts", || {
        populate_objects_and_queues(&mut network, &inputs, &group)?;
        add_accounts_and_submit_data(&network.hub(AUSTRIA))
    })?;

    // Later tests call Austria's hub. Restart it with connections to mock outside systems.
    let site = &topology.hubs[AUSTRIA];
    let partners = restart_with_connectors(&mut network, root, authority)?;

    // The recipe's calls give the hubs the rest of their state.
    let frozen = FrozenReleaseManifest { time: jiff::Timestamp::now().as_second(), variables };
    let mut workspace = Workspace::new(programs.clone(), root, site.clone(), frozen, Some(partners));
    let sites = [topology.hubs.as_slice(), &partner_topology.hubs].concat();
    story.run_step("Run the history", || {
        history::run_and_check_calls(&mut workspace, &sites, &recipe.join("history.calls"))
    })?;

    // Export what an auditor would keep.
    increments::export_next_scheduled_bundle(&mut network, AUSTRIA, root, "watched")?;
    let until = story.run_step("Export the bundles", || {
        end_slot_and_export_bundles(&programs, &mut network, &clock, root, &founded.consortium)
    })?;
    increments::export_next_scheduled_bundle(&mut network, AUSTRIA, root, "unwatched")?;

    // Take a backup and carry on, so that the backup is older than the hub's data.
    back_up_then_publish_event(network.hub(AUSTRIA), root, &inputs)?;

    // What Estonia misses now, it must read with a later release.
    network.stop_hub(ESTONIA)?;
    story.run_step("Go on after the backup", || {
        history::run_and_check_calls(&mut workspace, &sites, &recipe.join("after-backup.calls"))
    })?;
    network.stop_all()?;

    // Leave a partner's file that is not yet imported, and a certificate revocation.
    workspace.frozen.variables.insert("undelivered".to_owned(), bridge::create_undelivered_transfer(&mut north, root)?);
    revoke_estonian_certificates(&programs, &topology, &founded.consortium)?;

    // Write down what later tests must know about this run, and pack the files.
    complete_and_write_manifest(&mut workspace.frozen, root, founded.consortium, until, &clock)?;
    pack_archive_with_postgres_dump(&story, &programs, release, root, scratch)
}

/// Creates a clock that is one ten-minute logging period (slot) in the past. The run later skips a slot, and so ends at
/// the time-stamp authority's real time.
fn create_clock_one_slot_behind(scratch: &Path) -> Result<ShiftedClock> {
    let clock = ShiftedClock::create(scratch)?.enable_for_all_programs();
    clock.set_to(clock.now()? - SLOT_SECONDS)?;
    Ok(clock)
}

/// Revokes the certificates of Estonia's hub under the newest roster.
fn revoke_estonian_certificates(programs: &Programs, topology: &Topology, consortium: &str) -> Result<()> {
    let version = founding::newest_roster_version(topology)?;
    founding::revoke_hub_certificates(programs, topology, consortium, version, "EE").map(drop)
}

/// Creates a time-stamp authority in `scratch`, and puts its root certificate among the archived files.
fn create_time_stamp_authority(scratch: &Path, root: &Path) -> Result<OpensslAuthority> {
    let authority = OpensslAuthority::create(&scratch.join("authority"), P384).context("openssl is missing")?;
    std::fs::copy(authority.root_certificate_path(), root.join("time-stamp-authority.pem"))?;
    Ok(authority)
}

/// Completes and writes the manifest, which tells later checks the time and the ids of this run.
fn complete_and_write_manifest(
    manifest: &mut FrozenReleaseManifest,
    root: &Path,
    consortium: String,
    until: u64,
    clock: &ShiftedClock,
) -> Result<()> {
    manifest.variables.insert("consortium".to_owned(), consortium);
    manifest.variables.insert("until".to_owned(), until.to_string());
    manifest.time = clock.now()?;
    std::fs::write(root.join(MANIFEST), serde_json::to_vec_pretty(manifest)?)?;
    Ok(())
}

/// Copies the recipe's input files and the samples into `root`, adds the large events, and returns their folder.
fn prepare_inputs(recipe: &Path, root: &Path) -> Result<PathBuf> {
    run_expecting_exit_codes(Command::new("cp").arg("-R").arg(recipe.join("inputs")).arg(root), &[0])?;
    let inputs = root.join("inputs");
    write_sample_variants(&recipe.join("../../samples"), &inputs)?;
    large::write_events(&inputs)?;
    Ok(inputs)
}

/// Starts the mock servers, and restarts Austria with connectors to them.
fn restart_with_connectors(
    network: &mut Network<'_>,
    root: &Path,
    authority: OpensslAuthority,
) -> Result<MockConnectorServers> {
    network.stop_hub(AUSTRIA)?;
    let partners = MockConnectorServers::start_and_configure_hub(root, network.hub(AUSTRIA).site, Some(authority))?;
    network.start_stopped_hub(AUSTRIA)?;
    network.wait_until_connected()?;
    Ok(partners)
}

/// Backs up a hub into `root`, then publishes an event, which stays in the database's write-ahead log.
fn back_up_then_publish_event(hub: Hub<'_>, root: &Path, inputs: &Path) -> Result<()> {
    ensure!(!Path::new(BACKUP).exists(), "`{BACKUP}` exists: remove it");
    hub.backup(Path::new(BACKUP))?;
    run_expecting_exit_codes(Command::new("mv").arg(BACKUP).arg(root.join("backup")), &[0])?;
    hub.publish(&fixture::write_small(inputs, "after-backup")?.1, &[])?;
    Ok(())
}

/// Packs `root` with a PostgreSQL dump. That is made from an unpacked copy, so the archive is packed twice.
fn pack_archive_with_postgres_dump(
    story: &StepReporter,
    programs: &Programs,
    release: &Path,
    root: &Path,
    scratch: &Path,
) -> Result<()> {
    let archive = release.join(ARCHIVE);
    sanitise_and_pack_archive(root, &archive)?;
    story.run_step("Move a copy of the hub to PostgreSQL, and dump it", || {
        migrate_copy_and_dump_postgres(programs, release, &scratch.join("copy"), &root.join(DUMP))
    })?;
    sanitise_and_pack_archive(root, &archive)
}

/// Ends the current slot, and exports all hubs' bundles once they confirm each other. Returns the time up to which they do.
fn end_slot_and_export_bundles(
    programs: &Programs,
    network: &mut Network<'_>,
    clock: &ShiftedClock,
    root: &Path,
    consortium: &str,
) -> Result<u64> {
    let published = network.hub(AUSTRIA).fetch_status()?.size;
    clock.set_to(clock.now()? + SLOT_SECONDS)?;
    network
        .wait_for(AUSTRIA, "a slot", DEADLINE, |hub| Ok((hub.fetch_status()?.backed_up >= published).then_some(())))?;

    let until = clock.now()?.unsigned_abs();
    let partner = root.join(bridge::PARTNER_ROSTER);
    audit::export_bundles_until_witnessed(programs, network, &root.join("bundles"), consortium, until, Some(&partner))?;

    for hub in network.hubs() {
        hub.export_bundle(&root.join(format!("bundles/{}.tar", hub.site.country.to_lowercase())))?;
    }
    Ok(until)
}

/// Writes the samples of every format into `at/` and, changed, into `lu/`.
fn write_sample_variants(samples: &Path, inputs: &Path) -> Result<()> {
    for sample in audit::list_files_recursively(samples)? {
        let text = std::fs::read_to_string(&sample)?;
        let changed = SAMPLE_CHANGES.iter().fold(text.clone(), |text, (from, to)| text.replace(from, to));
        for (hub, text) in [("at", text), ("lu", changed)] {
            std::fs::create_dir_all(inputs.join(hub))?;
            std::fs::write(inputs.join(hub).join(sample.strip_prefix(samples)?), text)?;
        }
    }
    Ok(())
}

/// The dump holds what the migration copied, and an event that the hub wrote to PostgreSQL itself.
fn migrate_copy_and_dump_postgres(programs: &Programs, release: &Path, directory: &Path, file: &Path) -> Result<()> {
    let mut copy = Workspace::unpack(programs, release, directory)?;
    let event = fixture::write_small(directory, "on-postgres")?.1;
    copy.move_to_postgres(None)?;
    run_expecting_exit_codes(
        copy.command("cresset").args(["hub", "migrate", "--to", "postgres", "--config"]).arg(copy.site.config_file()),
        &[0],
    )?;
    copy.start_hub(true)?;
    run_expecting_exit_codes(
        copy.command("cresset").arg("publish").arg(event).arg("--config").arg(copy.site.config_file()),
        &[0],
    )?;
    copy.stop_hub()?;
    copy.postgres()?.dump(file)
}

/// Leaves Austria with own and received objects up to TLP:RED, and with something in each of its queues.
fn populate_objects_and_queues(network: &mut Network<'_>, inputs: &Path, group: &str) -> Result<()> {
    let austria = network.hub(AUSTRIA);
    let luxembourg = network.hub(LUXEMBOURG);
    let input = |name: &str| inputs.join(name).to_string_lossy().into_owned();

    austria.run_cli(&["policy", "adopt", &input("national"), "--reason", "frozen"], &[0])?;
    for hub in [austria, luxembourg] {
        hub.run_cli(&["peer", "contacts", "state", &input("contacts.toml")], &[0])?;
    }

    publish_own_objects(austria, inputs, group)?;
    publish_objects_from_peer_hubs(network, inputs, group)?;

    // Files that later calls publish.
    for name in ["new", "kept", "destroyed", "mistake", "at-misp", "after-cursors", "by-misp", "imported"] {
        fixture::write_small(inputs, name)?;
    }

    network.wait_until_synchronised()?;
    let red = fixture::layer_value("red");
    network.wait_for(AUSTRIA, "the TLP:RED value", DEADLINE, |hub| Ok((hub.count_search_hits(&red)? > 0).then_some(())))
}

/// Publishes two versions of an event, one without a label, and one on hold.
fn publish_own_objects(austria: Hub<'_>, inputs: &Path, group: &str) -> Result<()> {
    let addressing = ["--to", "EE", "--group", GROUP.name];
    austria.publish(&fixture::write_beacon(inputs, group)?, &addressing)?;
    austria.publish(&fixture::write_beacon_update(inputs, group)?, &addressing)?;
    austria.run_cli(&["publish", &inputs.join("unlabelled.json").to_string_lossy()], &[0, 3, 4])?;

    let (_, on_hold) = fixture::write_small(inputs, "on-hold")?;
    austria.run_cli(&["publish", &on_hold.to_string_lossy(), "--hold", "24h"], &[0, 3])?;
    Ok(())
}

/// Has the other hubs publish the objects that Austria receives.
fn publish_objects_from_peer_hubs(network: &Network<'_>, inputs: &Path, group: &str) -> Result<()> {
    let layers = inputs.join("layers.json");
    std::fs::write(&layers, fixture::layers(group)?.to_string())?;
    network.hub(LUXEMBOURG).publish(&layers, &["--to", "AT", "--group", GROUP.name])?;
    network.hub(LUXEMBOURG).publish(&fixture::write_small(inputs, "received")?.1, &[])?;
    network.hub(ESTONIA).publish(&fixture::write_small(inputs, "in-review")?.1, &[])?;
    Ok(())
}

/// Creates the accounts and submits data through them. Returns their keys and ids by name.
fn add_accounts_and_submit_data(hub: &Hub<'_>) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (name, options) in ACCOUNTS {
        let line = format!("--json account add {name}.example --organisation {name}-org {options}");
        let added: Value = serde_json::from_slice(&hub.run_cli(&Vec::from_iter(line.split(' ')), &[0])?.stdout)?;
        for (what, value) in [("key", &added["key"]), ("id", &added["accounts"][0]["id"])] {
            let value = value.as_str().with_context(|| format!("the new account has no {what}"))?;
            variables.insert(format!("{name}-{what}"), value.to_owned());
        }
    }
    hub.run_cli(&["account", "disable", &variables["former-id"]], &[0])?;

    submit_through_accounts(hub, &variables)?;
    Ok(variables)
}

/// Submits a draft, a constituent's contribution and a sighting, with the keys in `variables`.
fn submit_through_accounts(hub: &Hub<'_>, variables: &BTreeMap<String, String>) -> Result<()> {
    let mut draft = fixture::small("draft").1;
    draft["Event"]["published"] = json!(false);
    let now = jiff::Timestamp::now().as_second();
    for (account, request, body) in [
        ("misp-key", "POST /events/add", draft),
        ("soc-key", "POST /events/add", fixture::small("contributed").1),
        ("misp-key", "POST /sightings/add", json!({ "value": fixture::layer_value("green") })),
    ] {
        let response = send_https_request(hub.site, now, &variables[account], request, &body.to_string())?;
        ensure!(response.status == 200, "{request}: {} {}", response.status, response.body);
    }
    Ok(())
}

/// Removes what is specific to this machine from `root`, and packs the rest.
fn sanitise_and_pack_archive(root: &Path, archive: &Path) -> Result<()> {
    let path = root.to_string_lossy();
    replace_in_settings(root, &path, ROOT_PLACEHOLDER)?;

    let scratch = root.parent().unwrap_or(root).to_string_lossy();
    for file in audit::list_files_recursively(root)? {
        if is_excluded_from_archive(&file) {
            std::fs::remove_file(&file)?;
        } else {
            check_file_lacks_path(&file, &scratch)?;
        }
    }

    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-cJf"]).arg(archive).arg(".");
    // The largest dictionary spans the whole archive, so each leaf and roster is stored once.
    run_expecting_exit_codes(tar.env("XZ_OPT", "-9").current_dir(root), &[0]).map(drop)
}

fn is_excluded_from_archive(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    LEFT_OUT.contains(&name.as_ref()) || name.starts_with("LOG.old") || name.ends_with(".softhsm")
}

/// Fails if a file contains `path` as text, or in hexadecimal, which is how database dumps store bytes.
fn check_file_lacks_path(file: &Path, path: &str) -> Result<()> {
    let content = String::from_utf8_lossy(&std::fs::read(file)?).into_owned();
    let has_path = content.contains(&HEXLOWER.encode(path.as_bytes())) || content.contains(path);
    ensure!(!has_path, "`{}` holds a path of this machine", file.display());
    Ok(())
}
