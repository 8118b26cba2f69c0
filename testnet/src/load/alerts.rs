//! Alerts one by one: from the start of `cresset alert send` until the webhook and the open console of every other hub have it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use reqwest::header::{COOKIE, ORIGIN, SET_COOKIE};
use reqwest::redirect::Policy;
use reqwest::{Client, Response};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use serde::Serialize;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{compute_percentile_ms, events};
use crate::control::ControlConnection;
use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::network::Network;
use crate::topology::{HubSite, Topology};
use crate::webhook::Webhook;
use crate::{accounts, figures, fixture};

pub(super) const HUBS: usize = 10;
/// Pause after each alert, so that its receipts (250 ms later) do not slow the next sample.
const PAUSE: Duration = Duration::from_millis(500);
/// Alerts left unmeasured, because the first ones also distribute the daily audience key.
const WARM_UP: usize = 2;
const DEADLINE: Duration = Duration::from_secs(120);
const IMPORT_DEADLINE: Duration = Duration::from_secs(1_800);

/// Alert latency, when idle and during an import.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AlertBenchResults {
    pub(super) idle: AlertLatencies,
    /// While the sender imports events and the others receive them.
    pub(super) bulk: AlertLatencies,
    pub(super) imported: usize,
}

/// Milliseconds until the last of the other hubs: median and 99th percentile.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AlertLatencies {
    pub(super) samples: usize,
    pub(super) webhook_ms: [f64; 2],
    pub(super) console_ms: [f64; 2],
    /// Baseline: the delivery time of an urgent event published before each alert.
    pub(super) stored_ms: [f64; 2],
}

/// Gives every hub but the first a webhook and a console, before the hubs start.
pub(super) fn add_webhooks_and_consoles(
    runtime: &Runtime,
    topology: &Topology,
    directory: &Path,
) -> Result<Vec<Webhook>> {
    let configure = |site: &HubSite| {
        let webhook = runtime.block_on(Webhook::start(directory))?;
        site.add_console()?;
        site.add_notification_channel("chat", &webhook.format_notification_config()).map(|()| webhook)
    };
    topology.hubs.iter().skip(1).map(configure).collect()
}

/// The first hub sends `count` alerts, and up to as many again for as long as an import of `imported` events lasts.
pub(super) fn measure_alert_latencies(
    runtime: &Runtime,
    network: &Network<'_>,
    webhooks: Vec<Webhook>,
    count: usize,
    imported: usize,
) -> Result<AlertBenchResults> {
    let sender = network.hub(0);
    let others: Vec<_> = network.hubs().skip(1).collect();
    let consoles = others.iter().map(|hub| Console::add_staff_and_sign_in(runtime, *hub)).collect::<Result<_>>()?;
    let mut bench = AlertBench { runtime, sender, others: others.clone(), webhooks, consoles, sent: 0 };

    bench.sample_latencies_while(|n| n < WARM_UP)?;
    let idle = bench.sample_latencies_while(|n| n < count)?;

    let bulk = std::thread::scope(|scope| {
        let import = scope.spawn(|| publish_and_await_events(runtime, sender, &others, imported));

        // Take at least one sample, even if the import is over at once.
        let bulk = bench.sample_latencies_while(|n| n == 0 || (n < count && !import.is_finished()));
        import.join().ok().context("the import panicked")?.and(bulk)
    })?;
    Ok(AlertBenchResults { idle, bulk, imported })
}

/// Publishes `count` events at `sender`, and waits until all `receivers` have them.
fn publish_and_await_events(runtime: &Runtime, sender: Hub<'_>, receivers: &[Hub<'_>], count: usize) -> Result<()> {
    let received = |hub: &Hub<'_>| Ok(figures::read_received_object_count(hub.site)?.unwrap_or(0));
    let counts_before = receivers.iter().map(received).collect::<Result<Vec<u64>>>()?;

    runtime.block_on(events::publish_in_batches(sender.site, 0..count, |n| {
        events::build_event(n, events::KILOBYTE_ATTRIBUTES, None)
    }))?;

    for (hub, before) in receivers.iter().zip(counts_before) {
        poll_until_some("the import to arrive", IMPORT_DEADLINE, || {
            Ok((received(hub)? >= before + count as u64).then_some(()))
        })?;
    }
    Ok(())
}

struct AlertBench<'a> {
    runtime: &'a Runtime,
    sender: Hub<'a>,
    others: Vec<Hub<'a>>,
    webhooks: Vec<Webhook>,
    consoles: Vec<Console>,
    sent: usize,
}

impl AlertBench<'_> {
    fn sample_latencies_while(&mut self, goes_on: impl Fn(usize) -> bool) -> Result<AlertLatencies> {
        let mut webhook = Vec::new();
        let mut console = Vec::new();
        let mut stored = Vec::new();
        while goes_on(stored.len()) {
            self.sent += 1;
            stored.push(self.runtime.block_on(self.time_urgent_event())?);
            let (called, shown) = self.time_alert()?;
            webhook.push(called);
            console.push(shown);
            std::thread::sleep(PAUSE);
        }

        let summary = |samples: &mut [Duration]| {
            anyhow::Ok([compute_percentile_ms(samples, 50)?, compute_percentile_ms(samples, 99)?])
        };
        Ok(AlertLatencies {
            samples: stored.len(),
            webhook_ms: summary(&mut webhook)?,
            console_ms: summary(&mut console)?,
            stored_ms: summary(&mut stored)?,
        })
    }

    /// Sends an alert, and returns the times until the last webhook and the last console received it.
    fn time_alert(&mut self) -> Result<(Duration, Duration)> {
        let pages = self.runtime.block_on(try_join_all(self.consoles.iter().map(Console::open_event_stream)))?;
        let pages: Vec<_> = pages.into_iter().map(|page| self.runtime.spawn(page.wait_for_new_alert())).collect();

        let title = format!("Benchmark {}", self.sent);
        let began = Instant::now();
        let send = ["--json", "alert", "send", "--severity", "medium", "--label", "green", "--title", &title];
        let sent: Value = serde_json::from_slice(&self.sender.run_cli(&send, &[0])?.stdout)?;
        let id = sent["id"].as_str().context("the alert has no id")?;

        let mut called = began;
        let mut shown = began;
        for (webhook, page) in self.webhooks.iter_mut().zip(pages) {
            called = called.max(self.runtime.block_on(webhook.wait_for_alert(id))?.0);
            shown = shown.max(self.runtime.block_on(page)??);
        }
        Ok((called - began, shown - began))
    }

    async fn time_urgent_event(&self) -> Result<Duration> {
        let mut others = try_join_all(self.others.iter().map(|hub| ControlConnection::connect(hub.site))).await?;
        let mut sender = ControlConnection::connect(self.sender.site).await?;
        let (uuid, event) = fixture::small(&format!("beside alert {}", self.sent));
        let target = format!("/v1/objects/{uuid}?wait_s={}", DEADLINE.as_secs());
        let began = Instant::now();
        let publish = sender.post::<Value>("/v1/publish?lane=urgent", serde_json::to_vec(&event)?);
        tokio::try_join!(publish, try_join_all(others.iter_mut().map(|hub| hub.get::<Value>(&target))))?;
        Ok(began.elapsed())
    }
}

/// A duty officer's session.
struct Console {
    http: Client,
    url: String,
    cookie: String,
}

/// The event stream of an open page.
struct ConsoleEventStream {
    events: Response,
    unread: Vec<u8>,
    /// How many new alerts it announces.
    new: u64,
}

impl Console {
    /// Adds the staff accounts, and exchanges a sign-in link of the duty officer for a session cookie.
    fn add_staff_and_sign_in(runtime: &Runtime, hub: Hub<'_>) -> Result<Self> {
        accounts::create_console_staff_accounts(hub)?;
        let link: Value =
            serde_json::from_slice(&hub.run_cli(&["--json", "account", "link", accounts::DUTY_OFFICER], &[0])?.stdout)?;
        let (url, code) =
            link["url"].as_str().and_then(|link| link.split_once("/signin/link?code=")).context("invalid link")?;

        let http = build_console_client()?;
        let request = http.post(format!("{url}/signin/link")).header(ORIGIN, url).form(&[("code", code)]);
        let response = runtime.block_on(async { request.send().await })?.error_for_status()?;
        let cookies =
            response.headers().get_all(SET_COOKIE).iter().filter_map(|value| value.to_str().ok()?.split(';').next());
        Ok(Self { http, url: url.to_owned(), cookie: cookies.collect::<Vec<_>>().join("; ") })
    }

    /// Opens a new event stream, as a page does when it is loaded.
    async fn open_event_stream(&self) -> Result<ConsoleEventStream> {
        let events = self.http.get(format!("{}/events", self.url)).header(COOKIE, &self.cookie).send().await?;
        ensure!(events.status().is_success(), "the console responds with {}", events.status());
        let mut page = ConsoleEventStream { events, unread: Vec::new(), new: 0 };
        page.new = page.read_next_alert_count().await?;
        Ok(page)
    }
}

/// Builds an HTTP client that does not follow redirects.
fn build_console_client() -> Result<Client> {
    // The console is plain HTTP on loopback, but the client cannot be built without TLS settings.
    let tls = ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions()?;
    let tls = tls.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    Ok(Client::builder().use_preconfigured_tls(tls).no_proxy().redirect(Policy::none()).timeout(DEADLINE).build()?)
}

impl ConsoleEventStream {
    async fn wait_for_new_alert(mut self) -> Result<Instant> {
        while self.read_next_alert_count().await? <= self.new {}
        Ok(Instant::now())
    }

    async fn read_next_alert_count(&mut self) -> Result<u64> {
        loop {
            while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                if let Some(data) = line.strip_prefix(b"data:") {
                    return serde_json::from_slice::<Value>(data)?["new"].as_u64().context("an event has no count");
                }
            }
            self.unread.extend(self.events.chunk().await?.context("the console ended its events")?);
        }
    }
}
