//! Blocking a peer and the emergency stop take effect at once, and survive a restart.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::fixture;
use crate::network::Network;
use crate::process::capture_output;
use crate::story::StepReporter;
use crate::topology::Topology;

/// The hub whose operators act.
const HERE: usize = 9;
/// The hub that they distrust.
const BLOCKED: usize = 8;
const DEADLINE: Duration = Duration::from_secs(60);

pub(super) fn test_emergency_controls(
    story: &StepReporter,
    topology: &Topology,
    network: &mut Network<'_>,
) -> Result<()> {
    let country = &topology.hubs[BLOCKED].country;
    let (_, first) = fixture::write_small(&topology.root, "event-before-the-brake")?;
    network.hub(HERE).publish(&first, &["--lane", "urgent"])?;

    test_peer_block(topology, network, country)?;
    test_emergency_stop(topology, network)?;
    check_orders_and_impact_commands(network, country)?;

    story.print_text("A blocked hub is disconnected and receives nothing; the emergency stop rejects publishes. Both survive restarts until an operator lifts them.");
    Ok(())
}

/// Checks that a blocked peer stays disconnected across a restart and gets no event, until it is unblocked.
fn test_peer_block(topology: &Topology, network: &mut Network<'_>, country: &str) -> Result<()> {
    network.hub(HERE).run_cli(&["peer", "block", country, "--reason", "odd requests"], &[0])?;
    wait_for_peer_state(network, country, ("blocked", "away"))?;
    network.stop_hub(HERE)?;
    network.start_stopped_hub(HERE)?;
    wait_for_peer_state(network, country, ("blocked", "away"))?;

    let (missed, second) = fixture::write_small(&topology.root, "event-without-the-blocked")?;
    let published = network.hub(HERE).publish(&second, &["--lane", "urgent"])?;
    let recipients = published.objects.iter().flat_map(|object| &object.hubs).filter(|hub| !hub.released.is_empty());
    ensure!(recipients.count() == topology.hubs.len() - 2, "the blocked hub was given an event");

    network.hub(HERE).run_cli(&["peer", "unblock", country, "--reason", "they answered"], &[0])?;
    wait_for_peer_state(network, country, ("active", "connected"))?;
    network.wait_for(BLOCKED, "the event that it missed", DEADLINE, |hub| hub.fetch_object(&missed)).map(drop)
}

/// Checks that `sharing stop` refuses a publish before and after a restart, until it is lifted.
fn test_emergency_stop(topology: &Topology, network: &mut Network<'_>) -> Result<()> {
    network.hub(HERE).run_cli(&["sharing", "stop", "--reason", "wrong marking"], &[0])?;
    let (_, third) = fixture::write_small(&topology.root, "event-while-stopped")?;
    for _ in 0..2 {
        let refused = capture_output(network.hub(HERE).command(&["publish"]).arg(&third))?;
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        ensure!(refused.status.code() == Some(6) && stderr.contains("wrong marking"), "unexpected output: {stderr}");
        network.stop_hub(HERE)?;
        network.start_stopped_hub(HERE)?;
    }

    network.hub(HERE).run_cli(&["sharing", "start", "--reason", "marking corrected"], &[0])?;
    network.hub(HERE).publish(&third, &[])?;
    Ok(())
}

/// Checks that `orders` lists the operators' reasons, and that `impact` lists only what `country` was given.
fn check_orders_and_impact_commands(network: &mut Network<'_>, country: &str) -> Result<()> {
    let orders = network.hub(HERE).run_cli(&["audit", "orders"], &[0])?;
    let orders = String::from_utf8_lossy(&orders.stdout).into_owned();
    ensure!(
        ["odd requests", "they answered", "wrong marking", "marking corrected"]
            .iter()
            .all(|reason| orders.contains(reason)),
        "the orders are {orders}"
    );

    // The last event is in the log once the gate has opened after the restart.
    network.wait_for(HERE, "the three events, each once, in `impact`", DEADLINE, |hub| {
        let impact = hub.run_cli(&["--json", "peer", "impact", country, "--since", "2026-01-01"], &[0])?;
        let impact: serde_json::Value = serde_json::from_slice(&impact.stdout)?;
        let releases = impact["releases"].as_array().context("`impact` names no releases")?.len();
        ensure!(releases == 3, "it names {releases}");

        // An intruder who comes later can still read them all.
        let later = hub.run_cli(&["--json", "peer", "impact", country, "--since", "2099-01-01"], &[0])?;
        let later: serde_json::Value = serde_json::from_slice(&later.stdout)?;
        ensure!(
            later["held"] == impact["classes"] && later["held_releases"] == impact["releases"],
            "later it is {later}"
        );
        Ok(Some(()))
    })
}

fn wait_for_peer_state(network: &mut Network<'_>, country: &str, expected: (&str, &str)) -> Result<()> {
    network.wait_for(HERE, &format!("{country} to be {} and {}", expected.0, expected.1), DEADLINE, |hub| {
        let peer =
            hub.fetch_peers()?.into_iter().find(|peer| peer.country == country).context("the peer is not listed")?;
        let is_expected = (peer.standing.as_str(), peer.connection.as_str()) == expected;
        ensure!(is_expected, "it is {}, {}", peer.standing, peer.connection);
        Ok(Some(()))
    })
}
