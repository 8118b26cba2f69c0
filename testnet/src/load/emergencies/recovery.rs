//! A recovery on a new token, compared with an ordinary restore of the same hub.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::pool::{ORIGIN, Pool};
use crate::hub::Hub;
use crate::load::events;
use crate::load::stage::Figure;
use crate::process::run_expecting_exit_codes;
use crate::topology::Topology;
use crate::{disk, token_loss};

const BACKUP: &str = "backup";

/// Times both ways back for the origin: its commands, and then its start.
pub(super) fn compare_recoveries(pool: &mut Pool<'_>, topology: &Topology, consortium: &str) -> Result<()> {
    pool.connect_hubs()?;
    let hub = pool.network.hub(ORIGIN);

    back_up_and_lose_disk(pool)?;
    let ordinary = time_restore(hub, consortium)? + time_recover(hub)?;
    pool.report(Figure::new("restore and recover", ordinary.as_secs_f64(), " s"));
    let ordinary_total = ordinary + time_start_and_check_events(pool)?;
    pool.report(Figure::new("  until the hub can sign", ordinary_total.as_secs_f64(), " s"));

    back_up_and_lose_disk(pool)?;
    token_loss::replace_token(hub)?;
    let restore = time_restore(hub, consortium)?;
    let commands =
        restore + token_loss::recover_on_new_token(&pool.network, topology, consortium, ORIGIN, &[])?.hub_time;
    pool.report(compare_with_ordinary("the same on a new token", commands, ordinary));
    let total = commands + time_start_and_check_events(pool)?;
    pool.report(compare_with_ordinary("  until the hub can sign", total, ordinary_total));
    pool.report_peak_memory(ORIGIN)
}

fn compare_with_ordinary(name: &str, time: Duration, ordinary: Duration) -> Figure {
    Figure::new(name, time.as_secs_f64(), " s").with_reference(ordinary.as_secs_f64(), "ordinary; limit 2.00")
}

fn back_up_and_lose_disk(pool: &mut Pool<'_>) -> Result<()> {
    let hub = pool.network.hub(ORIGIN);
    hub.backup(&hub.site.directory.join(BACKUP))?;
    pool.network.kill_hub(ORIGIN)?;
    disk::remove_directory(&hub.site.data_directory())
}

fn time_restore(hub: Hub<'_>, consortium: &str) -> Result<Duration> {
    let mut restore = hub.command(&["hub", "restore", "--consortium", consortium]);
    let began = Instant::now();
    run_expecting_exit_codes(restore.arg(hub.site.directory.join(BACKUP)), &[0])?;
    Ok(began.elapsed())
}

fn time_recover(hub: Hub<'_>) -> Result<Duration> {
    let began = Instant::now();
    hub.recover()?;
    Ok(began.elapsed())
}

/// Times the origin's start until it can sign, and checks that it can open its first and last event.
fn time_start_and_check_events(pool: &mut Pool<'_>) -> Result<Duration> {
    let began = Instant::now();
    pool.connect_hubs()?;
    let time = began.elapsed();

    for number in [0, pool.events - 1] {
        let hits = pool.network.hub(ORIGIN).count_search_hits(&events::first_attribute_value(number))?;
        ensure!(hits == 1, "a search for event {number} has {hits} hits");
    }
    Ok(time)
}
