//! The two hubs of the year's benchmark, and what can be measured on them from outside.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::eventually::poll_until_some;
use crate::load::events;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::{median, time_ms};
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::topology::Topology;
use crate::{disk, figures};

pub(super) const RECIPIENT: usize = 1;
pub(super) const ROLES: [&str; 2] = ["publisher", "recipient"];
pub(super) const DEADLINE: Duration = Duration::from_secs(1_800);
/// The generated events have a fixed date, so their values are stale.
pub(super) const BLOCK_LIST: &str = "feeds/blocklist/text?min_score=0";
/// Samples of a median.
pub(super) const ROUNDS: usize = 11;
/// Keeps requests below an account's rate limit.
pub(super) const PAUSE: Duration = Duration::from_millis(10);
/// Processor time of an idle hub in a second.
const IDLE_MS_MAX: f64 = 100.0;

pub(super) struct HubPair<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) network: Network<'a>,
    /// A publishing account of each hub's own organisation.
    pub(super) clients: [Client; 2],
}

impl<'a> HubPair<'a> {
    pub(super) fn start(runtime: &'a Runtime, programs: &'a Programs, topology: &'a Topology) -> Result<Self> {
        let network = Network::start_connected(programs, topology)?;
        // Resumed hubs still have the account of the earlier run.
        let account = format!("misp-{}.example", jiff::Timestamp::now().as_second());
        let client = |hub| Client::create_account(&network.hub(hub), &account, "--kind organisation --publishes");
        let clients = [client(PUBLISHER)?, client(RECIPIENT)?];
        Ok(Self { runtime, network, clients })
    }

    pub(super) fn get(&self, hub: usize, target: &str) -> Result<String> {
        Ok(String::from_utf8(self.runtime.block_on(self.clients[hub].get(target))?)?)
    }

    pub(super) fn post(&self, hub: usize, target: &str, body: String) -> Result<Value> {
        Ok(serde_json::from_slice(&self.runtime.block_on(self.clients[hub].post(target, body))?)?)
    }

    /// Searches for a value that exactly one attribute has.
    pub(super) fn check_value_is_found(&self, hub: usize, value: &str) -> Result<()> {
        let response = self.post(hub, "attributes/restSearch", json!({ "value": value }).to_string())?;
        let found = response["response"]["Attribute"].as_array().map_or(0, Vec::len);
        ensure!(found == 1, "the search for {value} found {found} attributes instead of one");
        Ok(())
    }

    /// Adds the attribute with this number to the publisher's draft of an event.
    pub(super) fn add_attribute(&self, event: usize, attribute: usize) -> Result<Value> {
        let value = events::attribute_value(event, attribute);
        let body = json!({ "type": "domain", "category": "Network activity", "to_ids": true, "value": value });
        self.post(PUBLISHER, &format!("attributes/add/{}", events::derive_event_uuid(event)), body.to_string())
    }

    pub(super) fn publish_draft(&self, event: usize) -> Result<Value> {
        self.post(PUBLISHER, &format!("events/publish/{}", events::derive_event_uuid(event)), "{}".to_owned())
    }

    pub(super) fn read_metric(&self, hub: usize, name: &str) -> Result<f64> {
        figures::read_metric(self.network.hub(hub).site, name)
    }

    /// Runs `publish`, and waits until the recipient has stored that many more objects.
    pub(super) fn publish_and_await_delivery<T>(
        &mut self,
        objects: usize,
        publish: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<()> {
        let before = figures::read_received_object_count(self.network.hub(RECIPIENT).site)?.unwrap_or(0);
        publish(self)?;
        self.network.wait_for(RECIPIENT, "the published objects", DEADLINE, |hub| {
            Ok((figures::read_received_object_count(hub.site)? >= Some(before + objects as u64)).then_some(()))
        })
    }

    /// Waits until both hubs have stored their extracts, which are part of an object's cost.
    pub(super) fn wait_for_empty_extraction_backlog(&mut self) -> Result<()> {
        for hub in [PUBLISHER, RECIPIENT] {
            self.network.wait_for(hub, "the extracts", DEADLINE, |hub| {
                Ok((figures::read_pending_extraction_count(hub.site)?.unwrap_or(0) == 0).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Waits until a hub has finished its work in the background, which would slow the other one down on shared cores.
    pub(super) fn wait_until_idle(&self, hub: usize) -> Result<()> {
        poll_until_some("an idle hub", DEADLINE, || {
            let before = self.read_cpu_ms(hub)?;
            std::thread::sleep(Duration::from_secs(1));
            Ok((self.read_cpu_ms(hub)? - before <= IDLE_MS_MAX).then_some(()))
        })
    }

    /// Returns the milliseconds from the start of the process until it answers a search.
    pub(super) fn time_restart(&mut self, hub: usize) -> Result<f64> {
        self.network.stop_hub(hub)?;
        time_ms(|| {
            self.network.start_stopped_hub(hub)?;
            self.post(hub, "attributes/restSearch", json!({ "value": "unknown.example.org" }).to_string())
        })
    }

    /// Megabytes in each data directory. A restart first empties the write-ahead log, whose size has a fixed maximum.
    pub(super) fn restart_and_measure_disk_mb(&mut self) -> Result<[f64; 2]> {
        self.wait_for_empty_extraction_backlog()?;
        let mut sizes = [0.0; 2];
        for (hub, size) in sizes.iter_mut().enumerate() {
            self.time_restart(hub)?;
            self.network.stop_hub(hub)?;
            *size = disk::measure_directory_bytes(&self.network.hub(hub).site.data_directory())? as f64 / 1e6;
            self.network.start_stopped_hub(hub)?;
            self.network.wait_until_connected()?;
        }
        Ok(sizes)
    }

    /// Kilobytes that the hubs have sent each other on their open connections, as the kernel counts them.
    pub(super) fn read_transferred_kb(&self) -> Result<f64> {
        let ports = self.network.hubs().map(|hub| format!("sport = :{0} or dport = :{0}", hub.site.port));
        let output =
            run_expecting_exit_codes(Command::new("ss").arg("-tinH").arg(Vec::from_iter(ports).join(" or ")), &[0])?;
        let sockets = String::from_utf8(output.stdout)?;
        let counts = sockets.split_whitespace().filter_map(|field| field.strip_prefix("bytes_received:"));
        let bytes = counts.map(str::parse::<f64>).sum::<Result<f64, _>>()?;
        ensure!(bytes > 0.0, "`ss` shows no connection between the hubs");
        Ok(bytes / 1e3)
    }

    pub(super) fn read_peak_mib(&self, hub: usize) -> Result<f64> {
        Ok(self.network.pid(hub).and_then(figures::read_peak_resident_mib).context("cannot read a hub's memory")?
            as f64)
    }

    pub(super) fn read_cpu_ms(&self, hub: usize) -> Result<f64> {
        Ok(self.network.pid(hub).and_then(figures::read_cpu_seconds).context("cannot read a hub's processor time")?
            * 1e3)
    }
}

/// Repeats a request, which gets the number of the round.
pub(super) fn measure_median_ms<T>(request: impl Fn(usize) -> Result<T>) -> Result<f64> {
    let sample = |round| {
        std::thread::sleep(PAUSE);
        time_ms(|| request(round))
    };
    Ok(median((0..ROUNDS).map(sample).collect::<Result<_>>()?))
}
