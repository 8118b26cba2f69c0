//! Withdrawing an object and reading its receipts, through the command line.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::fixture;
use crate::hub::Hub;
use crate::network::Network;
use crate::story::StepReporter;

const DEADLINE: Duration = Duration::from_secs(60);

/// The first of three hubs withdraws an event; the second destroys its copy, and the third keeps it under a legal hold.
pub(crate) fn demonstrate_withdrawal_and_legal_hold(
    story: &StepReporter,
    network: &mut Network<'_>,
    directory: &Path,
) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, "mistake")?;
    network.hub(0).publish(&file, &["--lane", "urgent"])?;
    for n in [1, 2] {
        network.wait_for(n, "the event", DEADLINE, |hub| hub.fetch_object(&uuid))?;
    }
    network.hub(2).run_cli(&["object", "legal-hold", "add", &uuid, "--ground", "evidence in a court case"], &[0])?;
    withdraw(network.hub(0), &uuid, "personal-data", "it names a customer")?;
    for n in 0..3 {
        destroy_copy_once_withdrawn(network, n, &uuid)?;
        ensure!(network.hub(n).fetch_object(&uuid)?.is_none(), "{} still serves it", network.hub(n).site.name);
    }
    wait_for_withdrawal_receipts(network, 0, &uuid, &[(1, "destroyed"), (2, "held")])?;
    story.print_text(
        "After `cresset withdraw`, no hub serves the event. Each hub would destroy its copy within 72 hours; here the \
         operators confirm at once. Estonia keeps its copy under a legal hold. `cresset object withdrawals` shows the receipts:",
    );
    print_withdrawal_receipts(network.hub(0), &uuid)
}

pub(crate) fn withdraw(hub: Hub<'_>, uuid: &str, class: &str, reason: &str) -> Result<()> {
    hub.run_cli(&["withdraw", uuid, "--class", class, "--reason", reason], &[0]).map(drop)
}

/// Destroys a hub's copy as soon as it knows of the withdrawal.
pub(crate) fn destroy_copy_once_withdrawn(network: &mut Network<'_>, n: usize, uuid: &str) -> Result<()> {
    network.wait_for(n, "the withdrawal", DEADLINE, |hub| {
        hub.run_cli(&["object", "withdrawals", "confirm", uuid], &[0]).map(|_| Some(()))
    })
}

/// Waits until the owner shows these states for these hubs.
pub(crate) fn wait_for_withdrawal_receipts(
    network: &mut Network<'_>,
    owner: usize,
    uuid: &str,
    expected: &[(usize, &str)],
) -> Result<()> {
    let countries: Vec<String> = network.hubs().map(|hub| hub.site.country.clone()).collect();
    network.wait_for(owner, "the receipts", DEADLINE, |hub| {
        let answer: Value =
            serde_json::from_slice(&hub.run_cli(&["--json", "object", "withdrawals", uuid], &[0])?.stdout)?;
        let receipts = answer["own"][0]["hubs"].as_array().context("no receipts")?;
        for (n, state) in expected {
            let receipt = receipts.iter().find(|receipt| receipt["country"] == countries[*n].as_str());
            ensure!(receipt.is_some_and(|receipt| receipt["state"] == *state), "not {state}: {receipt:?}");
        }
        Ok(Some(()))
    })
}

/// Prints what `cresset object withdrawals UUID` shows.
pub(crate) fn print_withdrawal_receipts(hub: Hub<'_>, uuid: &str) -> Result<()> {
    let output = hub.run_cli(&["object", "withdrawals", uuid], &[0])?;
    String::from_utf8_lossy(&output.stdout).lines().for_each(|line| println!("{}", format!("    {line}").trim_end()));
    Ok(())
}
