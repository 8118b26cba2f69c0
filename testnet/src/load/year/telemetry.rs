//! The disk space of IntelMQ events.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use sha2::{Digest, Sha256};

use super::pair::{HubPair, ROLES};
use crate::load::hubs::PUBLISHER;
use crate::load::intelmq;
use crate::load::stage::Figure;

/// The hub publishes a batch of this many events at once, without waiting for more.
pub(super) const BATCH_EVENTS: usize = 10_000;
const REQUEST_EVENTS: usize = 1_000;
/// Target for a million events.
const DISK_MB_MAX: f64 = 500.0;

pub(super) fn measure_telemetry_disk_usage(pair: &mut HubPair<'_>, events: usize) -> Result<Vec<Figure>> {
    let before = pair.restart_and_measure_disk_mb()?;
    send_batches_and_wait(pair, events)?;
    let after = pair.restart_and_measure_disk_mb()?;
    let figure = |(hub, role): (usize, &str)| {
        let per_million = (after[hub] - before[hub]) * 1e6 / events as f64;
        Figure::new(format!("disk for each million, {role}"), per_million, " MB").with_reference(DISK_MB_MAX, "at most")
    };
    Ok(ROLES.into_iter().enumerate().map(figure).collect())
}

/// Sends whole batches, and waits until the recipient has them.
pub(super) fn send_batches_and_wait(pair: &mut HubPair<'_>, events: usize) -> Result<()> {
    pair.publish_and_await_delivery(events / BATCH_EVENTS, |pair| {
        for first in (0..events).step_by(REQUEST_EVENTS) {
            let receipt = pair.post(
                PUBLISHER,
                "intelmq/events",
                (first..first + REQUEST_EVENTS).map(build_event_line).collect(),
            )?;
            ensure!(receipt["accepted"] == REQUEST_EVENTS, "not all events were accepted: {receipt}");
        }
        Ok(())
    })
}

/// An event whose source and time are random, because consecutive ones would compress better than real data.
fn build_event_line(number: usize) -> String {
    let random = Sha256::digest(number.to_be_bytes());
    let mut event = intelmq::build_event(number);
    event["source.ip"] = Ipv4Addr::new(45 + random[0] % 50, random[1], random[2], random[3]).to_string().into();
    event["source.port"] = u16::from_be_bytes([random[4], random[5]]).into();
    event["source.asn"] = u16::from_be_bytes([random[6], random[7] | 1]).into();
    event["time.source"] = format!("2026-11-02T07:{:02}:{:02}+00:00", random[8] % 60, random[9] % 60).into();
    event.to_string() + "\n"
}
