//! The same small operations on a large and on a small event.

use anyhow::{Result, ensure};
use serde_json::json;

use super::pair::{HubPair, RECIPIENT, ROUNDS, measure_median_ms};
use crate::load::events;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::{Figure, median, time_ms};

const SMALL_ATTRIBUTES: usize = 50;
/// Event numbers, above those of the pool.
const UNRELATED: usize = 50_000_000;
const SMALL: usize = UNRELATED + 1;
const LARGE: usize = UNRELATED + 2;
const PLAIN: usize = UNRELATED + 3;
const REDACTED: usize = UNRELATED + 4;
/// Of this many new versions, the median counts, because heartbeats and scheduled checkpoints add to some.
const VERSIONS: usize = 5;
const WRITTEN_BYTES: &str = "cresset_store_written_bytes_total";

pub(super) fn compare_edit_costs_by_size(pair: &mut HubPair<'_>, attributes: usize) -> Result<Vec<Figure>> {
    publish_and_measure_traffic(pair, events::build_event(UNRELATED, 1, None))?;
    let small = benchmark_event_edits_and_searches(pair, SMALL, SMALL_ATTRIBUTES)?;
    let large = benchmark_event_edits_and_searches(pair, LARGE, attributes)?;
    let compared =
        large.into_iter().zip(small).map(|(large, small)| large.with_reference(small.value, "with 50 attributes"));
    let mut figures = Vec::from_iter(compared);

    let plain_kb = publish_and_measure_traffic(pair, events::build_event(PLAIN, attributes, None))?;
    // A field that the hub does not know stays at home.
    let event =
        events::build_event(REDACTED, attributes, None).replacen(r#""comment""#, r#""ticket":"internal","comment""#, 1);
    let redacted_kb = publish_and_measure_traffic(pair, event)?;
    let view = format!("events/view/{}", events::derive_event_uuid(REDACTED));
    ensure!(!pair.get(RECIPIENT, &view)?.contains("ticket"), "the unknown field was not withheld");
    figures.push(Figure::new("sent with one withheld field", redacted_kb, " kB").with_reference(plain_kb, "with none"));
    Ok(figures)
}

/// Returns the kilobytes sent.
fn publish_and_measure_traffic(pair: &mut HubPair<'_>, event: String) -> Result<f64> {
    let sent_before = pair.read_transferred_kb()?;
    pair.publish_and_await_delivery(1, |pair| pair.runtime.block_on(pair.clients[PUBLISHER].push_event(event)))?;
    pair.wait_for_empty_extraction_backlog()?;
    Ok(pair.read_transferred_kb()? - sent_before)
}

/// Publishes an event with `attributes` attributes, and measures edits, new versions, searches and sightings on it.
fn benchmark_event_edits_and_searches(pair: &mut HubPair<'_>, event: usize, attributes: usize) -> Result<Vec<Figure>> {
    publish_and_measure_traffic(pair, events::build_event(event, attributes, Some("PAP:GREEN")))?;

    // The second version is measured apart, because only in the first do the attributes have the event's own time.
    let first_edit_ms = time_ms(|| pair.add_attribute(event, attributes))?;
    let (_, second_version_kb) = publish_and_measure_draft(pair, event)?;

    // Edits go into a draft at the publisher, which must not slow down other searches.
    let edit_ms = measure_median_ms(|round| pair.add_attribute(event, attributes + 1 + round))?;
    let unrelated_ms =
        measure_median_ms(|_| pair.check_value_is_found(PUBLISHER, &events::first_attribute_value(UNRELATED)))?;
    pair.publish_and_await_delivery(1, |pair| pair.publish_draft(event))?;
    pair.wait_for_empty_extraction_backlog()?;

    let (sent_kb, stored_kb) = measure_version_cost(pair, event, attributes + 1 + ROUNDS)?;
    let (search_ms, sighting_ms) = time_searches_and_sightings(pair, event, attributes)?;

    Ok(vec![
        Figure::new("search for a value", search_ms, " ms"),
        Figure::new("sighting", sighting_ms, " ms"),
        Figure::new("add_attribute", edit_ms, " ms"),
        Figure::new("  the first after publishing", first_edit_ms, " ms"),
        Figure::new("unrelated search beside the draft", unrelated_ms, " ms"),
        Figure::new("sent for one more attribute", sent_kb, " kB"),
        Figure::new("written by the recipient for it", stored_kb, " kB"),
        Figure::new("  in the event's second version", second_version_kb, " kB"),
    ])
}

/// Returns the median milliseconds that the recipient takes to find a value of the event, and to record a sighting.
fn time_searches_and_sightings(pair: &mut HubPair<'_>, event: usize, attributes: usize) -> Result<(f64, f64)> {
    // Each request is for another part of the event, so that no cache of the last one helps.
    let value = |step: usize| events::attribute_value(event, step * attributes / (2 * ROUNDS));
    let search_ms = measure_median_ms(|round| pair.check_value_is_found(RECIPIENT, &value(2 * round)))?;
    let sighting = |round| pair.post(RECIPIENT, "sightings/add", json!({ "value": value(2 * round + 1) }).to_string());
    Ok((search_ms, measure_median_ms(sighting)?))
}

/// Returns the median kB that a version with one more attribute costs on the wire and at the recipient.
fn measure_version_cost(pair: &mut HubPair<'_>, event: usize, next_attribute: usize) -> Result<(f64, f64)> {
    let mut sent = Vec::new();
    let mut stored = Vec::new();
    for version in 0..VERSIONS {
        pair.add_attribute(event, next_attribute + version)?;
        let (sent_kb, stored_kb) = publish_and_measure_draft(pair, event)?;
        sent.push(sent_kb);
        stored.push(stored_kb);
    }
    Ok((median(sent), median(stored)))
}

/// Returns the kB that publishing an event's draft costs on the wire and at the recipient.
fn publish_and_measure_draft(pair: &mut HubPair<'_>, event: usize) -> Result<(f64, f64)> {
    let sent_before = pair.read_transferred_kb()?;
    let stored_before = pair.read_metric(RECIPIENT, WRITTEN_BYTES)?;

    pair.publish_and_await_delivery(1, |pair| pair.publish_draft(event))?;
    pair.wait_for_empty_extraction_backlog()?;

    let stored_bytes = pair.read_metric(RECIPIENT, WRITTEN_BYTES)? - stored_before;
    Ok((pair.read_transferred_kb()? - sent_before, stored_bytes / 1e3))
}
