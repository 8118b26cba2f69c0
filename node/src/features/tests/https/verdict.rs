//! Look-ups, block lists, zones, exports and IntelMQ's collector give one answer about a value.

use cresset_feeds::{BlockLists, GrowthAction};
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::SECONDS_PER_DAY;

use super::*;

const TEXT: &str = "/feeds/blocklist/text";
const GREEN: &[&str] = &["tlp:green", "PAP:GREEN"];
/// Each world has a domain and a network of its own, so that one hub tries many combinations of reports.
const WORLDS: usize = 60;
const REPORTED_PREFIXES: [&str; 5] = ["", "b.", "a.b.", "*.", "*.b."];
const ASKED_PREFIXES: [&str; 6] = ["", "b.", "x.", "a.b.", "x.b.", "x.a.b."];
/// Host 1 is in the reported network, and host 17 is not.
const HOSTS: [usize; 2] = [1, 17];

struct VerdictBench {
    bench: Bench,
    lists: Arc<BlockLists>,
    events: usize,
}

/// A seeded xorshift generator.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as usize % sides
    }
}

impl VerdictBench {
    async fn open() -> Self {
        let mut bench = Bench::open().await;
        let features = bench.features(&GatewayConfig::default());
        bench.router = features.build_router(None);
        Self { bench, lists: features.block_lists.clone(), events: 0 }
    }

    fn now(&self) -> u64 {
        self.bench.alone.node.services.log.now().0
    }

    /// Publishes an event in a later second than all before.
    async fn publish(&mut self, tags: &[&str], attributes: Vec<Value>) {
        self.bench.alone.pass(2);
        self.events += 1;
        let mut event = event(&format!("7c1c2d8e-0d3c-4a3d-9f5e-{:012}", self.events), "Indicators", "");
        event["timestamp"] = self.now().to_string().into();
        event["Tag"] = tags.iter().map(|name| json!({ "name": name })).collect();
        event["Attribute"] = attributes.into();
        self.bench.publish(event).await;
    }

    fn decide(&self, action: GrowthAction) {
        self.bench.alone.pass(2);
        cresset_tasks::block_in_place(|| self.lists.apply_decision("AT", action)).unwrap();
    }

    async fn fetch(&self, key: &str, target: &str) -> String {
        let (parts, text) = self.bench.ask(key, "GET", target, &Value::Null).await;
        assert_eq!(parts.status, StatusCode::OK, "{target}: {text}");
        text
    }

    async fn look_up(&self, key: &str, values: &[String]) -> Vec<Value> {
        let (_, table) = self.bench.ask(key, "POST", "/search/values", &json!({ "values": values })).await;
        let rows = serde_json::from_str::<Value>(&table).unwrap()["values"].as_array().unwrap().clone();
        assert_eq!(rows.len(), values.len());
        rows
    }

    /// Which of the outputs that block, and which of those that detect, have a value.
    async fn find_in_outputs(&self, key: &str, value: &str) -> ([bool; 5], [bool; 4]) {
        let has = async |target: &str| self.fetch(key, target).await.contains(value);
        let export = async |query: &str| has(&format!("/attributes/restSearch?{query}")).await;
        let is_looked_up = self.look_up(key, &[value.to_owned()]).await[0]["blocking"]["blocked"] == true;
        let blocking = [
            has(TEXT).await,
            has("/feeds/blocklist/rpz").await,
            export("returnFormat=text").await,
            has("/intelmq/events").await,
            is_looked_up,
        ];
        let detecting = [
            has("/feeds/blocklist/suricata").await,
            export("returnFormat=suricata").await,
            export("returnFormat=zeek").await,
            export("to_ids=1").await,
        ];
        (blocking, detecting)
    }

    /// Publishes an event with a random report in each world. Returns the UUIDs of its attributes.
    async fn publish_random(&mut self, dice: &mut Dice, tags: &[&str]) -> Vec<String> {
        let uuids =
            Vec::from_iter((0..WORLDS).map(|world| format!("7d1c2d8e-0d3c-4a3d-9f5e-{:06}{world:06}", self.events)));
        let mut attributes = Vec::new();
        for (world, uuid) in uuids.iter().enumerate() {
            let mut attribute = roll_report(dice, world, self.now());
            attribute["uuid"] = json!(uuid);
            attributes.push(attribute);
        }
        self.publish(tags, attributes).await;
        uuids
    }

    /// Returns how many values are blocked.
    async fn assert_agreement(&self, key: &str) -> usize {
        let text = self.fetch(key, TEXT).await;
        let lines = BTreeSet::from_iter(text.lines());
        let export = self.fetch(key, "/attributes/restSearch?returnFormat=text").await;
        let zone = self.fetch(key, "/feeds/blocklist/rpz").await;
        let owners = BTreeSet::from_iter(zone.lines().filter_map(|line| line.strip_suffix(" CNAME .")));

        let mut expected = Vec::new();
        for world in 0..WORLDS {
            for prefix in ASKED_PREFIXES {
                let name = format!("{prefix}w{world}.example");
                let is_denied = is_denied_by_zone(&owners, &name);
                assert!(is_denied || !lines.contains(name.as_str()), "the zone lacks {name}");
                assert_eq!(export.lines().any(|line| line == name), lines.contains(name.as_str()), "{name}");
                expected.push((name, is_denied));
            }
            for host in HOSTS {
                let address = format!("45.66.{world}.{host}");
                let is_listed =
                    lines.contains(address.as_str()) || (host < 16 && lines.contains(&*format!("45.66.{world}.0/28")));
                let has_trigger = |start: &str| owners.contains(&*format!("{start}.{world}.66.45.rpz-ip"));
                assert_eq!(
                    has_trigger(&format!("32.{host}")) || (host < 16 && has_trigger("28.0")),
                    is_listed,
                    "{address}"
                );
                expected.extend([(format!("{address}:443"), is_listed), (address, is_listed)]);
            }
        }

        let values = Vec::from_iter(expected.iter().map(|(value, _)| value.clone()));
        for ((value, is_blocked), row) in expected.iter().zip(self.look_up(key, &values).await) {
            assert_eq!(row["blocking"]["blocked"] == true, *is_blocked, "{row}");
            let entry = row["blocking"]["entry"].as_str().unwrap_or(value);
            assert!(!is_blocked || lines.contains(entry) || entry.starts_with("*."), "{row}");
        }
        expected.iter().filter(|(_, is_blocked)| *is_blocked).count()
    }
}

fn indicator(type_name: &str, value: &str) -> Value {
    json!({ "type": type_name, "category": "Network activity", "value": value, "to_ids": true })
}

fn with(mut attribute: Value, key: &str, value: Value) -> Value {
    attribute[key] = value;
    attribute
}

fn roll_report(dice: &mut Dice, world: usize, now: u64) -> Value {
    let name = format!("{}w{world}.example", REPORTED_PREFIXES[dice.roll(REPORTED_PREFIXES.len())]);
    let address = format!("45.66.{world}.{}", HOSTS[dice.roll(HOSTS.len())]);
    let attribute = match dice.roll(7) {
        0 | 1 => indicator("domain", &name),
        2 | 3 => indicator("hostname", &name),
        4 => indicator("ip-dst", &address),
        5 => indicator("ip-dst|port", &format!("{address}|443")),
        _ => indicator("ip-src", &format!("45.66.{world}.0/28")),
    };

    let in_days = |days: i64| json!(format_utc_time(now.saturating_add_signed(days * SECONDS_PER_DAY as i64)));
    match dice.roll(11) {
        0 => with(attribute, "to_ids", json!(false)),
        1 => with(attribute, "Tag", json!([{ "name": "PAP:RED" }])),
        2 => with(attribute, "Tag", json!([{ "name": "tlp:amber" }])),
        3 => with(attribute, "last_seen", in_days(-900)),
        4 => with(attribute, "last_seen", in_days(-47)),
        5 => with(with(attribute, "last_seen", in_days(-900)), "valid_until", in_days(1)),
        6 => with(attribute, "valid_until", in_days(-1)),
        7 => with(attribute, "first_seen", in_days(1)),
        _ => attribute,
    }
}

/// Evaluates a zone as RFC 4592 says: only the wildcard directly below the closest existing ancestor counts, and a name
/// exists if it or any name below it has a record.
fn is_denied_by_zone(owners: &BTreeSet<&str>, name: &str) -> bool {
    let exists = |name: &str| {
        owners.iter().any(|owner| owner.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
    };
    if exists(name) {
        return owners.contains(name);
    }
    let mut ancestors = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
    ancestors.find(|ancestor| exists(ancestor)).is_some_and(|closest| owners.contains(&*format!("*.{closest}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn for_any_reports_the_look_up_agrees_with_the_text_list_and_the_zone() {
    let mut hub = VerdictBench::open().await;
    let mut dice = Dice(0x9e37_79b9_7f4a_7c15);
    let add_accounts = |hub: &VerdictBench| {
        [AccountKind::Organisation, AccountKind::Constituent]
            .map(|kind| hub.bench.add(&format!("{kind:?}"), kind, &[], None).key.unwrap())
    };
    let keys = add_accounts(&hub);

    let mut attributes = Vec::new();
    for tags in [GREEN, GREEN, &["tlp:green"], GREEN, GREEN] {
        attributes.extend(hub.publish_random(&mut dice, tags).await);
    }
    let blocked = [hub.assert_agreement(&keys[0]).await, hub.assert_agreement(&keys[1]).await];
    assert!(blocked[0] > blocked[1] && blocked[1] > WORLDS, "{blocked:?}");

    // Sightings, false positives and expiries. A constituent cannot report what it does not see.
    hub.bench.alone.pass(2);
    for _ in 0..WORLDS / 2 {
        let target = format!("/sightings/add/{}", attributes[dice.roll(attributes.len())]);
        hub.bench.ask(&keys[dice.roll(2)], "POST", &target, &json!({ "type": dice.roll(3) })).await;
    }

    hub.decide(GrowthAction::Limit(Some(0)));
    hub.publish_random(&mut dice, GREEN).await;
    hub.decide(GrowthAction::Reject);
    hub.publish_random(&mut dice, GREEN).await;
    for (key, before) in keys.iter().zip(blocked) {
        assert_ne!(hub.assert_agreement(key).await, before);
    }

    // Validities begin and end, and values become stale, while the lists are cached.
    hub.bench.alone.pass(SECONDS_PER_DAY * 3 / 2);
    for key in add_accounts(&hub) {
        hub.assert_agreement(&key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_value_is_detected_but_not_blocked_unless_a_stated_validity_runs() {
    let mut hub = VerdictBench::open().await;
    let key = hub.bench.account(AccountKind::Organisation, &[]);
    let old = |name: &str| with(indicator("domain", name), "last_seen", json!("2020-03-01T00:00:00Z"));
    let vouched = with(old("vouched.example"), "valid_until", json!("2099-01-01T00:00:00Z"));
    hub.publish(GREEN, vec![old("stale.example"), old("renewed.example"), vouched]).await;
    hub.publish(GREEN, vec![indicator("domain", "renewed.example")]).await;
    hub.publish(&["tlp:green", "PAP:RED"], vec![indicator("domain", "stale.example")]).await;

    assert_eq!(hub.find_in_outputs(&key, "stale.example").await, ([false; 5], [true; 4]));
    for name in ["vouched.example", "renewed.example"] {
        assert_eq!(hub.find_in_outputs(&key, name).await, ([true; 5], [true; 4]), "{name}");
    }
    for target in ["/feeds/blocklist/text?", "/intelmq/events?", "/attributes/restSearch?returnFormat=text&"] {
        assert!(hub.fetch(&key, &format!("{target}min_score=0")).await.contains("stale.example"), "{target}");
        assert!(!hub.fetch(&key, &format!("{target}min_score=30")).await.contains("vouched.example"), "{target}");
    }
    assert_eq!(cresset_tasks::block_in_place(|| hub.lists.refresh_and_report_status()).unwrap().stale, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_growth_is_only_detected_and_rejected_growth_is_in_no_output() {
    let mut hub = VerdictBench::open().await;
    let key = hub.bench.account(AccountKind::Organisation, &[]);
    let collect = async |hub: &VerdictBench| {
        let (parts, text) = hub.bench.ask(&key, "GET", "/intelmq/events?consumer=main", &Value::Null).await;
        assert_eq!(header(&parts, "x-more"), "false");
        text
    };
    hub.publish(GREEN, vec![indicator("domain", "first.example")]).await;
    assert_eq!(hub.find_in_outputs(&key, "first.example").await, ([true; 5], [true; 4]));
    hub.decide(GrowthAction::Limit(Some(0)));

    hub.publish(GREEN, vec![indicator("domain", "rejected.example")]).await;
    assert_eq!(hub.find_in_outputs(&key, "rejected.example").await, ([false; 5], [true; 4]));
    assert!(!collect(&hub).await.contains("rejected.example"));
    hub.decide(GrowthAction::Reject);
    assert_eq!(hub.find_in_outputs(&key, "rejected.example").await, ([false; 5], [false; 4]));

    hub.publish(GREEN, vec![indicator("domain", "approved.example")]).await;
    for _ in 0..2 {
        let events = collect(&hub).await;
        assert!(!events.contains("approved.example") && !events.contains("rejected.example"), "{events}");
    }
    hub.decide(GrowthAction::Accept);
    assert!(collect(&hub).await.contains("approved.example"));
    assert_eq!(hub.find_in_outputs(&key, "approved.example").await, ([true; 5], [true; 4]));
}

#[tokio::test(flavor = "multi_thread")]
async fn intelmq_gets_indicators_without_a_pap_but_none_with_a_stated_amber_or_red() {
    let mut hub = VerdictBench::open().await;
    let key = hub.bench.account(AccountKind::Organisation, &[]);
    hub.publish(&["tlp:green"], vec![indicator("domain", "unstated.example")]).await;
    for pap in ["PAP:AMBER", "PAP:RED"] {
        hub.publish(&["tlp:green", pap], vec![indicator("domain", "passive.example")]).await;
        let tagged = with(indicator("domain", "tagged.example"), "Tag", json!([{ "name": pap }]));
        hub.publish(GREEN, vec![tagged, indicator("domain", "green.example")]).await;
    }

    let events = hub.fetch(&key, "/intelmq/events").await;
    let served = ["unstated", "green", "passive", "tagged"].map(|name| events.contains(&format!("{name}.example")));
    assert_eq!(served, [true, true, false, false], "{events}");
}
