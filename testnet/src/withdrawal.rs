//! Withdrawing an object and reading its receipts, through the command line.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::hub::Hub;
use crate::network::Network;

const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) fn withdraw(hub: Hub<'_>, uuid: &str, class: &str, reason: &str) -> Result<()> {
    hub.run(&["withdraw", uuid, "--class", class, "--reason", reason], &[0]).map(drop)
}

/// Destroys a hub's copy as soon as it knows of the withdrawal.
pub(crate) fn confirm(network: &mut Network<'_>, n: usize, uuid: &str) -> Result<()> {
    network
        .wait(n, "the withdrawal", DEADLINE, |hub| hub.run(&["withdrawals", "confirm", uuid], &[0]).map(|_| Some(())))
}

/// Waits until the owner shows these states for these hubs.
pub(crate) fn wait_for_receipts(
    network: &mut Network<'_>,
    owner: usize,
    uuid: &str,
    expected: &[(usize, &str)],
) -> Result<()> {
    let countries: Vec<String> = network.hubs().map(|hub| hub.site.country.clone()).collect();
    network.wait(owner, "the receipts", DEADLINE, |hub| {
        let answer: Value = serde_json::from_slice(&hub.run(&["--json", "withdrawals", uuid], &[0])?.stdout)?;
        let receipts = answer["own"][0]["hubs"].as_array().context("no receipts")?;
        for (n, state) in expected {
            let receipt = receipts.iter().find(|receipt| receipt["country"] == countries[*n].as_str());
            ensure!(receipt.is_some_and(|receipt| receipt["state"] == *state), "not {state}: {receipt:?}");
        }
        Ok(Some(()))
    })
}

/// Prints what `cresset withdrawals UUID` shows.
pub(crate) fn print_receipts(hub: Hub<'_>, uuid: &str) -> Result<()> {
    let output = hub.run(&["withdrawals", uuid], &[0])?;
    String::from_utf8_lossy(&output.stdout).lines().for_each(|line| println!("{}", format!("    {line}").trim_end()));
    Ok(())
}
