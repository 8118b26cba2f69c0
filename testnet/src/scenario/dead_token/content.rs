//! What Austria has before the loss, and must have and own afterwards.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::fixture::{self, uuid_of};
use crate::misp::MockMispServer;
use crate::misp::client::Client;
use crate::network::Network;
use crate::withdrawal;

pub(super) const AUSTRIA: usize = 0;
/// The peer that keeps the earlier release.
pub(super) const OLD_PEER: usize = 1;
pub(super) const NEW_PEER: usize = 2;
pub(super) const DEADLINE: Duration = Duration::from_secs(90);

const SENT_RED: &str = "sent-red";
const RECEIVED_RED: &str = "received-red";
const RECEIVED_AMBER: &str = "received-amber";
const CORRECTED: &str = "corrected-in-misp";
const DELETED: &str = "deleted-in-misp";
pub(super) const ERASED_BEFORE: &str = "erased-before-the-backup";
pub(super) const ERASED_AFTER: &str = "erased-after-the-backup";

/// Gives Austria objects of each kind, and returns an account.
pub(super) fn populate(network: &mut Network<'_>, misp: &MockMispServer) -> Result<Client> {
    for name in [CORRECTED, DELETED] {
        misp.publish(build_event(name, "green"))?;
    }
    send_event(network, AUSTRIA, OLD_PEER, SENT_RED, "red")?;
    send_event(network, OLD_PEER, AUSTRIA, RECEIVED_RED, "red")?;
    send_event(network, OLD_PEER, AUSTRIA, RECEIVED_AMBER, "amber")?;
    for name in [ERASED_BEFORE, ERASED_AFTER] {
        send_event(network, AUSTRIA, OLD_PEER, name, "green")?;
    }
    for name in [CORRECTED, DELETED] {
        wait_for_hits(network, OLD_PEER, name, 1)?;
    }
    Client::create_default_account(&network.hub(AUSTRIA))
}

/// Withdraws one of Austria's objects as personal data, and waits until the peer no longer serves it.
pub(super) fn withdraw(network: &mut Network<'_>, name: &str) -> Result<()> {
    let uuid = uuid_of(name);
    withdrawal::withdraw(network.hub(AUSTRIA), &uuid, "personal-data", "names a person")?;
    network.wait_for(OLD_PEER, "the withdrawal", DEADLINE, |hub| Ok(hub.fetch_object(&uuid)?.is_none().then_some(())))
}

/// Checks objects and erasures, and that the account's key and pinned certificate still work.
pub(super) fn check_content_is_back(network: &Network<'_>, account: &Client) -> Result<()> {
    let hub = network.hub(AUSTRIA);
    for name in [RECEIVED_RED, RECEIVED_AMBER, CORRECTED] {
        let object = hub.fetch_object(&uuid_of(name))?;
        ensure!(object.is_some_and(|object| object.native.to_string().contains(name)), "{name} is not back");
    }
    for name in [ERASED_BEFORE, ERASED_AFTER] {
        ensure!(hub.fetch_object(&uuid_of(name))?.is_none(), "{name} is back");
        ensure!(hub.count_search_hits(&to_domain(name))? == 0, "the value of {name} is back");
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let account = account.clone_with_new_connections()?;
    runtime.block_on(account.fetch_event_when_available(&uuid_of(CORRECTED))).map(drop)
}

/// Checks that the peer follows a withdrawal, a correction and a deletion of objects from before the loss.
pub(super) fn check_ownership(network: &mut Network<'_>, misp: &MockMispServer) -> Result<()> {
    ensure!(network.hub(OLD_PEER).fetch_object(&uuid_of(SENT_RED))?.is_some(), "the peer has lost {SENT_RED}");
    withdraw(network, SENT_RED)?;

    let mut corrected = build_event(CORRECTED, "green");
    corrected["Event"]["timestamp"] = json!("1790000100");
    corrected["Event"]["Attribute"][0] = fixture::attribute(CORRECTED, &to_domain("correction"), "1790000100");
    misp.publish(corrected)?;
    misp.delete(&uuid_of(DELETED))?;

    wait_for_hits(network, OLD_PEER, "correction", 1)?;
    wait_for_hits(network, OLD_PEER, CORRECTED, 0)?;
    wait_for_hits(network, OLD_PEER, DELETED, 0)
}

/// Publishes an event with this TLP label for one hub, and waits until it is there.
pub(super) fn send_event(network: &mut Network<'_>, from: usize, to: usize, name: &str, tlp: &str) -> Result<()> {
    let sender = network.hub(from);
    let file = sender.site.directory.join(Path::new(name).with_extension("json"));
    std::fs::write(&file, build_event(name, tlp).to_string())?;
    sender.publish(&file, &["--to", &network.hub(to).site.country])?;
    network.wait_for(to, name, DEADLINE, |hub| Ok(hub.fetch_object(&uuid_of(name))?.map(drop)))
}

/// Waits until this many objects at hub `n` have the value of the event `name`.
pub(super) fn wait_for_hits(network: &mut Network<'_>, n: usize, name: &str, hits: usize) -> Result<()> {
    network.wait_for(n, &format!("{hits} hits for {name}"), DEADLINE, |hub| {
        Ok((hub.count_search_hits(&to_domain(name))? == hits).then_some(()))
    })
}

fn build_event(name: &str, tlp: &str) -> Value {
    let (_, mut event) = fixture::small(name);
    let tags = json!([{ "name": format!("tlp:{tlp}") }]);
    event["Event"]["Tag"] = tags.clone();
    event["Event"]["Attribute"][0]["Tag"] = tags;
    event["Event"]["Attribute"][0]["value"] = json!(to_domain(name));
    event
}

fn to_domain(name: &str) -> String {
    format!("{name}.example.org")
}
