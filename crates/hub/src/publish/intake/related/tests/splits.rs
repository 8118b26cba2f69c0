//! A seeded property: however a set of objects is split and ordered, another hub ends up serving the same.

use super::*;

const SEEDS: u64 = 6;

/// Objects of which some restrict others.
struct Sample {
    /// The objects that state the restriction.
    restricting: Vec<Value>,
    /// Dependent and unrelated objects.
    others: Vec<Value>,
    label: Option<&'static str>,
}

type Make = fn(Set, &str) -> Sample;

/// Each way in which one object restricts another, with a canary in the restricted ones.
const RESTRICTED: [(&str, Make); 8] = [
    ("a sighting at a restricted victim, and a note on it", |set, canary| {
        let indicator = set.indicator(1, GREEN, "open.example.org");
        let victim = set.organisation(2, RED, canary);
        let sighting = set.sighting(3, GREEN, &indicator, &victim);
        let note = set.note(4, GREEN, &sighting, "Seen in a hospital");
        Sample { restricting: vec![victim], others: vec![indicator, sighting, note], label: None }
    }),
    ("a stricter version", |set, canary| {
        let open = set.indicator(1, GREEN, "open.example.org");
        let closed = set.indicator(2, GREEN, canary);
        let note = set.note(3, GREEN, &closed, canary);
        let link = set.relationship(4, GREEN, &open, "related-to", &closed);
        Sample { restricting: vec![later(&closed, RED)], others: vec![open, closed, note, link], label: None }
    }),
    ("a labelled victim that only a restricted sighting names", |set, canary| {
        let indicator = set.indicator(1, "", "open.example.org");
        let victim = set.organisation(2, "", canary);
        Sample {
            restricting: vec![set.sighting(3, RED, &indicator, &victim)],
            others: vec![indicator, victim],
            label: Some("green"),
        }
    }),
    ("the labelled contents of a restricted report", |set, canary| {
        let open = set.indicator(1, "", "open.example.org");
        let closed = set.indicator(2, "", canary);
        let report = set.report(3, RED, &[&closed]);
        let note = set.note(4, GREEN, &closed, "Still active");
        Sample { restricting: vec![report], others: vec![open, closed, note], label: Some("green") }
    }),
    ("a producer's own definition", |set, canary| {
        let definition = set.definition(1, "tlp", "red");
        let others = vec![set.indicator(2, GREEN, "open.example.org"), set.indicator(3, id_of(&definition), canary)];
        Sample { restricting: vec![definition], others, label: None }
    }),
    ("the target of an attack", |set, canary| {
        let actor = set.object("threat-actor", 1, GREEN, json!({ "name": "Ferryman" }));
        let victim = set.organisation(2, GREEN, canary);
        let attack = set.relationship(3, GREEN, &actor, "targets", &victim);
        Sample { restricting: vec![attack], others: vec![actor, victim], label: None }
    }),
    ("a report that names a restricted member in its text", |set, canary| {
        let indicator = set.indicator(1, GREEN, "open.example.org");
        let victim = set.organisation(2, AMBER, canary);
        let mut report = set.report(3, GREEN, &[&indicator, &victim]);
        report["description"] = format!("It began at {canary} in March").into();
        Sample { restricting: vec![victim], others: vec![indicator, report], label: None }
    }),
    ("the translation of a restricted object", |set, canary| {
        let campaign = set.object("campaign", 1, RED, json!({ "name": "Ferry" }));
        let translation = json!({ "object_ref": campaign["id"], "contents": { "de": { "name": canary } } });
        let others =
            vec![set.object("language-content", 2, GREEN, translation), set.indicator(3, GREEN, "open.example.org")];
        Sample { restricting: vec![campaign], others, label: None }
    }),
];

/// Sets whose objects need each other, and may all be shared.
const UNRESTRICTED: [(&str, Make); 3] = [
    ("the unmarked contents of a report", |set, host| {
        let one = set.indicator(1, "", host);
        let other = set.indicator(2, GREEN, "open.example.org");
        let link = set.relationship(3, GREEN, &one, "related-to", &other);
        let report = set.report(4, GREEN, &[&one, &other, &link]);
        Sample { restricting: vec![report], others: vec![one, other, link], label: None }
    }),
    ("a producer's own definitions", |set, host| {
        let green = set.definition(1, "tlp", "green");
        let terms = set.definition(2, "statement", "Copyright Ferry Labs");
        let one = set.indicator(3, id_of(&green), host);
        let mut other = set.indicator(4, GREEN, "open.example.org");
        other["object_marking_refs"] = json!([GREEN, terms["id"]]);
        let note = set.note(5, id_of(&green), &one, "Still active");
        Sample { restricting: vec![green, terms], others: vec![one, other, note], label: None }
    }),
    ("labelled objects, versions and sightings", |set, host| {
        let indicator = set.indicator(1, "", host);
        let seer = set.organisation(2, GREEN, "Ferry CERT");
        let sighting = set.sighting(3, "", &indicator, &seer);
        let note = set.note(4, GREEN, &indicator, "Still active");
        Sample {
            restricting: vec![later(&note, GREEN)],
            others: vec![indicator, seer, sighting, note],
            label: Some("green"),
        }
    }),
];

/// `SplitMix64`.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % limit
    }

    /// The objects in any order, as requests of one or two.
    fn split(&mut self, mut objects: Vec<Value>) -> Vec<Vec<Value>> {
        let mut requests = Vec::new();
        while !objects.is_empty() {
            let count = (1 + self.below(3) / 2).min(objects.len());
            requests.push((0..count).map(|_| objects.swap_remove(self.below(objects.len()))).collect());
        }
        requests
    }
}

fn canary(set: Set) -> String {
    format!("zq{:04}x.example.org", set.0)
}

/// What the other hub serves of a set, without what differs between sets.
fn outcome(hubs: &Hubs, set: Set) -> String {
    let mut served = Value::from_iter(hubs.served(set).into_values());
    served.sort_all_objects();
    served.to_string().replace(&set.prefix(), "--").replace(&canary(set), "CANARY")
}

/// Publishes each sample whole and in several splits. With the first seeds the restricting objects come first.
async fn check(samples: &[(&str, Make)], is_restricted: bool) {
    let seeds = std::env::var("CRESSET_SPLIT_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    for (number, (name, make)) in (0..).zip(samples) {
        let mut hubs = Hubs::start().await;
        let whole = Set(1);
        let Sample { restricting, others, label } = make(whole, &canary(whole));
        let all = [restricting, others].concat();
        hubs.publish(&all, label).await;
        let expected = outcome(&hubs, whole);
        assert_eq!(hubs.has_text(&canary(whole), true), !is_restricted, "{name}: {expected}");
        let shareable = all.iter().filter(|object| object["type"] != "marking-definition").count();
        assert!(
            if is_restricted { expected != "[]" } else { hubs.served(whole).len() == shareable },
            "{name}: {expected}"
        );

        for seed in 0..seeds {
            let set = Set(2 + seed as u32);
            let mut random = Random((number << 32) | seed);
            let comes_first = seed < 2;
            let Sample { restricting, others, .. } = make(set, &canary(set));
            let requests = match comes_first {
                true => [vec![restricting], random.split(others)].concat(),
                false => random.split([restricting, others].concat()),
            };
            for objects in &requests {
                hubs.publish(objects, label).await;
            }
            let order = Vec::from_iter(requests.iter().map(|objects| Vec::from_iter(objects.iter().map(id_of))));
            assert_eq!(outcome(&hubs, set), expected, "{name}, seed {seed}: {order:#?}");
            assert_eq!(hubs.has_text(&canary(set), comes_first), !is_restricted, "{name}, seed {seed}: {order:#?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unrestricted_set_arrives_whole_however_it_is_split() {
    check(&UNRESTRICTED, false).await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restricted_canary_is_served_nowhere_however_its_set_is_split() {
        check(&RESTRICTED, true).await;
    }
}
