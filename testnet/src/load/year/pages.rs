//! A client that reads a feed through MISP's search in pages of ten, as Elastic does.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::pair::{HubPair, PAUSE, RECIPIENT};
use crate::load::events;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::Figure;
use crate::misp::client::Client;

const SMALL_FEED: usize = 1_000;
pub(super) const VALUES_MIN: usize = 2 * SMALL_FEED;
const PAGE: usize = 10;
/// Pages that are read, spread evenly up to the last.
const SAMPLES: usize = 100;
const ACCOUNTS: [(&str, &str); 2] =
    [("authors' times", "--kind organisation --publishes"), ("arrival times", "--kind organisation")];

/// The recipient's processor time, in milliseconds.
struct PageCosts {
    first: f64,
    later: f64,
}

/// Compares the cost of a page of a feed of `values` values with that of a small feed.
pub(super) fn compare_page_costs_by_size(pair: &mut HubPair<'_>, values: usize) -> Result<Vec<Figure>> {
    let small = publish_and_read_feed(pair, SMALL_FEED)?;
    let large = publish_and_read_feed(pair, values)?;

    let mut figures = Vec::new();
    for (((name, _), small), large) in ACCOUNTS.iter().zip(small).zip(large) {
        let page = Figure::new(format!("processor time for a page, {name}"), large.later, " ms");
        figures.push(page.with_reference(small.later, "with 1,000 values"));
        let first = Figure::new("  the first request, which sorts", large.first, " ms");
        figures.push(first.with_reference(small.first, "with 1,000 values"));
    }
    Ok(figures)
}

fn publish_and_read_feed(pair: &mut HubPair<'_>, values: usize) -> Result<Vec<PageCosts>> {
    let publisher = pair.network.hub(PUBLISHER);
    let file = publisher.site.directory.join("paged.txt");
    std::fs::write(&file, String::from_iter((0..values).map(|number| events::first_attribute_value(number) + "\n")))?;
    let options = ["--feed", "paged", "--label", "green", "--pap", "green"];
    pair.publish_and_await_delivery(1, |_| publisher.publish(&file, &options))?;
    pair.wait_for_empty_extraction_backlog()?;

    let mut costs = Vec::new();
    for (number, (_, options)) in ACCOUNTS.iter().enumerate() {
        let name = format!("pages-{values}-{number}.example");
        let client = Client::create_account(&pair.network.hub(RECIPIENT), &name, options)?;
        pair.wait_until_idle(RECIPIENT)?;

        let first = measure_pages(pair, &client, 1..=1)?;
        let later = measure_pages(pair, &client, (1..=SAMPLES).map(|sample| sample * (values / PAGE) / SAMPLES))?;
        costs.push(PageCosts { first, later: later / SAMPLES as f64 });
    }
    Ok(costs)
}

fn measure_pages(pair: &HubPair<'_>, client: &Client, pages: impl Iterator<Item = usize>) -> Result<f64> {
    let before = pair.read_cpu_ms(RECIPIENT)?;
    for page in pages {
        let request =
            json!({ "timestamp": "1", "order": "timestamp", "includeDecayScore": "true", "limit": PAGE, "page": page });
        let response = pair.runtime.block_on(client.post("attributes/restSearch", request.to_string()))?;
        let count = serde_json::from_slice::<Value>(&response)?["response"]["Attribute"].as_array().map_or(0, Vec::len);
        ensure!(count == PAGE, "page {page} has {count} attributes instead of {PAGE}");
        std::thread::sleep(PAUSE);
    }
    Ok(pair.read_cpu_ms(RECIPIENT)? - before)
}
