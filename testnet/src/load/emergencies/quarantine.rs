//! A quarantine of all events, compared with the time that receiving them took.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::pool::{BLOCK_LIST, DEADLINE, Delivery, ORIGIN, Pool, RECIPIENT};
use crate::eventually::poll_until_some;
use crate::load::events;
use crate::load::stage::Figure;
use crate::misp::client::Client;

/// Times the command, the first block list after it, and the way back.
pub(super) fn measure_quarantine(pool: &mut Pool<'_>, delivery: Delivery) -> Result<()> {
    pool.connect_hubs()?;
    let hub = pool.network.hub(RECIPIENT);
    let origin = pool.network.hub(ORIGIN).site.country.as_str();
    let client = Client::create_account(&hub, "firewall.example", "--kind organisation")?;
    check_block_list(pool, &client, pool.events)?;

    // The next stage needs the hubs connected, so the quarantine is lifted even after a failure.
    let measured = time_and_check_order(pool, &client, delivery);
    let began = Instant::now();
    let lifted = hub.run_cli(&["peer", "quarantine", origin, "--lift", "--reason", "benchmark"], &[0]);
    measured.and(lifted)?;

    check_block_list(pool, &client, pool.events)?;
    pool.report(Figure::new("  lifted, and in the block list", began.elapsed().as_secs_f64(), " s"));
    pool.report_peak_memory(RECIPIENT)
}

fn time_and_check_order(pool: &mut Pool<'_>, client: &Client, delivery: Delivery) -> Result<()> {
    let hub = pool.network.hub(RECIPIENT);
    let origin = pool.network.hub(ORIGIN).site.country.as_str();

    let since = delivery.since.to_string();
    let cpu_before = pool.read_cpu_seconds(RECIPIENT)?;
    let began = Instant::now();
    let order: Value = hub.run_json(&["peer", "quarantine", origin, "--since", &since, "--reason", "benchmark"])?;
    pool.report(compare_with_receiving("quarantine, in force", began.elapsed().as_secs_f64(), delivery.seconds));

    check_block_list(pool, client, 0)?;
    pool.report(compare_with_receiving("  and in the block list", began.elapsed().as_secs_f64(), delivery.seconds));
    let cpu_seconds = pool.read_cpu_seconds(RECIPIENT)? - cpu_before;
    pool.report(compare_with_receiving("  processor time", cpu_seconds, delivery.cpu_seconds));

    ensure!(order["objects"] == pool.events, "the command counts {} objects", order["objects"]);
    ensure!(hub.count_search_hits(&events::first_attribute_value(0))? == 0, "a search finds a quarantined event");
    Ok(())
}

fn compare_with_receiving(name: &str, seconds: f64, receiving_seconds: f64) -> Figure {
    Figure::new(name, seconds * 1e3, " ms").with_reference(receiving_seconds * 1e3, "receiving; limit 0.10")
}

/// Checks the length of the first list that the hub gives. It answers 503 while it is still building one.
fn check_block_list(pool: &Pool<'_>, client: &Client, expected: usize) -> Result<()> {
    let list = poll_until_some("the block list", DEADLINE, || pool.runtime.block_on(client.get(BLOCK_LIST)).map(Some))?;
    let entries = String::from_utf8(list)?.lines().count();
    ensure!(entries == expected, "the block list has {entries} entries instead of {expected}");
    Ok(())
}
