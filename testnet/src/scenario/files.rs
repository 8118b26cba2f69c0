//! Ordinary files through the command line: a feed directory, the operator's label, an event that turns TLP:RED, and the audit of
//! it all.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::hub::{Hub, PENDING};
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture, founding};

const PUBLISHER: usize = 0;
const RECIPIENT: usize = 1;
const DEADLINE: Duration = Duration::from_secs(60);
const FAILURE: i32 = 1;
const NOTHING_RELEASED: i32 = 4;

/// Publishes ordinary files from the command line at two hubs, and checks that the audit shows the operator's
/// overrides.
pub(crate) fn run_file_publishing_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, 2, 3)?;
    let story = StepReporter::new();
    println!("Ordinary files at two hubs.");

    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = Network::start_connected(&programs, &topology)?;

    story.run_step("A bad file does not stop a feed folder", || {
        test_folder_survives_bad_file(&mut network, directory)
    })?;
    story.run_step("The suggested command releases an unlabelled event", || {
        test_suggested_label_releases_event(&mut network, directory)
    })?;
    story.run_step("An event turns TLP:RED, and the other hub stops serving it", || {
        test_raising_event_to_red(&mut network, directory)
    })?;
    story.run_step("The auditor sees what the operator overrode", || {
        test_audit_shows_overrides(&programs, &network, directory, &founded.consortium)
    })?;

    network.stop_all()
}

/// Checks that the publisher's bundle is valid, and shows the label that the operator gave.
fn test_audit_shows_overrides(
    programs: &Programs,
    network: &Network<'_>,
    directory: &Path,
    consortium: &str,
) -> Result<()> {
    let bundle = directory.join("bundle");
    network.hub(PUBLISHER).export_bundle(&bundle)?;
    let replay = audit::run_audit_replay(programs, &[bundle], consortium, None)?;
    ensure!(!["INVALID", "INCOMPLETE"].contains(&replay.verdict.as_str()), "{}", replay.format_findings());
    let recorded = "labelled it TLP:GREEN and raised its MISP distribution from 0 to 2";
    ensure!(replay.report_contains(recorded), "the report does not show the overrides");
    Ok(())
}

fn test_folder_survives_bad_file(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let folder = directory.join("feed");
    let [first, second] = write_feed_folder(&folder)?;

    // The CLI detects the syntax error; only the hub detects the classification mark.
    let classified = json!({ "info": "x", "Tag": [{ "name": "osint" }], "comment": "RESTREINT UE/EU RESTRICTED" });
    for (text, cause) in [("{\n\"info\": }".to_owned(), "line 2, column 9"), (classified.to_string(), "classif")] {
        fs::write(folder.join("c.json"), text)?;
        let output = publish_expecting_exit_code(network.hub(PUBLISHER), &folder, "", FAILURE)?;
        ensure!(output.contains("c.json") && output.contains(cause), "unexpected output: {output}");
        ensure!(network.hub(PUBLISHER).fetch_object(&first)?.is_some(), "the bad file stopped the others");
    }

    fs::remove_file(folder.join("c.json"))?;
    publish_expecting_exit_code(network.hub(PUBLISHER), &folder, "", 0)?;
    [first, second].iter().try_for_each(|uuid| wait_for_event(network, uuid))
}

/// Creates a MISP feed with one event in UTF-8 and one in UTF-16, as Windows saves it. Returns their UUIDs.
fn write_feed_folder(folder: &Path) -> Result<[String; 2]> {
    fs::create_dir(folder)?;
    let [(first, plain), (second, windows)] = ["plain", "windows"].map(fixture::small);
    let windows = format!("\u{feff}{windows:#}").replace('\n', "\r\n");

    fs::write(folder.join("a.json"), plain.to_string())?;
    fs::write(folder.join("b.json"), windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())?;
    fs::write(folder.join("manifest.json"), json!({ &first: { "info": "plain" } }).to_string())?;
    fs::write(folder.join("hashes.csv"), "")?;
    Ok([first, second])
}

fn test_suggested_label_releases_event(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let (uuid, mut event) = fixture::small("unlabelled");
    event["Event"]["Tag"] = json!(null);
    event["Event"]["distribution"] = json!(0);
    let file = directory.join("unlabelled.json");
    fs::write(&file, event.to_string())?;

    let output = publish_expecting_exit_code(network.hub(PUBLISHER), &file, "", PENDING)?;
    let options = "--label green --distribution connected";
    ensure!(output.contains(&format!("cresset publish {options} {}", file.display())), "unexpected output: {output}");
    publish_expecting_exit_code(network.hub(PUBLISHER), &file, options, 0)?;
    wait_for_event(network, &uuid)
}

/// Raises a shared event to TLP:RED, and checks that the recipient stops serving it until it is named.
fn test_raising_event_to_red(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let (uuid, mut event) = fixture::small("plain");
    let value = event["Event"]["Attribute"][0]["value"].as_str().context("no value")?.to_owned();
    ensure!(network.hub(RECIPIENT).count_search_hits(&value)? == 1, "the first version is not found");

    event["Event"]["Tag"] = json!([{ "name": "tlp:red" }]);
    event["Event"]["timestamp"] = json!("1790000200");
    let file = directory.join("red.json");
    fs::write(&file, event.to_string())?;

    let output = publish_expecting_exit_code(network.hub(PUBLISHER), &file, "", NOTHING_RELEASED)?;
    ensure!(
        output.contains("Kept at this hub") && output.contains("(TLP:GREEN) is at LU: told"),
        "unexpected output: {output}"
    );
    wait_for_search_hits(network, "the notice", &value, 0)?;

    // The restriction notice must not block a later delivery of the TLP:RED version.
    publish_expecting_exit_code(network.hub(PUBLISHER), &file, "--to LU", 0)?;
    wait_for_search_hits(network, "the TLP:RED version", &value, 1)?;
    wait_for_event(network, &uuid)
}

/// Waits until the recipient finds `value` exactly `hits` times.
fn wait_for_search_hits(network: &mut Network<'_>, what: &str, value: &str, hits: usize) -> Result<()> {
    network.wait_for(RECIPIENT, what, DEADLINE, |hub| Ok((hub.count_search_hits(value)? == hits).then_some(())))
}

fn wait_for_event(network: &mut Network<'_>, uuid: &str) -> Result<()> {
    network.wait_for(RECIPIENT, "the event", DEADLINE, |hub| Ok(hub.fetch_object(uuid)?.map(drop)))
}

/// All that `cresset publish` prints; it must exit with this code.
fn publish_expecting_exit_code(hub: Hub<'_>, path: &Path, options: &str, code: i32) -> Result<String> {
    let path = path.to_str().context("the path is not UTF-8")?;
    let arguments: Vec<&str> = ["publish", path].into_iter().chain(options.split_whitespace()).collect();
    let output = hub.run_cli(&arguments, &[code])?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}
