//! `cresset-testnet up --month`: a month of invented traffic, for looking at the console.
//!
//! The clock starts a month in the past and advances day by day, so that hubs store a realistic history.

mod alerts;
mod incident;
mod invented;

use std::path::Path;

use anyhow::{Context, Result};
use cresset_sim::random::SeededRandom;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use self::invented::{DAY_S, DAYS, DemoDataGenerator, write_hub_file};
use crate::hub::Hub;
use crate::misp::client::Client;
use crate::network::Network;
use crate::preload::ShiftedClock;

const SEED: u64 = 2_025_038;
/// Maximum events per working day for the first three hubs. The pattern repeats for further hubs.
const EVENTS_A_DAY: [u64; 3] = [6, 3, 5];

/// A clock for all programs, at the start of the month.
pub(crate) fn create_clock_at_month_start(root: &Path) -> Result<ShiftedClock> {
    let clock = ShiftedClock::create(root)?.enable_for_all_programs();
    clock.set_offset_days(-DAYS.cast_signed())?;
    Ok(clock)
}

/// Fills the hubs of a demonstration network with a month of invented events, sightings and alerts, so that the web
/// console has something realistic to show. It moves the hubs' `clock` day by day up to the present. `group` is the
/// sharing group that the events may use.
pub(crate) fn generate_traffic(network: &mut Network<'_>, clock: &ShiftedClock, group: &str) -> Result<()> {
    let runtime = Runtime::new()?;
    let hubs: Vec<Hub<'_>> = network.hubs().collect();
    let sensors = create_sensor_accounts(&hubs)?;
    let mut random = SeededRandom::new(SEED);
    let mut sent_alerts = alerts::SentDemoAlerts::default();

    // The hubs' clock starts in the past, and reaches the present on the last day.
    for day in 1..=DAYS {
        clock.set_offset_days(day.cast_signed() - DAYS.cast_signed())?;
        let now = clock.now()?;

        // Each hub publishes the day's events, and its sensor reports values that it has seen.
        for (n, (hub, sensor)) in hubs.iter().zip(&sensors).enumerate() {
            let mut author = DemoDataGenerator { random: &mut random, country: &hub.site.name, day, now };
            simulate_day_at_hub(hub, n, &mut author, group)?;
            report_sightings(&runtime, sensor, &mut author);
        }

        // The month ends with an incident, to which the last alert refers.
        let mut author = DemoDataGenerator { random: &mut random, country: "", day, now };
        let related = if day == DAYS { incident::set_up_demo_incident(&hubs, &mut author)? } else { Vec::new() };

        // Let the hubs catch up with each other before the day's alerts.
        network.wait_until_synchronised()?;
        sent_alerts.simulate_alerts_for_day(day, network, &related)?;
    }

    // Leave some items waiting for an operator's decision.
    fill_operator_queues(&runtime, &hubs, &mut random, clock)?;
    network.wait_until_synchronised()
}

/// Leaves every hub with a contribution and other tasks that wait for its operator.
fn fill_operator_queues(
    runtime: &Runtime,
    hubs: &[Hub<'_>],
    random: &mut SeededRandom,
    clock: &ShiftedClock,
) -> Result<()> {
    for hub in hubs {
        let mut author = DemoDataGenerator { random, country: &hub.site.name, day: DAYS, now: clock.now()? };
        submit_contribution(runtime, hub, &mut author)?;
        add_review_contacts_and_backup(hub, &mut author)?;
    }
    Ok(())
}

/// Adds an account to each hub that reports its sightings.
fn create_sensor_accounts(hubs: &[Hub<'_>]) -> Result<Vec<Client>> {
    hubs.iter().map(|hub| Client::create_account(hub, "sensors", "--kind organisation --publishes")).collect()
}

/// Reports sightings of two domains. The hub may refuse them, if nobody has published these yet.
fn report_sightings(runtime: &Runtime, sensor: &Client, author: &mut DemoDataGenerator<'_>) {
    let sighted = [author.generate_campaign_domain(), author.generate_campaign_domain()];
    let _ = runtime.block_on(sensor.post("sightings/add", json!({ "values": sighted }).to_string()));
}

/// Has a new constituent contribute an event.
fn submit_contribution(runtime: &Runtime, hub: &Hub<'_>, author: &mut DemoDataGenerator<'_>) -> Result<()> {
    let constituent = Client::create_account(hub, "soc.grid.example", "--kind constituent --contributes")?;
    runtime.block_on(constituent.post("events/add", author.generate_event("green").to_string()))?;
    Ok(())
}

/// Publishes one day's documents at hub number `n`. Weekends are quiet.
fn simulate_day_at_hub(hub: &Hub<'_>, n: usize, author: &mut DemoDataGenerator<'_>, group: &str) -> Result<()> {
    // 1 January 1970 was a Thursday.
    let is_weekend = (author.now / DAY_S + 3) % 7 >= 5;
    let most = if is_weekend { 1 } else { EVENTS_A_DAY[n % EVENTS_A_DAY.len()] + author.day / 10 };
    let events = publish_green_and_clear_events(hub, author, most)?;

    let turn = author.day + n as u64 * 2;
    if !is_weekend {
        publish_amber_and_mixed_formats(hub, author, turn, group)?;
    }

    // Every thirteenth day, the hub withdraws an event.
    if turn % 13 == 12
        && let Some(mistake) = events.first()
    {
        let uuid = mistake["Event"]["uuid"].as_str().context("an event has no UUID")?;
        hub.run_cli(&["withdraw", uuid, "--class", "error", "--reason", "lists a sinkhole as a command server"], &[0])?;
    }
    Ok(())
}

/// Publishes and returns up to `most` events for everybody. The third is TLP:CLEAR, the others TLP:GREEN.
fn publish_green_and_clear_events(hub: &Hub<'_>, author: &mut DemoDataGenerator<'_>, most: u64) -> Result<Vec<Value>> {
    let count = author.random.next_in_range(most / 2..most + 1);
    let events = Vec::from_iter((0..count).map(|n| author.generate_event(if n == 2 { "clear" } else { "green" })));
    if !events.is_empty() {
        hub.publish(&write_hub_file(hub, "events.json", &json!(events).to_string())?, &[])?;
    }
    Ok(events)
}

/// Publishes a TLP:AMBER event for the group on every second turn, and a document in another format on each.
fn publish_amber_and_mixed_formats(
    hub: &Hub<'_>,
    author: &mut DemoDataGenerator<'_>,
    turn: u64,
    group: &str,
) -> Result<()> {
    if turn.is_multiple_of(2) {
        let file = write_hub_file(hub, "events.json", &author.generate_event("amber").to_string())?;
        hub.publish(&file, &["--group", group])?;
    }

    let (ending, document) = author.generate_non_misp_document(turn);
    hub.publish(&write_hub_file(hub, &format!("Indicators from {}.{ending}", hub.site.name), &document)?, &[])?;
    Ok(())
}

/// Adds duty contacts, a backup, and a unit held for review.
fn add_review_contacts_and_backup(hub: &Hub<'_>, author: &mut DemoDataGenerator<'_>) -> Result<()> {
    let mut event = author.generate_event("green");
    event["Event"]["Attribute"][0]["Tag"] = json!([{ "name": "tlp:unclear" }]);
    hub.publish(&write_hub_file(hub, "events.json", &event.to_string())?, &[])?;
    let contacts = format!(
        "[[contact]]\nrole = \"duty-officer\"\nname = \"Duty desk {}\"\nphones = [\"+1 202 555 0100\"]\n\
         emails = [\"duty@{}\"]\nhours = \"24/7\"\nlanguages = [\"en\"]\n",
        hub.site.name, hub.site.domain
    );
    hub.run_cli(
        &["peer", "contacts", "state", &write_hub_file(hub, "contacts.toml", &contacts)?.to_string_lossy()],
        &[0],
    )?;
    hub.backup(&hub.site.directory.join("backups"))
}
