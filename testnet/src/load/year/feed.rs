//! A list that is published again and again, with 1 % of its values replaced each time.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Result, ensure};

use super::pair::{BLOCK_LIST, DEADLINE, HubPair, RECIPIENT, ROLES};
use crate::disk;
use crate::eventually::poll_until_some;
use crate::load::events;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::{Figure, median, time_ms};

const FIRST_EDITIONS: usize = 10;
/// The later editions are reported in this many periods, to show whether disk and memory level off.
const PERIODS: usize = 4;
const TIMED_EDITIONS: usize = 3;

/// Publishes `editions` editions of a list of `values` values, and compares the cost of later ones with the first.
pub(super) fn benchmark_feed_editions(pair: &mut HubPair<'_>, values: usize, editions: usize) -> Result<Vec<Figure>> {
    // The first edition is the reference for all others.
    let disk_empty = pair.restart_and_measure_disk_mb()?;
    let cpu_before = pair.read_cpu_ms(RECIPIENT)?;
    let (_, first_kb) = publish_and_measure_edition(pair, values, 0)?;
    let receive_ms = pair.read_cpu_ms(RECIPIENT)? - cpu_before;
    let disk_after_one = pair.restart_and_measure_disk_mb()?;

    let mut figures = vec![time_first_block_list(pair, receive_ms)?];
    pair.network.wait_until_connected()?;
    figures.extend(measure_early_editions(pair, values, first_kb)?);
    figures.extend(compare_disk_usage(&disk_empty, &disk_after_one, &pair.restart_and_measure_disk_mb()?));
    check_block_list(pair, values, FIRST_EDITIONS - 1)?;

    figures.extend(measure_later_editions(pair, values, editions)?);
    Ok(figures)
}

/// Publishes a list, and returns the median time of the next editions, and the hubs' mean processor time for one.
pub(super) fn time_editions(pair: &mut HubPair<'_>, values: usize) -> Result<Vec<Figure>> {
    let read_cpu_ms = |pair: &HubPair<'_>| anyhow::Ok(pair.read_cpu_ms(PUBLISHER)? + pair.read_cpu_ms(RECIPIENT)?);
    publish_and_measure_edition(pair, values, 0)?;

    let cpu_before = read_cpu_ms(pair)?;
    let mut times = Vec::new();
    for number in 1..=TIMED_EDITIONS {
        times.push(publish_and_measure_edition(pair, values, number)?.0);
    }
    let cpu_ms = (read_cpu_ms(pair)? - cpu_before) / TIMED_EDITIONS as f64;
    check_block_list(pair, values, TIMED_EDITIONS)?;

    Ok(vec![
        Figure::new("until it is stored at the recipient", median(times), " ms"),
        Figure::new("processor time of both hubs, with extracts", cpu_ms, " ms"),
    ])
}

/// Restarts the recipient, and compares the time of its first block list with that of receiving the values.
fn time_first_block_list(pair: &mut HubPair<'_>, receive_ms: f64) -> Result<Figure> {
    pair.time_restart(RECIPIENT)?;
    let list_ms = time_ms(|| pair.get(RECIPIENT, BLOCK_LIST))?;
    Ok(Figure::new("first block list after a start", list_ms, " ms")
        .with_reference(receive_ms, "of processor time to receive it"))
}

/// Publishes the second to the tenth edition, and reports their median time and traffic.
fn measure_early_editions(pair: &mut HubPair<'_>, values: usize, first_kb: f64) -> Result<[Figure; 2]> {
    let editions = (1..FIRST_EDITIONS).map(|number| publish_and_measure_edition(pair, values, number));
    let (times, sent): (Vec<f64>, Vec<f64>) = editions.collect::<Result<_>>()?;
    Ok([
        Figure::new("an edition, until it is stored at the recipient", median(times), " ms"),
        Figure::new("sent for an edition", median(sent), " kB").with_reference(first_kb, "for the first"),
    ])
}

/// Compares the disk space of ten editions with that of one, at each hub.
fn compare_disk_usage(empty: &[f64], after_one: &[f64], after_ten: &[f64]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for (hub, role) in ROLES.iter().enumerate() {
        let figure = Figure::new(format!("disk for ten editions, {role}"), after_ten[hub] - empty[hub], " MB");
        figures.push(figure.with_reference(after_one[hub] - empty[hub], "for one"));
    }
    figures
}

/// Publishes the remaining editions, and reports the peaks of disk and memory for each period.
///
/// The hubs are not restarted: that would hide memory and files that only a restart frees.
fn measure_later_editions(pair: &mut HubPair<'_>, values: usize, editions: usize) -> Result<Vec<Figure>> {
    let period = (editions - FIRST_EDITIONS).div_ceil(PERIODS).max(1);

    let mut figures = Vec::new();
    for first in (FIRST_EDITIONS..editions).step_by(period) {
        let last = editions.min(first + period);
        let disk_max = publish_and_watch_disk(pair, values, first..last)?;

        let disk = Figure::new(
            format!("most disk in editions {} to {last}", first + 1),
            disk_max[RECIPIENT] as f64 / 1e6,
            " MB",
        );
        figures.push(disk.with_reference(disk_max[PUBLISHER] as f64 / 1e6, "at the publisher"));
        let memory = Figure::new("  peak memory so far", pair.read_peak_mib(RECIPIENT)?, " MiB");
        figures.push(memory.with_reference(pair.read_peak_mib(PUBLISHER)?, "at the publisher"));
    }
    Ok(figures)
}

/// Publishes and checks `editions`, and returns the most bytes that each hub had on disk after any of them.
fn publish_and_watch_disk(pair: &mut HubPair<'_>, values: usize, editions: Range<usize>) -> Result<[u64; 2]> {
    let mut disk_max = [0; 2];
    for number in editions {
        publish_and_measure_edition(pair, values, number)?;
        check_block_list(pair, values, number)?;
        for (hub, max) in pair.network.hubs().zip(&mut disk_max) {
            // A running hub may delete a file while it is being counted.
            let size = poll_until_some("the disk usage", DEADLINE, || {
                disk::measure_directory_bytes(&hub.site.data_directory()).map(Some)
            })?;
            *max = size.max(*max);
        }
    }
    Ok(disk_max)
}

/// The values are random and sorted, so the replaced ones are scattered over the list.
fn build_edition(values: usize, number: usize) -> BTreeSet<String> {
    let first = number * values.div_ceil(100);
    (first..first + values).map(events::first_attribute_value).collect()
}

/// Returns the milliseconds until the recipient has the edition, and the kilobytes sent.
fn publish_and_measure_edition(pair: &mut HubPair<'_>, values: usize, number: usize) -> Result<(f64, f64)> {
    let publisher = pair.network.hub(PUBLISHER);
    let file = publisher.site.directory.join("domains.txt");
    std::fs::write(&file, Vec::from_iter(build_edition(values, number)).join("\n") + "\n")?;
    let options = ["--feed", "domains", "--label", "green", "--pap", "green"];
    let sent_before = pair.read_transferred_kb()?;
    let ms = time_ms(|| pair.publish_and_await_delivery(1, |_| publisher.publish(&file, &options)))?;
    pair.wait_for_empty_extraction_backlog()?;
    Ok((ms, pair.read_transferred_kb()? - sent_before))
}

fn check_block_list(pair: &HubPair<'_>, values: usize, number: usize) -> Result<()> {
    let list = pair.get(RECIPIENT, BLOCK_LIST)?;
    let listed = BTreeSet::from_iter(list.lines().filter(|line| !line.starts_with('#')).map(str::to_owned));
    let differences = listed.symmetric_difference(&build_edition(values, number)).count();
    ensure!(differences == 0, "the block list differs from edition {} in {differences} values", number + 1);
    Ok(())
}
