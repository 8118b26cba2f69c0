//! Fills both hubs with a year's events: many automated ones, and reports whose sizes have a long tail.

use std::cell::Cell;

use anyhow::Result;
use serde_json::json;

use super::pair::{HubPair, PAUSE, RECIPIENT, ROLES};
use super::telemetry;
use crate::load::events;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::Figure;

/// There is one report for this many automated events, which have two attributes.
const EVENTS_PER_REPORT: usize = 500;
/// Attributes of a typical report, and of the largest.
const MEDIAN_ATTRIBUTES: usize = 30;
const ATTRIBUTES_MAX: usize = 20_000;
/// Every tenth report is edited and published again this often, and gets a sighting each time.
const EDITS: usize = 3;

/// Fills both hubs with `count` events, and compares traffic and disk space with the size of their JSON.
pub(super) fn fill_and_measure_overhead(pair: &mut HubPair<'_>, count: usize) -> Result<Vec<Figure>> {
    let disk_before = pair.restart_and_measure_disk_mb()?;
    let cpu_before = [pair.read_cpu_ms(PUBLISHER)?, pair.read_cpu_ms(RECIPIENT)?];
    let json_mb = fill_hubs_with_events(pair, count)? as f64 / 1e6;

    let mut figures = vec![
        Figure::new("sent between the hubs", pair.read_transferred_kb()? / 1e3, " MB")
            .with_reference(json_mb, "of JSON"),
    ];
    for (hub, role) in ROLES.iter().enumerate() {
        figures.push(Figure::new(
            format!("processor time, {role}"),
            (pair.read_cpu_ms(hub)? - cpu_before[hub]) / 1e3,
            " s",
        ));
        figures.push(Figure::new(format!("peak memory, {role}"), pair.read_peak_mib(hub)?, " MiB"));
    }

    let disk = pair.restart_and_measure_disk_mb()?;
    for (hub, role) in ROLES.iter().enumerate() {
        figures.push(
            Figure::new(format!("disk, {role}"), disk[hub] - disk_before[hub], " MB")
                .with_reference(json_mb, "of JSON"),
        );
    }
    Ok(figures)
}

/// Delivers `count` events: a few reports, and the rest from machines. Returns the bytes of their JSON.
fn fill_hubs_with_events(pair: &mut HubPair<'_>, count: usize) -> Result<usize> {
    let json_bytes = Cell::new(0);
    let count_bytes = |event: String| {
        json_bytes.set(json_bytes.get() + event.len());
        event
    };

    let reports = count.div_ceil(EVENTS_PER_REPORT);
    pair.publish_and_await_delivery(reports, |pair| push_reports(pair, reports, &count_bytes))?;
    edit_reports(pair, reports)?;

    telemetry::send_batches_and_wait(pair, telemetry::BATCH_EVENTS)?;
    let site = pair.network.hub(PUBLISHER).site;
    let automated =
        events::publish_in_batches(site, reports..count, |number| count_bytes(events::build_related_event(number, 1)));
    pair.publish_and_await_delivery(count - reports, |pair| pair.runtime.block_on(automated))?;
    pair.wait_for_empty_extraction_backlog()?;
    Ok(json_bytes.get())
}

/// Submits the reports one by one, passing each through `count_bytes`.
fn push_reports(pair: &HubPair<'_>, reports: usize, count_bytes: &dyn Fn(String) -> String) -> Result<()> {
    for rank in 0..reports {
        std::thread::sleep(PAUSE);
        let report = events::build_event(rank, attribute_count_for_rank(rank, reports), Some("PAP:GREEN"));
        pair.runtime.block_on(pair.clients[PUBLISHER].push_event(count_bytes(report)))?;
    }
    Ok(())
}

/// Gives every tenth report new versions and sightings.
fn edit_reports(pair: &mut HubPair<'_>, reports: usize) -> Result<()> {
    for edit in 0..EDITS {
        let edited = (0..reports).step_by(10);
        pair.publish_and_await_delivery(edited.len(), |pair| {
            edited.into_iter().try_for_each(|rank| republish_edit_and_add_sighting(pair, rank, edit))
        })?;
    }
    Ok(())
}

/// A log-logistic distribution: one report in ten has over nine times the median, and one in a hundred over 99 times.
fn attribute_count_for_rank(rank: usize, reports: usize) -> usize {
    (MEDIAN_ATTRIBUTES * (reports - rank) / (rank + 1)).clamp(1, ATTRIBUTES_MAX)
}

fn republish_edit_and_add_sighting(pair: &HubPair<'_>, event: usize, edit: usize) -> Result<()> {
    std::thread::sleep(PAUSE);
    pair.add_attribute(event, ATTRIBUTES_MAX + edit)?;
    pair.publish_draft(event)?;
    pair.post(RECIPIENT, "sightings/add", json!({ "value": events::first_attribute_value(event) }).to_string())
        .map(drop)
}
