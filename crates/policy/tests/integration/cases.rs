//! Random cases, for both evaluators: as the contract's JSON and as the engine's inputs.

use std::collections::BTreeSet;

use cresset_policy::{
    Client, ClientKind, DecisionContext, DecisionInput, DetectorFindings, ExportSurface, HubPrincipal, Lane,
    MarkingClass, ObjectFacts, Obligation,
};
use cresset_protocol::ids::{Country, GroupId, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, Pap, Tlp};
use serde_json::{Value, json};

use super::rules::RuleBook;

const NOW: u64 = 1_790_000_000;
const COUNTRIES: [&str; 3] = ["AT", "LU", "EE"];

/// One input for both the engine and the reference evaluator.
pub(crate) struct Case<'b> {
    pub(crate) json: Value,
    book: &'b RuleBook,
    pub(crate) container: DecisionInput,
    pub(crate) unit: DecisionInput,
}

pub(crate) struct Answer {
    pub(crate) value: bool,
    pub(crate) attribution: bool,
    pub(crate) rules: String,
}

impl Case<'_> {
    pub(crate) fn answer(&self) -> Answer {
        let decisions = [&self.container, &self.unit].map(|input| self.book.engine.decide(input));
        let rules = decisions.iter().flat_map(|decision| &decision.rules).map(|rule| rule.id.as_str());
        let mut duties = decisions.iter().flat_map(|decision| &decision.obligations);
        let as_written = decisions[1].obligations.iter().all(|duty| *duty == Obligation::StripAttribution);
        let value = decisions.iter().all(|decision| decision.is_permit()) && as_written;
        let attribution = value && !duties.any(|duty| *duty == Obligation::StripAttribution);
        Answer { value, attribution, rules: rules.collect::<Vec<_>>().join(", ") }
    }
}

pub(crate) fn case(seed: u64, books: &[RuleBook]) -> Case<'_> {
    let mut dice = Dice(seed);
    let question = dice.of(&["release", "release", "release", "serve", "serve", "export"]);
    let book = &books[if dice.one_in(3) { dice.below(books.len()) } else { 0 }];
    let now = NOW + dice.below(3) as u64;
    let country = dice.of(&COUNTRIES);
    let urgent = dice.one_in(5);
    let (kind, kind_word) = match dice.below(12) {
        0 => (ObjectKind::Telemetry, "telemetry"),
        1 => (ObjectKind::VictimNotification, "victim-notification"),
        _ => (ObjectKind::Intelligence, "intelligence"),
    };
    let agreed = dice.rarely(|dice| dice.of(&[Tlp::Green, Tlp::Amber, Tlp::AmberStrict, Tlp::Red]));
    let container = Statement::roll(&mut dice);
    let unit = Statement::roll(&mut dice);

    let mut json = json!({
        "case": seed, "question": question, "now": now, "country": country, "urgent": urgent, "rules": book.json,
        "object": {
            "kind": kind_word, "source_default": agreed.map(colour),
            "container": container.json(), "unit": unit.json(),
        },
    });
    let [container_class, unit_class] = classes(&container, &unit, agreed);
    let situation = DecisionContext {
        lane: if urgent { Lane::Urgent } else { Lane::Normal },
        object: ObjectFacts { kind, ..ObjectFacts::default() },
        ..DecisionContext::new(UnixSeconds(now), code(country))
    };
    let ask: Box<dyn Fn(MarkingClass) -> DecisionInput> = match question {
        "release" => {
            let (hub, situation) = recipient(&mut dice, situation, &mut json);
            Box::new(move |class| DecisionInput::release(class, hub.clone(), situation.clone()))
        }
        "serve" => {
            let client = client(&mut dice, &mut json);
            Box::new(move |class| DecisionInput::serve(class, client.clone(), situation.clone()))
        }
        _ => {
            let client = client(&mut dice, &mut json);
            let (surface, word) = dice.of(&SURFACES);
            json["surface"] = json!(word);
            Box::new(move |class| DecisionInput::export(class, client.clone(), surface, situation.clone()))
        }
    };
    Case { json, book, container: ask(container_class), unit: ask(unit_class) }
}

const SURFACES: [(ExportSurface, &str); 9] = [
    (ExportSurface::BlockList, "block-list"),
    (ExportSurface::IdsRules, "ids-rules"),
    (ExportSurface::Enrichment, "enrichment"),
    (ExportSurface::Csv, "csv"),
    (ExportSurface::Feed, "feed"),
    (ExportSurface::Misp, "misp"),
    (ExportSurface::Taxii, "taxii"),
    (ExportSurface::Csaf, "csaf"),
    (ExportSurface::Intelmq, "intelmq"),
];

fn recipient(dice: &mut Dice, situation: DecisionContext, json: &mut Value) -> (HubPrincipal, DecisionContext) {
    let id = dice.below(3) as u8;
    let country = dice.of(&COUNTRIES);
    let tier = dice.below(4);
    let (status, status_word) = dice.of(&[
        (HubStatus::Active, "active"),
        (HubStatus::Active, "active"),
        (HubStatus::Active, "active"),
        (HubStatus::Active, "active"),
        (HubStatus::Suspended, "suspended"),
        (HubStatus::Removed, "removed"),
        (HubStatus::Left, "left"),
    ]);
    let groups = dice.numbers();
    let to = dice.numbers();
    let addressed = dice.numbers();
    let only = dice.one_in(4);
    json["hub"] = json!({
        "id": hub_name(id), "country": country, "status": status_word, "groups": group_names(&groups), "contribution": tier,
    });
    let named: Vec<String> = to.iter().copied().map(hub_name).collect();
    json["addressing"] = json!({ "to": named, "groups": group_names(&addressed), "only": only });
    let hub = HubPrincipal {
        hub: HubId([id; 16]),
        country: code(country),
        jurisdiction: code(country),
        status,
        roles: BTreeSet::from([format!("contribution-{tier}")]),
        groups: group_ids(&groups),
        named: to.contains(&id),
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    (hub, DecisionContext { only, addressed_groups: group_ids(&addressed), ..situation })
}

fn client(dice: &mut Dice, json: &mut Value) -> Client {
    let (kind, word) = dice.of(&[
        (ClientKind::Organisation, "organisation"),
        (ClientKind::Person, "person"),
        (ClientKind::Constituent, "constituent"),
        (ClientKind::Constituent, "constituent"),
        (ClientKind::Anyone, "anyone"),
    ]);
    let cleared = dice.one_in(2);
    let need_to_know = dice.one_in(2);
    let groups = dice.numbers();
    json["client"] =
        json!({ "kind": word, "cleared": cleared, "need_to_know": need_to_know, "groups": group_names(&groups) });
    Client { cleared, need_to_know, groups: group_ids(&groups), ..Client::new(kind) }
}

/// What is stated for a container or a unit.
struct Statement {
    tlp: Vec<&'static str>,
    pap: Option<Pap>,
    releasable_to: Option<BTreeSet<&'static str>>,
    not_releasable_to: BTreeSet<&'static str>,
    releasable_to_hubs: Option<BTreeSet<u8>>,
    not_releasable_to_hubs: BTreeSet<u8>,
    groups: Option<BTreeSet<u8>>,
    classified: bool,
    not_before: Option<u64>,
    destroy_by: Option<u64>,
    ex_chr: bool,
    role: IdentifierRole,
    victim_countries: BTreeSet<&'static str>,
}

impl Statement {
    fn roll(dice: &mut Dice) -> Self {
        let label = |dice: &mut Dice| match dice.below(40) {
            0 => "unknown",
            1 => "look-alike",
            _ => colour(dice.of(&Tlp::ALL)),
        };
        let labels = dice.of(&[0, 0, 1, 1, 1, 2]);
        let countries = |dice: &mut Dice| (0..dice.below(3)).map(|_| dice.of(&COUNTRIES)).collect();
        Self {
            tlp: (0..labels).map(|_| label(dice)).collect(),
            pap: dice.of(&[None, None, Some(Pap::Clear), Some(Pap::Green), Some(Pap::Amber), Some(Pap::Red)]),
            releasable_to: dice.rarely(countries),
            not_releasable_to: dice.rarely(countries).unwrap_or_default(),
            releasable_to_hubs: dice.rarely(Dice::numbers),
            not_releasable_to_hubs: dice.rarely(Dice::numbers).unwrap_or_default(),
            groups: dice.rarely(Dice::numbers),
            classified: dice.one_in(40),
            not_before: dice.rarely(|dice| NOW + dice.below(3) as u64),
            destroy_by: dice.rarely(|dice| NOW + dice.below(5) as u64),
            ex_chr: dice.one_in(8),
            role: match dice.below(24) {
                0 => IdentifierRole::Unknown,
                1 => IdentifierRole::Bystander,
                2 => IdentifierRole::Victim,
                _ => IdentifierRole::Attacker,
            },
            victim_countries: dice.rarely(countries).unwrap_or_default(),
        }
    }

    fn json(&self) -> Value {
        json!({
            "tlp": self.tlp,
            "pap": self.pap.map(|pap| pap.label().trim_start_matches("PAP:")),
            "releasable_to": self.releasable_to,
            "not_releasable_to": self.not_releasable_to,
            "releasable_to_hubs": self.releasable_to_hubs.as_ref().map(hub_names),
            "not_releasable_to_hubs": hub_names(&self.not_releasable_to_hubs),
            "groups": self.groups.as_ref().map(group_names),
            "classified": self.classified,
            "not_before": self.not_before,
            "destroy_by": self.destroy_by,
            "ex_chr": self.ex_chr,
            "role": match self.role {
                IdentifierRole::Attacker => "attacker",
                IdentifierRole::Unknown => "unknown",
                IdentifierRole::Bystander => "bystander",
                IdentifierRole::Victim => "victim",
            },
            "victim_countries": self.victim_countries,
        })
    }

    /// The marking as a parser would produce it, inheriting the labels of `outer`.
    fn marking(&self, outer: Option<&Self>) -> Marking {
        let labels: BTreeSet<&str> =
            self.tlp.iter().chain(outer.iter().flat_map(|outer| &outer.tlp)).copied().collect();
        let base = if labels.contains("look-alike") {
            HandlingRules::held(HeldReason::LookAlikeLabel)
        } else if labels.contains("unknown") {
            HandlingRules::held(HeldReason::UnknownLabel)
        } else {
            let stated = Tlp::ALL.into_iter().filter(|tlp| labels.contains(colour(*tlp))).max();
            stated.map_or_else(HandlingRules::unlabelled, HandlingRules::new)
        };
        let codes = |list: &BTreeSet<&str>| list.iter().map(|text| code(text)).collect();
        let hubs = |list: &BTreeSet<u8>| list.iter().map(|id| HubId([*id; 16])).collect();
        let handling = HandlingRules {
            pap: self.pap.max(outer.and_then(|outer| outer.pap)).unwrap_or(Pap::Amber),
            releasable_to: self.releasable_to.as_ref().map(codes),
            not_releasable_to: codes(&self.not_releasable_to),
            releasable_to_hubs: self.releasable_to_hubs.as_ref().map(hubs),
            not_releasable_to_hubs: hubs(&self.not_releasable_to_hubs),
            groups: self.groups.as_ref().map(group_ids),
            classifications: self.classified.then(|| "secret".to_owned()).into_iter().collect(),
            not_before: self.not_before.map(UnixSeconds),
            destroy_by: self.destroy_by.map(UnixSeconds),
            strip_attribution: self.ex_chr,
            identifier_role: Some(self.role),
            ..base
        };
        Marking::stated(handling).unwrap()
    }
}

/// Effective classes of container and unit, with the default that was agreed for their source.
fn classes(container: &Statement, unit: &Statement, agreed: Option<Tlp>) -> [MarkingClass; 2] {
    let one = |kind, marking| Unit { kind, type_name: "x".to_owned(), uuid: None, marking, attributes: Vec::new() };
    let mut object = CtiObject {
        uuid: ObjectUuid([1; 16]),
        version: ObjectVersion(1),
        media_type: "application/x".to_owned(),
        kind: ObjectKind::Intelligence,
        source: Some("feed".to_owned()),
        marking: container.marking(None),
        units: [
            one(UnitKind::Container, container.marking(None)),
            one(UnitKind::Attribute, unit.marking(Some(container))),
        ]
        .into_iter()
        .collect(),
        native_digest: [0; 32],
    };
    if let Some(agreed) = agreed {
        object.default_tlp(agreed);
    }
    let victims =
        |statement: &Statement| statement.victim_countries.iter().map(|text| code(text)).collect::<BTreeSet<_>>();
    // A victim anywhere in the object is one of the whole object.
    let victim_countries = &victims(container) | &victims(unit);
    let class = |unit: &Unit| MarkingClass {
        findings: DetectorFindings { victim_countries: victim_countries.clone(), ..DetectorFindings::default() },
        ..MarkingClass::from(&unit.marking.merge(&object.marking))
    };
    [0, 1].map(|number| class(&object.units.get(number).unwrap()))
}

fn colour(tlp: Tlp) -> &'static str {
    tlp.label().trim_start_matches("TLP:")
}

fn code(country: &str) -> Country {
    Country::parse(country).unwrap()
}

fn hub_name(id: u8) -> String {
    format!("h{id}")
}

fn hub_names(ids: &BTreeSet<u8>) -> Vec<String> {
    ids.iter().copied().map(hub_name).collect()
}

fn group_names(ids: &BTreeSet<u8>) -> Vec<String> {
    ids.iter().map(|id| format!("g{id}")).collect()
}

fn group_ids(ids: &BTreeSet<u8>) -> BTreeSet<GroupId> {
    ids.iter().map(|id| GroupId([*id; 16])).collect()
}

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn one_in(&mut self, bound: usize) -> bool {
        self.below(bound) == 0
    }

    fn of<T: Copy>(&mut self, list: &[T]) -> T {
        list[self.below(list.len())]
    }

    fn rarely<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.one_in(14).then(|| make(self))
    }

    fn numbers(&mut self) -> BTreeSet<u8> {
        (0..self.below(3)).map(|_| self.below(3) as u8).collect()
    }
}
