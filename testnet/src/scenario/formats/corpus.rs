//! Checks that each corpus file arrives unchanged at the other hub, or fails for a listed reason.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use cresset_test_support::files_under;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::publishing::{File, Report};
use super::{Object, PUBLISHER, RECIPIENT, publish, wait_for_delivery};
use crate::control::ControlConnection;
use crate::network::Network;
use crate::story::StepReporter;

/// Folders and files below `corpus/`, by format. The rest of it is schemas, indexes and the input of IntelMQ's parsers.
const SETS: [(&str, &[&str]); 5] = [
    ("stix", &["stix", "stix21/examples/examples", "stix21/attack"]),
    (
        "csaf",
        &["csaf/examples20/csaf_2.0/examples/csaf", "csaf/suite20-mandatory/mandatory", "csaf/suite21-informative"],
    ),
    ("intelmq", &["intelmq/tests/bots/parsers/json", "intelmq/tests/bots/experts/aggregate/testdata"]),
    ("sigma", &["sigma"]),
    ("yara", &["yara"]),
];
/// Why a file may be refused: words of the error, and what they mean.
const REFUSALS: [(&str, &str); 5] = [
    ("invalid CSAF", "refused: it fails the schema or a mandatory test"),
    ("invalid STIX", "refused: invalid STIX"),
    ("invalid JSON", "refused: it is not JSON"),
    ("it is XML", "refused: it is not JSON"),
    ("with different content", "refused: another file has its id and version"),
];
/// The rules of the baseline that may keep units of a file at the publisher.
const HOLDS: [(&str, &str); 4] = [
    ("outside-group", "units held: an unknown custom property stays at the hub"),
    ("unknown-role-review", "units held: a person must say whose address they hold"),
    ("victim-stays-national", "units held: they name a victim"),
    ("unknown-label", "units held: their marking definition is missing or unknown"),
];
const EQUAL: &str = "equal";
const REPLACED: &str = "replaced by a later version in the corpus";

/// Publishes the corpus of each format, and checks that every file arrives unchanged or stays behind for a known
/// reason.
pub(super) fn publish_corpus_and_check_delivery(story: &StepReporter, network: &mut Network<'_>) -> Result<()> {
    let corpus = std::env::var_os("CRESSET_TEST_DATA").map(PathBuf::from).unwrap_or_default().join("corpus");
    let runtime = Runtime::new()?;
    let mut rows = Vec::new();
    let mut faults = Vec::new();

    for (format, folders) in SETS {
        if !folders.iter().all(|folder| corpus.join(folder).is_dir()) {
            crate::skip::report_skip_or_fail("scenario formats", &format!("the corpus of {format}"), "data")?;
            continue;
        }

        let report = publish_folders_and_await_delivery(network, &corpus, folders)?;
        for (outcome, count) in count_outcomes_and_collect_faults(&runtime, network, format, &report, &mut faults) {
            rows.push(vec![format.to_owned(), count.to_string(), outcome.to_owned()]);
        }
    }

    story.print_table(&rows);
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

/// Publishes all files in some folders of the corpus, and waits for their delivery.
fn publish_folders_and_await_delivery(network: &mut Network<'_>, corpus: &Path, folders: &[&str]) -> Result<Report> {
    let mut files: Vec<PathBuf> = folders.iter().flat_map(|folder| files_under(&corpus.join(folder))).collect();
    // The CSAF suite has the expected results beside some advisories.
    files.retain(|file| !file.to_string_lossy().ends_with(".result.json"));

    // Naming the hub releases unlabelled files as they are; `--label` would write into them.
    let report = publish(network.hub(PUBLISHER), &files, &format!("--to {}", network.hub(RECIPIENT).site.country))?;
    ensure!(report.files.len() == files.len(), "{} of {} files are in the report", report.files.len(), files.len());
    wait_for_delivery(network, &report)?;
    Ok(report)
}

/// Counts the files of `report` by accepted outcome, and adds the others to `faults`.
fn count_outcomes_and_collect_faults(
    runtime: &Runtime,
    network: &Network<'_>,
    format: &str,
    report: &Report,
    faults: &mut Vec<String>,
) -> BTreeMap<&'static str, usize> {
    // The report lists the objects in the order of their files.
    let mut outcomes = BTreeMap::<&str, usize>::new();
    let mut objects = report.objects.iter();
    for file in &report.files {
        let file_objects: Vec<&Object> = objects.by_ref().take(file.objects.len()).collect();
        match classify_file_outcome(runtime, network, format, report, file, &file_objects) {
            Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
            Err(error) => faults.push(format!("{}: {error:#}", file.path.display())),
        }
    }

    if !outcomes.contains_key(EQUAL) {
        faults.push(format!("no file of {format} came out equal"));
    }
    outcomes
}

/// Judges one file in the test that publishes a collection of sample documents. `report` is the output of
/// publishing them all, and `objects` are what this file became. Returns a phrase for an accepted outcome, such as
/// "equal" or a known reason for refusal, and fails on anything else.
fn classify_file_outcome(
    runtime: &Runtime,
    network: &Network<'_>,
    format: &str,
    report: &Report,
    file: &File,
    objects: &[&Object],
) -> Result<&'static str> {
    // The hub may refuse a file, but only for a listed reason.
    let refusal = objects.first().and_then(|object| object.refused.as_ref());
    if let Some(error) = file.error.as_ref().or(refusal) {
        return find_known_reason(&REFUSALS, error);
    }

    // Any other file must become one object of the expected format.
    let object = match objects {
        [object] if file.format.as_deref() == Some(format) => object,
        _ => bail!("it is {} objects of the format {:?}", objects.len(), file.format),
    };

    // Hubs serve only an object's newest version, so a file that another one has replaced cannot be compared.
    if has_later_version(report, object) {
        return Ok(REPLACED);
    }

    // Compare the other hub's copy with the original file.
    runtime.block_on(verify_copy_and_classify_outcome(network, format, &file.path, object))
}

/// Whether the hub has accepted a later version of `object`.
fn has_later_version(report: &Report, object: &Object) -> bool {
    let mut accepted = report.objects.iter().filter(|other| other.refused.is_none());
    accepted.any(|other| other.uuid == object.uuid && other.version > object.version)
}

fn find_known_reason(reasons: &[(&str, &'static str)], message: &str) -> Result<&'static str> {
    let reason = reasons.iter().find(|(phrase, _)| message.contains(phrase));
    reason.map(|(_, meaning)| *meaning).with_context(|| format!("a reason that is not listed: {message}"))
}

/// Compares a file with the other hub's copy. If units are held, the publisher's copy must be equal, and the other hub have the rest.
async fn verify_copy_and_classify_outcome(
    network: &Network<'_>,
    format: &str,
    path: &Path,
    object: &Object,
) -> Result<&'static str> {
    let outcome = find_first_hold_reason(object)?.unwrap_or(EQUAL);
    if object.released_unit_count() == 0 {
        ensure!(outcome != EQUAL, "nothing of it is released");
        return Ok(outcome);
    }

    let mut copy = fetch_object_version_from_hub(network, RECIPIENT, object).await?;
    ensure!(
        copy["units"].as_array().map(Vec::len) == Some(object.released_unit_count()),
        "its units are not those released"
    );
    if outcome != EQUAL {
        copy = fetch_object_version_from_hub(network, PUBLISHER, object).await?;
    }

    ensure!(matches_file(format, &copy["native"], path)?, "it comes out changed");
    Ok(outcome)
}

/// Why the first held unit of `object` is held, if any is. Fails if any unit is held for a reason that is not listed.
fn find_first_hold_reason(object: &Object) -> Result<Option<&'static str>> {
    let held_units = object.hubs.iter().flat_map(|hub| &hub.held).filter(|held| held.rule != "container-held");
    let reasons = held_units.map(|held| find_known_reason(&HOLDS, &held.rule)).collect::<Result<Vec<_>>>()?;
    Ok(reasons.first().copied())
}

/// Fetches a hub's copy of `object`, waiting up to a minute for that version.
async fn fetch_object_version_from_hub(network: &Network<'_>, hub: usize, object: &Object) -> Result<Value> {
    let target = format!("/v1/objects/{}?wait_s=60&version={}", object.uuid, object.version);
    ControlConnection::connect(network.hub(hub).site).await?.get(&target).await
}

/// Whether a hub's copy of a document has the same content as the file at `path`.
fn matches_file(format: &str, native: &Value, path: &Path) -> Result<bool> {
    let text = std::fs::read_to_string(path)?;
    let parse_file = || serde_json::Deserializer::from_str(&text).into_iter().collect::<Result<Vec<Value>, _>>();
    Ok(match format {
        "sigma" | "yara" => native["text"] == text,
        "csaf" => parse_file()? == [native.clone()],
        "stix" => {
            extract_objects_or_events(parse_file()?, "objects")
                == extract_objects_or_events(vec![native.clone()], "objects")
        }
        "intelmq" => {
            extract_objects_or_events(parse_file()?, "events")
                == extract_objects_or_events(vec![native.clone()], "events")
        }
        other => bail!("unknown format {other}"),
    })
}

/// Extracts objects or events from their bundle, batch or list, because a hub generates its own wrapper.
fn extract_objects_or_events(documents: Vec<Value>, key: &str) -> Vec<Value> {
    let unwrap_document =
        |document: Value| document.get(key).unwrap_or(&document).as_array().cloned().unwrap_or_else(|| vec![document]);
    documents.into_iter().flat_map(unwrap_document).collect()
}
