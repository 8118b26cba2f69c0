//! Every format crosses two hubs: the samples without their TLP:RED parts, and the corpus whole.

mod canary;
mod corpus;
mod publishing;
mod rule_tools;

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::founding;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use publishing::{
    ARRIVAL_DEADLINE, CSAF, Object, PUBLISHER, RECIPIENT, Report, SAMPLES, SIGMA, STIX, Sample, YARA, publish,
    wait_for_delivery,
};

pub(crate) fn run_formats_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, 2, 3)?;
    let story = StepReporter::new();
    println!("Every format at two hubs.");
    founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = Network::start_connected(&programs, &topology)?;

    let uuids = story.run_step("One command publishes a sample of each format", || {
        publish_samples_and_check_redaction(&story, &mut network, directory, &SAMPLES)
    })?;
    story.run_step("Their TLP:RED parts never reach the other hub", || {
        canary::check_canary_reaches_no_peer(&story, &network, &uuids)
    })?;
    story
        .run_step("Any other file comes out byte for byte", || test_opaque_file_round_trip(&mut network, directory))?;
    story.run_step("The test corpus is delivered intact", || {
        corpus::publish_corpus_and_check_delivery(&story, &mut network)
    })?;
    if let Some(python) = std::env::var_os(rule_tools::PYTHON) {
        story.run_step("YARA-X and pySigma load the rule sets", || {
            rule_tools::test_rule_sets_load(&story, &network, &python, directory)
        })?;
    }
    network.stop_all()
}

/// For the demo: the first hub shares a STIX bundle and an advisory.
pub(super) fn share_demo_bundle_and_advisory(
    story: &StepReporter,
    network: &mut Network<'_>,
    directory: &Path,
) -> Result<()> {
    story.print_text(
        "One command publishes both files and detects their formats. Each is TLP:GREEN with one TLP:RED part.",
    );
    publish_samples_and_check_redaction(story, network, directory, &[STIX, CSAF]).map(drop)
}

/// Publishes samples with one command, checks that each arrives without its TLP:RED part, and returns their
/// objects' UUIDs.
fn publish_samples_and_check_redaction(
    story: &StepReporter,
    network: &mut Network<'_>,
    directory: &Path,
    samples: &[Sample],
) -> Result<Vec<String>> {
    let files = samples.iter().map(|sample| sample.write(directory)).collect::<Result<Vec<_>>>()?;
    let report = publish(network.hub(PUBLISHER), &files, "")?;
    wait_for_delivery(network, &report)?;

    let mut rows = Vec::new();
    for (sample, path) in samples.iter().zip(&files) {
        let object = find_sample_object(&report, sample, path)?;
        rows.push(check_redaction_and_build_row(network, sample, object)?);
    }

    story.print_table(&rows);
    Ok(report.objects.into_iter().map(|object| object.uuid).collect())
}

/// Finds the object that the sample at `path` became, and checks that its format was recognised.
fn find_sample_object<'r>(report: &'r Report, sample: &Sample, path: &Path) -> Result<&'r Object> {
    let file = report.files.iter().find(|file| file.path == *path).context("a file is not in the report")?;
    ensure!(file.format.as_deref() == Some(sample.format), "{} is {:?}: {:?}", sample.name, file.format, file.error);
    report.objects.iter().find(|object| file.objects.contains(&object.uuid)).context("no object")
}

/// Checks that the recipient gets the released units of a sample and no TLP:RED one. Returns its row of the table.
fn check_redaction_and_build_row(network: &mut Network<'_>, sample: &Sample, object: &Object) -> Result<Vec<String>> {
    let received = network.wait_for(RECIPIENT, sample.name, ARRIVAL_DEADLINE, |hub| hub.fetch_object(&object.uuid))?;
    ensure!(
        received.units.len() == object.released_unit_count() && received.units.len() > 1,
        "{} is not as released",
        sample.name
    );
    ensure!(
        received.units.iter().all(|unit| !unit.tlp.contains("RED")),
        "{} arrives with its TLP:RED part",
        sample.name
    );

    let held: usize = object.hubs.first().map_or(0, |hub| hub.held.len());
    Ok(vec![
        sample.name.to_owned(),
        sample.format.to_owned(),
        format!("{} units sent, {held} held back", received.units.len()),
    ])
}

fn test_opaque_file_round_trip(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let file = directory.join("tool.zip");
    let copy = directory.join("copy.zip");
    let noise = (0..200_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8);
    let bytes: Vec<u8> = b"PK\x03\x04".iter().copied().chain(noise).collect();
    std::fs::write(&file, &bytes)?;

    let refusal = network.hub(PUBLISHER).run_cli(&["publish", &file.to_string_lossy()], &[1])?.stderr;
    let refusal = String::from_utf8_lossy(&refusal);
    ensure!(refusal.contains("ZIP archive") && refusal.contains("--format file"), "unexpected output: {refusal}");

    let report = publish(network.hub(PUBLISHER), &[file], "--format file --label green --not-inspected")?;
    wait_for_delivery(network, &report)?;
    let uuid = &report.objects.first().context("no object")?.uuid;
    network.hub(RECIPIENT).run_cli(&["show", uuid, "--out", &copy.to_string_lossy()], &[0])?;
    ensure!(std::fs::read(copy)? == bytes, "the copy differs");
    Ok(())
}
