//! Five hubs, each synchronised with a MISP server, and the servers linked in a ring. Every event must arrive everywhere exactly
//! once, without loops.

mod clients;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use crate::eventually::poll_until_some;
use crate::fixture;
use crate::founding;
use crate::hub::Hub;
use crate::misp::{MockMispServer, MockMispServers};
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use clients::{ARRIVAL_DEADLINE, merge_fields};

const HUBS: usize = 5;
const OFFICERS: usize = 3;
/// Events of each country.
const EVENTS: usize = 4;
/// Rounds of every hub during which nothing may happen.
const QUIET_ROUNDS: usize = 5;
/// The call and status that an idle polling round produces.
const UNCHANGED: &str = "/events/index 304";

/// Connects five hubs to a MISP server each, links the servers in a ring, and checks that everything arrives
/// exactly once.
pub(crate) fn run_misp_ring_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("A ring: five hubs with a MISP each, and the MISPs linked among themselves.");

    founding::found_consortium(&story, &programs, &topology, None)?;
    let countries: Vec<String> = topology.hubs.iter().map(|site| site.country.clone()).collect();
    let servers = story.run_step("Start the MISP servers", || start_misp_servers(directory, &topology, &countries))?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    test_sync_through_hubs_only(&story, &network, &servers)?;
    test_directly_linked_misp_servers(&story, &mut network, &servers, &countries, directory)?;
    story.run_step("A MISP pushes to one hub, another pulls from the next, and follows each later version", || {
        clients::test_push_and_pull(directory, &network.hub(0), &network.hub(1))
    })?;
    network.stop_all()
}

/// Starts a MISP server for each hub, and has the hub poll it every second.
fn start_misp_servers(directory: &Path, topology: &Topology, countries: &[String]) -> Result<MockMispServers> {
    let servers = MockMispServers::start(directory, countries)?;
    for (site, misp) in topology.hubs.iter().zip(&servers.all) {
        misp.add_to_hub_config(site, "1s")?;
    }
    Ok(servers)
}

/// Runs the steps in which the hubs are the only way from one server to another.
fn test_sync_through_hubs_only(story: &StepReporter, network: &Network<'_>, servers: &MockMispServers) -> Result<()> {
    story.run_step("One event crosses from MISP to MISP through the hubs alone", || {
        let (uuid, event) = build_event("AT", "first");
        servers.all[0].publish(event)?;
        network.hub(0).run_cli(&["connector", "misp", "test", "national"], &[0])?;
        servers.all.iter().try_for_each(|misp| wait_for_event(misp, &uuid))
    })?;
    story.run_step("What becomes TLP:RED, or is deleted, leaves the other MISPs", || {
        test_attribute_removal_propagates(servers)
    })
}

/// Tests that events do not loop when countries also link their MISP servers directly. Each hub synchronises with
/// its own mock MISP server, and this links those servers in a ring. An event can then travel both through the hubs
/// and round the ring, and must still arrive everywhere exactly once.
fn test_directly_linked_misp_servers(
    story: &StepReporter,
    network: &mut Network<'_>,
    servers: &MockMispServers,
    countries: &[String],
    directory: &Path,
) -> Result<()> {
    story.run_step("Link the MISPs in a ring, and publish everywhere", || {
        test_ring_delivery(countries, network, servers)
    })?;
    story.run_step("A next version replaces the one before everywhere", || test_next_version_propagates(servers))?;

    // This event must not travel round the ring, which is checked further down.
    let addressed = story.run_step("Austria sends an event under TLP:AMBER+STRICT to Luxembourg alone", || {
        send_addressed_event(network, servers, directory)
    })?;

    // A loop would show as traffic that never ends, or as a second copy.
    story.run_step("Silence", || check_no_duplicates(story, network, servers))?;
    story.run_step("Austria's hub restarts without sending anything twice", || {
        network.stop_hub(0)?;
        network.start_stopped_hub(0)?;
        network.wait_until_connected()?;
        check_no_duplicates(story, network, servers)
    })?;

    // Only now that all traffic has ended does the absence of an event prove something.
    story.run_step("Events restricted to one organisation stayed there", || {
        check_restricted_events_not_leaked(countries, servers, &addressed)
    })?;
    story.run_step("A sighting from Luxembourg arrives everywhere once", || {
        test_sighting_arrives_everywhere_once(network, servers)
    })
}

/// Makes one attribute TLP:RED and deletes the other, then checks that both disappear from the other servers.
fn test_attribute_removal_propagates(servers: &MockMispServers) -> Result<()> {
    let (uuid, mut event) = build_event("AT", "first");
    let first = event["Event"]["Attribute"][0].take();
    let fields = json!({ "uuid": fixture::uuid_of("second of first"), "value": "second.example.org" });
    let second = merge_fields(first.clone(), fields);
    let mut publish_version = |time: &str, attributes: [&Value; 2]| {
        event["Event"]["timestamp"] = json!(time);
        event["Event"]["Attribute"] = json!(attributes);
        servers.all[0].publish(event.clone())
    };

    // The second attribute must be everywhere before its removal can prove anything.
    publish_version("1790000100", [&first, &second])?;
    wait_for_second_attribute(servers, &uuid)?;

    let red = merge_fields(second.clone(), json!({ "Tag": [{ "name": "tlp:red" }] }));
    publish_version("1790000200", [&first, &red])?;
    wait_for_deletion(servers, &uuid, &second)?;

    let deleted = merge_fields(first.clone(), json!({ "deleted": true, "timestamp": "1790000300" }));
    publish_version("1790000300", [&deleted, &red])?;
    wait_for_deletion(servers, &uuid, &first)
}

/// Waits until every other server's copy of the event has the second attribute.
fn wait_for_second_attribute(servers: &MockMispServers, uuid: &str) -> Result<()> {
    let has_attribute = |event: &Value| event.to_string().contains("second.example.org");
    for misp in &servers.all[1..] {
        poll_until_some("the second attribute", ARRIVAL_DEADLINE, || Ok(misp.event(uuid).filter(has_attribute)))?;
    }
    Ok(())
}

/// Waits until all servers but the first mark `attribute` as deleted, and have its value nowhere in the event.
fn wait_for_deletion(servers: &MockMispServers, uuid: &str, attribute: &Value) -> Result<()> {
    let value = &attribute["value"];
    let find_deletion = |misp: &MockMispServer| {
        let event = misp.event(uuid)?;
        let copy = event["Attribute"].as_array()?.iter().find(|copy| copy["uuid"] == attribute["uuid"])?;
        let has_value = event.to_string().contains(value.as_str()?);
        (copy["deleted"] == true && !has_value).then_some(())
    };

    for misp in &servers.all[1..] {
        poll_until_some(&format!("{value} gone from {}", misp.url), ARRIVAL_DEADLINE, || Ok(find_deletion(misp)))?;
    }
    Ok(())
}

/// Links the servers, publishes at each, and waits until every server and hub has every event.
fn test_ring_delivery(countries: &[String], network: &Network<'_>, servers: &MockMispServers) -> Result<()> {
    servers.link_in_a_ring()?;
    publish_at_every_misp_server(countries, servers)?;
    wait_for_all_events(countries, servers)?;

    // The neighbours' links are faster than the hubs.
    let total = (HUBS * EVENTS + 1) as u64;
    for hub in network.hubs() {
        poll_until_some(&format!("{total} events at the hub of {}", hub.site.name), ARRIVAL_DEADLINE, || {
            Ok((hub.fetch_status()?.objects >= total).then_some(()))
        })?;
    }
    Ok(())
}

fn test_next_version_propagates(servers: &MockMispServers) -> Result<()> {
    let (uuid, mut event) = build_event("LU", "0");
    event["Event"]["timestamp"] = json!("1790009999");
    servers.all[1].publish(event)?;

    for misp in &servers.all {
        poll_until_some("the next version", ARRIVAL_DEADLINE, || {
            Ok(misp.event(&uuid).filter(|event| event["timestamp"] == "1790009999").map(drop))
        })?;
    }
    Ok(())
}

/// Sends an event from Austria to Luxembourg alone, waits for it at both servers, and returns its UUID.
fn send_addressed_event(network: &Network<'_>, servers: &MockMispServers, directory: &Path) -> Result<String> {
    let (uuid, mut event) = build_secret_event("AT to LU");
    event["Event"]["distribution"] = json!("3");
    let file = directory.join("addressed.json");
    std::fs::write(&file, event.to_string())?;

    network.hub(0).publish(&file, &["--to", "LU"])?;
    wait_for_event(&servers.all[0], &uuid)?;
    wait_for_event(&servers.all[1], &uuid)?;
    Ok(uuid)
}

fn check_restricted_events_not_leaked(countries: &[String], servers: &MockMispServers, addressed: &str) -> Result<()> {
    let holders = servers.all.iter().map(|misp| misp.event(addressed).is_some());
    ensure!(holders.eq([true, true, false, false, false]), "an addressed event is somewhere else");

    for (country, misp) in countries.iter().zip(&servers.all) {
        let secrets = countries.iter().filter(|other| misp.event(&build_secret_event(other).0).is_some());
        ensure!(secrets.eq([country]), "TLP:AMBER+STRICT left its country, or is lost in {country}");
    }
    Ok(())
}

fn test_sighting_arrives_everywhere_once(network: &Network<'_>, servers: &MockMispServers) -> Result<()> {
    let (uuid, event) = build_event("AT", "0");
    let sighting = json!({
        "uuid": fixture::uuid_of("sighting"), "attribute_uuid": event["Event"]["Attribute"][0]["uuid"],
        "date_sighting": "1790000500", "type": "0", "source": "sensor",
    });
    servers.all[1].add_sighting(&uuid, sighting)?;

    for misp in &servers.all {
        poll_until_some(&format!("the sighting at {}", misp.url), ARRIVAL_DEADLINE, || {
            Ok((!misp.sightings(&uuid).is_empty()).then_some(()))
        })?;
    }

    // A duplicate could still be under way.
    wait_until_idle(network, servers)?;
    ensure!(servers.all.iter().all(|misp| misp.sightings(&uuid).len() == 1), "a MISP has the sighting twice");
    let organisation = servers.all[0].sightings(&uuid)[0]["Organisation"]["name"].clone();
    ensure!(organisation != "CERT-AT", "Austria's MISP booked a foreign sighting as its own");
    Ok(())
}

/// An event under TLP:GREEN, with its UUID.
fn build_event(country: &str, name: &str) -> (String, Value) {
    fixture::small(&format!("{country} {name}"))
}

/// An event under TLP:AMBER+STRICT, for the organisation whose server it is on.
fn build_secret_event(country: &str) -> (String, Value) {
    let (uuid, mut event) = build_event(country, "secret");
    event["Event"]["Tag"] = json!([{ "name": "tlp:amber+strict" }]);
    event["Event"]["distribution"] = json!("0");
    (uuid, event)
}

fn publish_at_every_misp_server(countries: &[String], servers: &MockMispServers) -> Result<()> {
    for (country, misp) in countries.iter().zip(&servers.all) {
        misp.publish(build_secret_event(country).1)?;
        (0..EVENTS).try_for_each(|n| misp.publish(build_event(country, &n.to_string()).1))?;
    }
    Ok(())
}

fn wait_for_all_events(countries: &[String], servers: &MockMispServers) -> Result<()> {
    for misp in &servers.all {
        for country in countries {
            (0..EVENTS).try_for_each(|n| wait_for_event(misp, &build_event(country, &n.to_string()).0))?;
        }
    }
    Ok(())
}

fn wait_for_event(misp: &MockMispServer, uuid: &str) -> Result<()> {
    poll_until_some(&format!("{uuid} at {}", misp.url), ARRIVAL_DEADLINE, || Ok(misp.event(uuid).map(drop)))
}

/// A snapshot of server call counts and hub object counts, excluding routine polls.
#[derive(Debug, PartialEq, Eq)]
struct RingTrafficCounts {
    calls: Vec<BTreeMap<(&'static str, String), usize>>,
    objects: Vec<u64>,
    published: Vec<usize>,
}

fn count_traffic(network: &Network<'_>, servers: &MockMispServers) -> Result<RingTrafficCounts> {
    let is_poll = |call: &str| [UNCHANGED, "/shadow_attributes/index 200"].contains(&call);
    // A neighbour offers all its events in each round, as real servers do.
    let is_routine = |call: &str| [UNCHANGED, "/events/filterEventIdsForPush 200"].contains(&call);
    let calls = servers.all.iter().map(|misp| {
        let calls = misp.call_counts().into_iter();
        calls.filter(|((caller, call), _)| !(is_poll(call) || *caller == "neighbour" && is_routine(call))).collect()
    });

    let published = |hub: Hub<'_>| {
        Ok(hub.fetch_all_leaves(&hub.site.country)?.iter().filter(|leaf| leaf.kind == "PUBLISH").count())
    };
    Ok(RingTrafficCounts {
        calls: calls.collect(),
        objects: network.hubs().map(|hub| Ok(hub.fetch_status()?.objects)).collect::<Result<_>>()?,
        published: network.hubs().map(published).collect::<Result<_>>()?,
    })
}

/// Waits until several rounds of every hub change nothing.
fn wait_until_idle(network: &Network<'_>, servers: &MockMispServers) -> Result<()> {
    poll_until_some("a time without changes", ARRIVAL_DEADLINE, || {
        let before = count_traffic(network, servers)?;
        wait_for_idle_polls(servers)?;
        let after = count_traffic(network, servers)?;
        if after != before {
            bail!("the network is not idle: {before:?} became {after:?}");
        }
        Ok(Some(()))
    })
}

/// Waits until each hub has polled its server [`QUIET_ROUNDS`] more times and found no change.
fn wait_for_idle_polls(servers: &MockMispServers) -> Result<()> {
    let before = count_idle_polls(servers);
    poll_until_some("more rounds", ARRIVAL_DEADLINE, || {
        let counts = count_idle_polls(servers);
        Ok(counts.iter().zip(&before).all(|(now, then)| *now >= then + QUIET_ROUNDS).then_some(()))
    })
}

/// For each server, how often its hub has polled it and found no change.
fn count_idle_polls(servers: &MockMispServers) -> Vec<usize> {
    let idle_poll = ("hub", UNCHANGED.to_owned());
    servers.all.iter().map(|misp| misp.call_counts().get(&idle_poll).copied().unwrap_or_default()).collect()
}

/// Waits until the network is idle, then checks the event counts.
fn check_no_duplicates(story: &StepReporter, network: &Network<'_>, servers: &MockMispServers) -> Result<()> {
    wait_until_idle(network, servers)?;

    let total = HUBS * EVENTS + 1;
    let counts = count_traffic(network, servers)?;
    // The first hub published two extra events and three extra versions, the second one extra version.
    let expected = [EVENTS + 5, EVENTS + 1, EVENTS, EVENTS, EVENTS];
    ensure!(counts.published == expected, "hubs published {:?} versions, not {expected:?}", counts.published);

    for (n, misp) in servers.all.iter().enumerate() {
        // Its own secret, and the one that Austria and Luxembourg share.
        let expected = total + 1 + usize::from(n < 2);
        ensure!(misp.event_count() == expected, "{} events at {}, not {expected}", misp.event_count(), misp.url);
    }
    check_sample_is_stored_once(network)?;

    story.print_text(&format!(
        "{total} events at each of {HUBS} MISPs and hubs, each published by one hub, and {QUIET_ROUNDS} rounds of every hub without a change."
    ));
    Ok(())
}

/// Checks that each hub finds the value of one event exactly once.
fn check_sample_is_stored_once(network: &Network<'_>) -> Result<()> {
    let (_, sample) = build_event("AT", "0");
    let value = sample["Event"]["Attribute"][0]["value"].as_str().unwrap_or_default();
    for hub in network.hubs() {
        ensure!(hub.count_search_hits(value)? == 1, "{} has an event twice, or not at all", hub.site.name);
    }
    Ok(())
}
