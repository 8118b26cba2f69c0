//! A list that is published again and again, with 1 % of its values replaced each time.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::pair::{BLOCK_LIST, DEADLINE, HubPair, RECIPIENT, ROLES};
use super::results::{Figure, median, time_ms};
use crate::disk;
use crate::eventually::eventually;
use crate::load::events;
use crate::load::hubs::PUBLISHER;

const FIRST_EDITIONS: usize = 10;
/// The later editions are reported in this many periods, to show whether disk and memory level off.
const PERIODS: usize = 4;

/// Publishes `editions` editions of a list of `values` values, and compares the cost of later ones with the first.
pub(super) fn measure(pair: &mut HubPair<'_>, values: usize, editions: usize) -> Result<Vec<Figure>> {
    let disk_empty = pair.disk_mb()?;
    let cpu_before = pair.cpu_ms(RECIPIENT)?;
    let (_, first_kb) = publish(pair, values, 0)?;
    let receive_ms = pair.cpu_ms(RECIPIENT)? - cpu_before;
    let disk_after_one = pair.disk_mb()?;

    pair.restart(RECIPIENT)?;
    let list_ms = time_ms(|| pair.get(RECIPIENT, BLOCK_LIST))?;
    let mut figures = vec![
        Figure::new("first block list after a start", list_ms, " ms")
            .with_reference(receive_ms, "of processor time to receive it"),
    ];

    pair.network.wait_until_connected()?;
    let later = (1..FIRST_EDITIONS).map(|number| publish(pair, values, number));
    let (times, sent): (Vec<f64>, Vec<f64>) = later.collect::<Result<_>>()?;
    figures.push(Figure::new("an edition, until it is stored at the recipient", median(times), " ms"));
    figures.push(Figure::new("sent for an edition", median(sent), " kB").with_reference(first_kb, "for the first"));

    let disk_after_ten = pair.disk_mb()?;
    for (hub, role) in ROLES.iter().enumerate() {
        let figure =
            Figure::new(format!("disk for ten editions, {role}"), disk_after_ten[hub] - disk_empty[hub], " MB");
        figures.push(figure.with_reference(disk_after_one[hub] - disk_empty[hub], "for one"));
    }
    check_block_list(pair, values, FIRST_EDITIONS - 1)?;

    figures.extend(measure_later_editions(pair, values, editions)?);
    Ok(figures)
}

/// Publishes the remaining editions, and reports the peaks of disk and memory for each period.
///
/// The hubs are not restarted: that would hide memory and files that only a restart frees.
fn measure_later_editions(pair: &mut HubPair<'_>, values: usize, editions: usize) -> Result<Vec<Figure>> {
    let period = (editions - FIRST_EDITIONS).div_ceil(PERIODS).max(1);

    let mut figures = Vec::new();
    for first in (FIRST_EDITIONS..editions).step_by(period) {
        let last = editions.min(first + period);
        let mut disk_max = [0; 2];
        for number in first..last {
            publish(pair, values, number)?;
            check_block_list(pair, values, number)?;
            for (hub, max) in pair.network.hubs().zip(&mut disk_max) {
                // A running hub may delete a file while it is being counted.
                *max = eventually("the disk usage", DEADLINE, || disk::size(&hub.site.data_directory()).map(Some))?
                    .max(*max);
            }
        }

        let disk = Figure::new(
            format!("most disk in editions {} to {last}", first + 1),
            disk_max[RECIPIENT] as f64 / 1e6,
            " MB",
        );
        figures.push(disk.with_reference(disk_max[PUBLISHER] as f64 / 1e6, "at the publisher"));
        let memory = Figure::new("  peak memory so far", pair.peak_mib(RECIPIENT)?, " MiB");
        figures.push(memory.with_reference(pair.peak_mib(PUBLISHER)?, "at the publisher"));
    }
    Ok(figures)
}

/// The values are random and sorted, so the replaced ones are scattered over the list.
fn build_edition(values: usize, number: usize) -> BTreeSet<String> {
    let first = number * values.div_ceil(100);
    (first..first + values).map(events::first_attribute_value).collect()
}

/// Returns the milliseconds until the recipient has the edition, and the kilobytes sent.
fn publish(pair: &mut HubPair<'_>, values: usize, number: usize) -> Result<(f64, f64)> {
    let publisher = pair.network.hub(PUBLISHER);
    let file = publisher.site.directory.join("domains.txt");
    std::fs::write(&file, Vec::from_iter(build_edition(values, number)).join("\n") + "\n")?;
    let options = ["--feed", "domains", "--label", "green", "--pap", "green"];
    let sent_before = pair.sent_kb()?;
    let ms = time_ms(|| pair.deliver(1, |_| publisher.publish(&file, &options)))?;
    pair.wait_for_extracts()?;
    Ok((ms, pair.sent_kb()? - sent_before))
}

fn check_block_list(pair: &HubPair<'_>, values: usize, number: usize) -> Result<()> {
    let list = pair.get(RECIPIENT, BLOCK_LIST)?;
    let listed = BTreeSet::from_iter(list.lines().filter(|line| !line.starts_with('#')).map(str::to_owned));
    let differences = listed.symmetric_difference(&build_edition(values, number)).count();
    ensure!(differences == 0, "the block list differs from edition {} in {differences} values", number + 1);
    Ok(())
}
