//! The sample documents, and publishing a document from one hub to the other.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::answers::HubRelease;
use crate::hub::{Hub, PENDING};
use crate::network::Network;

pub(super) const PUBLISHER: usize = 0;
pub(super) const RECIPIENT: usize = 1;
pub(super) const ARRIVAL_DEADLINE: Duration = Duration::from_secs(300);

/// A TLP:GREEN file in `testnet/samples` with one TLP:RED part that holds the word `red-canary`.
pub(super) struct Sample {
    pub(super) name: &'static str,
    pub(super) format: &'static str,
    pub(super) text: &'static str,
}

macro_rules! sample {
    ($name:literal, $format:literal) => {
        Sample { name: $name, format: $format, text: include_str!(concat!("../../../samples/", $name)) }
    };
}

pub(super) const STIX: Sample = sample!("stix-bundle.json", "stix");
pub(super) const CSAF: Sample = sample!("advisory.json", "csaf");
pub(super) const YARA: Sample = sample!("rules.yar", "yara");
pub(super) const SIGMA: Sample = sample!("rules.yml", "sigma");
pub(super) const SAMPLES: [Sample; 6] =
    [STIX, CSAF, YARA, SIGMA, sample!("intelmq.ndjson", "intelmq"), sample!("indicators.csv", "list")];

impl Sample {
    pub(super) fn write(&self, directory: &Path) -> Result<PathBuf> {
        let path = directory.join(self.name);
        std::fs::write(&path, self.text)?;
        Ok(path)
    }
}

/// What `cresset publish` says of several files.
#[derive(Deserialize)]
pub(super) struct Report {
    pub(super) objects: Vec<Object>,
    pub(super) files: Vec<File>,
}

#[derive(Deserialize)]
pub(super) struct Object {
    pub(super) uuid: String,
    pub(super) version: u64,
    pub(super) hubs: Vec<HubRelease>,
    pub(super) refused: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) format: Option<String>,
    pub(super) objects: Vec<String>,
    pub(super) error: Option<String>,
}

impl Object {
    /// The units that each other hub gets.
    pub(super) fn released_unit_count(&self) -> usize {
        if self.refused.is_some() {
            return 0;
        }

        self.hubs.first().map_or(0, |hub| hub.released.len())
    }
}

/// Publishes files at once; some may fail.
pub(super) fn publish(hub: Hub<'_>, files: &[PathBuf], options: &str) -> Result<Report> {
    let mut arguments = vec!["--json", "publish", "--lane", "urgent"];
    arguments.extend(options.split_whitespace());
    let output = crate::process::run_expecting_exit_codes(hub.command(&arguments).args(files), &[0, 1, PENDING])?;
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("unexpected output: {}", String::from_utf8_lossy(&output.stderr)))
}

/// Waits until the other hub has all that was released to it.
pub(super) fn wait_for_delivery(network: &mut Network<'_>, report: &Report) -> Result<()> {
    network.wait_until_synchronised()?;
    let Some(last) = report.objects.iter().rfind(|object| object.released_unit_count() > 0) else { return Ok(()) };
    network.wait_for(RECIPIENT, "the last object", ARRIVAL_DEADLINE, |hub| Ok(hub.fetch_object(&last.uuid)?.map(drop)))
}
