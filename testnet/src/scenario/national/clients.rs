//! Running clients against a hub's national side: their accounts, and the events that they should see.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::fixture;
use crate::founding::GroupPlan;
use crate::hub::Hub;
use crate::process::run_expecting_exit_codes as run_program;

pub(super) const GROUP: GroupPlan<'_> = GroupPlan { name: "Layers", members: &["AT", "LU"] };
/// Small events beside the others, so that lists have pages.
pub(super) const SMALL_EVENTS: usize = 25;
pub(super) const ARRIVAL_DEADLINE: Duration = Duration::from_secs(60);
pub(super) const ORGANISATION: &str = "CERT Example";

/// UUIDs of the event of all layers, and of one for the own organisation only.
pub(super) struct Events {
    pub(super) layered: String,
    pub(super) secret: String,
}

/// A Python program that calls a hub.
pub(super) struct PythonClientRunner<'a> {
    pub(super) python: PathBuf,
    pub(super) hub: Hub<'a>,
    pub(super) directory: &'a Path,
}

impl PythonClientRunner<'_> {
    /// Runs a script with `plan` as its input, after adding the hub's URL and certificate.
    pub(super) fn run_script<T: DeserializeOwned>(&self, (name, program): (&str, &str), mut plan: Value) -> Result<T> {
        (plan["url"], plan["ca"]) = api_url_and_certificate(&self.hub);
        let file = self.directory.join(name);
        let plan_file = self.directory.join(format!("{name}.json"));
        std::fs::write(&file, program)?;
        std::fs::write(&plan_file, serde_json::to_vec_pretty(&plan)?)?;
        let output = run_program(Command::new(&self.python).arg(&file).arg(&plan_file), &[0])?;
        serde_json::from_slice(&output.stdout).context("unexpected output from the client script")
    }
}

/// The URL of a hub's national API, and the certificate to pin.
pub(super) fn api_url_and_certificate(hub: &Hub<'_>) -> (Value, Value) {
    let port = hub.site.national_port;
    let certificate = hub.site.data_directory().join("national/certificate.pem");
    (json!(format!("https://127.0.0.1:{port}")), json!(certificate))
}

#[derive(Debug, Deserialize)]
pub(super) struct ReplayScriptOutput {
    pub(super) repeated: usize,
}

#[derive(Debug, Deserialize)]
pub(super) struct TestAccountCredentials {
    pub(super) key: String,
}

/// Adds an account, and returns its description for the client script.
pub(super) fn add_reader_with_expectations(hub: &Hub<'_>, name: &str, options: &str, sees: &[&str]) -> Result<Value> {
    let added = add_account(hub, name, options)?;

    let sees_secret = sees.contains(&"strict");
    let hidden = list_hidden_texts(sees, sees_secret);
    let mut values: Vec<String> = sees.iter().map(|layer| fixture::layer_value(layer)).collect();
    values.sort();

    Ok(json!({
        "name": name,
        "key": added.key,
        "sees": values,
        "hidden": hidden,
        "hidden_tag": (!sees_secret).then_some("tlp:amber+strict"),
        "sees_secret": sees_secret,
        "events": SMALL_EVENTS + 1 + usize::from(sees_secret),
    }))
}

/// The texts that must not reach an account that `sees` only these layers.
fn list_hidden_texts(sees: &[&str], sees_secret: bool) -> Vec<String> {
    let hidden_layers = fixture::LAYERS.iter().filter(|layer| !sees.contains(layer));
    let mut hidden: Vec<String> = hidden_layers.map(|layer| fixture::layer_value(layer)).collect();
    if !sees_secret {
        hidden.push(fixture::SECRET_TITLE.to_owned());
    }
    hidden
}

pub(super) fn add_account(hub: &Hub<'_>, name: &str, options: &str) -> Result<TestAccountCredentials> {
    add_account_in_organisation(hub, ORGANISATION, name, options)
}

pub(super) fn add_account_in_organisation(
    hub: &Hub<'_>,
    organisation: &str,
    name: &str,
    options: &str,
) -> Result<TestAccountCredentials> {
    let mut arguments = vec!["--json", "account", "add", name, "--organisation", organisation];
    arguments.extend(options.split_whitespace());
    let output = hub.run_cli(&arguments, &[0])?;
    serde_json::from_slice(&output.stdout).context("no key for the account")
}

/// Records a skipped check, or fails if `CRESSET_REQUIRE` lists the requirement.
pub(super) fn skip_check_unless_required(what: &str, requirement: &str) -> Result<()> {
    crate::skip::report_skip_or_fail("scenario national", what, requirement)
}
