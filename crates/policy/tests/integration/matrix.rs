//! `docs/reference/tlp-matrix.md` is what the engine answers.
//!
//! `CRESSET_WRITE_DOCS=1 make test P=policy T=matrix` writes it; otherwise it is compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use cresset_policy::input::CarrierScope;
use cresset_policy::{
    Client, ClientKind, DecisionContext, DecisionInput, Engine, ExportSurface, HubPrincipal, MarkingClass, PolicyAction,
};
use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, Marking, Pap, Tlp};

const PAGE: &str = "docs/reference/tlp-matrix.md";
const GROUP: GroupId = GroupId([7; 16]);

/// Who or what the content would go to.
enum Place {
    Hub(&'static str, Addressed),
    Client(Client),
    Relay,
    Surface(ExportSurface, Client, Pap),
}

/// How a hub is addressed by `--group`, `--to` and `--only`.
#[derive(PartialEq)]
enum Addressed {
    InGroup,
    Named,
    Not,
    NotAndOnly,
}

/// One decision in the matrix, with its rule and reason.
struct Cell {
    goes: bool,
    sign: &'static str,
    rule: String,
    words: String,
}

fn markings() -> [(&'static str, Marking); 8] {
    let [clear, green, amber, strict, red] = Tlp::ALL.map(Marking::new);
    let conflicting = green.merge(&amber);
    [
        ("TLP:CLEAR", clear),
        ("TLP:GREEN", green),
        ("TLP:AMBER", amber),
        ("TLP:AMBER+STRICT", strict),
        ("TLP:RED", red),
        ("no label", Marking::unlabelled()),
        ("two labels: GREEN and AMBER", conflicting),
        ("a look-alike label", Marking::held(HeldReason::LookAlikeLabel)),
    ]
}

fn places() -> Vec<(&'static str, Place)> {
    let constituent = || Client { need_to_know: true, ..Client::new(ClientKind::Constituent) };
    let person = Client { cleared: true, ..Client::new(ClientKind::Person) };
    let surface = |surface| Place::Surface(surface, constituent(), Pap::Amber);
    vec![
        ("hub in the group", Place::Hub("LU", Addressed::InGroup)),
        ("hub named with `--to`", Place::Hub("FI", Addressed::Named)),
        ("hub outside the group", Place::Hub("EE", Addressed::Not)),
        ("the same, with `--only`", Place::Hub("EE", Addressed::NotAndOnly)),
        ("third-country hub outside the group", Place::Hub("CH", Addressed::Not)),
        ("own organisation", Place::Client(Client::ORGANISATION)),
        ("named person", Place::Client(person)),
        ("constituent", Place::Client(constituent())),
        ("relay", Place::Relay),
        ("MISP", surface(ExportSurface::Misp)),
        ("TAXII", surface(ExportSurface::Taxii)),
        ("CSAF", surface(ExportSurface::Csaf)),
        ("IntelMQ", surface(ExportSurface::Intelmq)),
        ("block list", Place::Surface(ExportSurface::BlockList, Client::ORGANISATION, Pap::Amber)),
        ("block list, PAP:GREEN", Place::Surface(ExportSurface::BlockList, Client::ORGANISATION, Pap::Green)),
    ]
}

fn situation() -> DecisionContext {
    DecisionContext {
        addressed_groups: BTreeSet::from([GROUP]),
        ..DecisionContext::new(UnixSeconds(1_790_000_000), Country::parse("AT").unwrap())
    }
}

fn cell(engine: &Engine, marking: &Marking, place: &Place) -> Cell {
    let class = MarkingClass::from(marking);
    let input = match place {
        Place::Hub(country, addressed) => {
            let country = Country::parse(country).unwrap();
            let hub = HubPrincipal {
                hub: HubId([2; 16]),
                country,
                jurisdiction: country,
                status: HubStatus::Active,
                roles: BTreeSet::new(),
                groups: (*addressed == Addressed::InGroup).then_some(GROUP).into_iter().collect(),
                named: *addressed == Addressed::Named,
                pq: PqCustody::Token,
                refused_by: BTreeSet::new(),
            };
            DecisionInput::release(
                class,
                hub,
                DecisionContext { only: *addressed == Addressed::NotAndOnly, ..situation() },
            )
        }
        Place::Client(client) => DecisionInput::serve(class, client.clone(), situation()),
        Place::Relay => DecisionInput::relay(class, CarrierScope::Eea, situation()),
        Place::Surface(surface, client, pap) => {
            DecisionInput::export(MarkingClass { pap: *pap, ..class }, client.clone(), *surface, situation())
        }
    };
    let decision = engine.decide(&input);
    let rule = decision.rule().unwrap();
    let sign = match (decision.is_permit(), rule.review) {
        (true, _) => "yes",
        (false, true) => "review",
        (false, false) => "no",
    };
    Cell { goes: decision.is_permit(), sign, rule: rule.id.clone(), words: rule.words.clone() }
}

fn page(engine: &Engine) -> String {
    let markings = markings();
    let places = places();
    let mut out = String::from(HEAD);
    let names: Vec<&str> = markings.iter().map(|(name, _)| *name).collect();
    let _ = writeln!(out, "| | {} |\n|---|{}", names.join(" | "), "---|".repeat(names.len()));
    for (name, place) in &places {
        let signs: Vec<&str> = markings.iter().map(|(_, marking)| cell(engine, marking, place).sign).collect();
        let _ = writeln!(out, "| {name} | {} |", signs.join(" | "));
    }

    let mut rules = BTreeMap::new();
    for (_, marking) in &markings {
        for (_, place) in &places {
            let Cell { rule, words, .. } = cell(engine, marking, place);
            rules.insert(rule, words);
        }
    }
    out.push_str("\n## The rules that decide\n\n| rule | in words |\n|---|---|\n");
    for (rule, words) in rules {
        let _ = writeln!(out, "| `{rule}` | {words} |");
    }
    out
}

const HEAD: &str = "\
# What goes where

Written from the engine's answers under the shipped baseline; a test compares. *yes*: it goes; *no*: it stays; *review*: it waits for a person.
Consortium and national bundles can only take away.

Our hub is in Austria and publishes with `--group` to a group that the Luxembourg hub is in. The *named person* belongs to our own organisation and is
cleared for TLP:RED, with a reading log. The *constituent* has a need to know; MISP, TAXII, CSAF and IntelMQ are those of such a constituent, while our internal
MISP belongs to our own organisation. *Relay*: hubs of EU and EEA jurisdiction that carry ciphertext. The block list is our own organisation's. PAP is AMBER, the default,
where nothing else is said.

";

#[test]
fn the_page_is_what_the_engine_answers() {
    let page = page(&Engine::baseline().unwrap());
    let path = cresset_test_support::repository_root().join(PAGE);
    if std::env::var("CRESSET_WRITE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(written == page, "{PAGE} is not what the engine answers\nhint: CRESSET_WRITE_DOCS=1 writes it");
}

/// The table of FIRST TLP 2.0, cell by cell, independent of the page.
#[test]
fn every_cell_is_as_tlp_says() {
    let engine = Engine::baseline().unwrap();
    // Columns as in `markings`: CLEAR, GREEN, AMBER, AMBER+STRICT, RED, none, two, look-alike.
    let expected = [
        ("hub in the group", "yyyy-yy-"),
        ("hub named with `--to`", "yyyyyyy-"),
        ("hub outside the group", "yy------"),
        ("the same, with `--only`", "--------"),
        ("third-country hub outside the group", "yy------"),
        ("own organisation", "yyyy-yy-"),
        ("named person", "yyyyyyy-"),
        ("constituent", "yyy---y-"),
        ("relay", "yyyy-yy-"),
        ("MISP", "yyy---y-"),
        ("TAXII", "yyy---y-"),
        ("CSAF", "yyy---y-"),
        ("IntelMQ", "yyy---y-"),
        ("block list", "--------"),
        ("block list, PAP:GREEN", "yyyy-yy-"),
    ];
    for ((name, place), (row, signs)) in places().iter().zip(expected) {
        assert_eq!(*name, row);
        for ((label, marking), sign) in markings().iter().zip(signs.chars()) {
            let cell = cell(&engine, marking, place);
            assert_eq!(cell.goes, sign == 'y', "{label} to {name}: {}", cell.rule);
            assert_ne!(cell.rule, "default-deny", "{label} to {name}");
        }
    }
    let stated = HandlingRules { groups: Some(BTreeSet::new()), ..HandlingRules::new(Tlp::Clear) };
    let own_only = Marking::stated(stated).unwrap();
    let gets: Vec<_> = places().iter().filter(|(_, place)| cell(&engine, &own_only, place).goes).map(|p| p.0).collect();
    let own = ["own organisation", "named person", "relay", "block list, PAP:GREEN"];
    assert_eq!(gets, own, "MISP distribution 0: nobody outside, whatever the colour");
    assert_eq!(PolicyAction::ALL.len(), 8, "a new question wants its row here");
}
