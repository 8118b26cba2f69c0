//! Constituents, each of another organisation, poll the block list of a hub that has just started.

use anyhow::{Result, anyhow, ensure};
use tokio::runtime::Runtime;

use super::pair::{BLOCK_LIST, DEADLINE, HubPair, PAUSE, RECIPIENT, ROUNDS, measure_median_ms};
use crate::eventually::poll_until_some;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::{Figure, median, time_ms};
use crate::load::{constituents, events};
use crate::misp::client::Client;

/// The event that is looked up; its number is above those of the other stages.
const EVENT: usize = 60_000_000;
const COLD_POLLERS: usize = 4;

/// Times the block list polls of `count` constituents after a restart, and how much they slow down a search.
pub(super) fn benchmark_block_list_polling(pair: &mut HubPair<'_>, count: usize) -> Result<Vec<Figure>> {
    ensure!(count >= ROUNDS, "the benchmark needs {} pollers or more", 10 * ROUNDS);
    let pollers = prepare_pollers(pair, count)?;

    let runtime = pair.runtime;
    let look_up = || pair.check_value_is_found(RECIPIENT, &events::first_attribute_value(EVENT));
    let alone_ms = measure_median_ms(|_| look_up())?;
    let (first_poll_ms, beside_ms) = time_cold_polls(runtime, &pollers[..COLD_POLLERS], &look_up)?;

    // Compare a few pollers with all, to show whether the cost grows with their number.
    let few_ms = time_warm_polls(runtime, &pollers[..ROUNDS])?;
    let few_mib = pair.read_peak_mib(RECIPIENT)?;
    let all_ms = time_warm_polls(runtime, &pollers)?;

    Ok(vec![
        Figure::new("first poll after a start", first_poll_ms / 1e3, " s"),
        Figure::new("look-up beside four first polls, mean", beside_ms, " ms").with_reference(alone_ms, "alone"),
        Figure::new("a poll, when all poll in turn", all_ms, " ms").with_reference(few_ms, "when 11 do"),
        Figure::new("peak memory", pair.read_peak_mib(RECIPIENT)?, " MiB").with_reference(few_mib, "when 11 poll"),
    ])
}

/// Delivers an event to look up, adds `count` constituents and restarts their hub. Returns their clients.
fn prepare_pollers(pair: &mut HubPair<'_>, count: usize) -> Result<Vec<Client>> {
    pair.publish_and_await_delivery(1, |pair| {
        pair.runtime.block_on(pair.clients[PUBLISHER].push_event(events::build_event(EVENT, 1, None)))
    })?;
    let keys = constituents::register_constituents(pair.network.hub(RECIPIENT), count)?;
    let pollers = Vec::from_iter(keys.into_iter().map(|key| pair.clients[RECIPIENT].with_key(key)));
    pair.wait_for_empty_extraction_backlog()?;
    pair.time_restart(RECIPIENT)?;
    Ok(pollers)
}

/// Repeats `look_up` while all `pollers` poll for the first time. Returns the milliseconds of a poll and a look-up.
fn time_cold_polls(runtime: &Runtime, pollers: &[Client], look_up: &dyn Fn() -> Result<()>) -> Result<(f64, f64)> {
    let mut look_ups = Vec::new();
    let cold_polls = std::thread::scope(|scope| -> Result<Vec<f64>> {
        let mut polls = Vec::new();
        for poller in pollers {
            polls.push(scope.spawn(move || time_first_poll(runtime, poller)));
        }
        while look_ups.is_empty() || !polls.iter().all(std::thread::ScopedJoinHandle::is_finished) {
            std::thread::sleep(PAUSE);
            look_ups.push(time_ms(look_up)?);
        }
        polls.into_iter().map(|poll| poll.join().map_err(|_| anyhow!("a poller panicked"))?).collect()
    })?;

    // The mean, because a median would hide one long stall.
    let look_up_ms = look_ups.iter().sum::<f64>() / look_ups.len() as f64;
    Ok((median(cold_polls), look_up_ms))
}

fn time_poll(runtime: &Runtime, poller: &Client) -> Result<f64> {
    // The pool has no URLs, so the time is that of selecting the list, not of downloading it.
    let target = format!("{BLOCK_LIST}&type=url");
    time_ms(|| runtime.block_on(poller.get(&target)))
}

/// Milliseconds until a poll succeeds. A large hub responds with 503 until it has read all objects.
fn time_first_poll(runtime: &Runtime, poller: &Client) -> Result<f64> {
    time_ms(|| poll_until_some("the first list", DEADLINE, || time_poll(runtime, poller).map(Some)))
}

/// The median milliseconds of a poll, after one round that warms the caches.
fn time_warm_polls(runtime: &Runtime, pollers: &[Client]) -> Result<f64> {
    for poller in pollers {
        time_poll(runtime, poller)?;
    }
    Ok(median(pollers.iter().map(|poller| time_poll(runtime, poller)).collect::<Result<_>>()?))
}
