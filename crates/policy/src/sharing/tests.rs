use std::collections::BTreeSet;
use std::fs;

use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, RosterDigest};
use cresset_protocol::object::cti::{CtiObject, ObjectKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::MispSchema;
use data_encoding::HEXLOWER;

use super::*;
use crate::engine::ENGINE_VERSION;
use crate::input::{OriginHub, Sector};
use crate::plan::tests::{EE, FI, GROUP, LU, attribute, event, hub, object, origin, recipients, to_lu_and_group};
use crate::plan::{Recipient, ReleaseOrigin};
use crate::{
    Addressing, BundleSet, Ceiling, Client, ClientKind, DecisionContext, DecisionInput, Engine, ExportSurface, Layer,
    MarkingClass, PolicyBundle, PolicySourceText, ReleaseAudit, ReleasePlan, ReplayResult, plan_release_in, replay,
};

const TABLE: &str = r#"
[[share]]
id = "neighbours"
source = ["operators", "misp:national"]
up_to = "amber"
to = ["LU", "DE", "constituents"]

[[limit]]
id = "amber-near"
at_least = "amber"
only_to = ["LU", "DE", "constituents", "misp-servers"]

[[limit]]
id = "energy"
sector = ["energy"]
second_person = true
"#;

fn bundle(table: &str) -> PolicyBundle {
    PolicyBundle::overlay("national", 1, Layer::National, &compile(table).unwrap())
}

fn engine(table: &str) -> Engine {
    Engine::with_bundles(&[PolicyBundle::baseline(), bundle(table)]).unwrap()
}

fn limit(keys: &str) -> String {
    format!("[[limit]]\nid = 'rule'\n{keys}")
}

fn class(tlp: Tlp) -> MarkingClass {
    MarkingClass::from(&Marking::new(tlp))
}

fn context() -> DecisionContext {
    DecisionContext::new(origin().now, origin().country)
}

fn labelled(tlp: Tlp) -> CtiObject {
    object(Marking::new(tlp), vec![attribute(Marking::new(tlp))])
}

fn to_all() -> Addressing {
    Addressing { to: [EE, LU, FI].into(), ..Addressing::default() }
}

/// Plans a release, and checks that an auditor confirms its record.
fn plan(table: &str, object: &CtiObject, hubs: &[Recipient], addressing: &Addressing, source: &str) -> ReleasePlan {
    let origin = ReleaseOrigin { source: Some(source.to_owned()), ..origin() };
    let plan = plan_release_in(&MispSchema, &engine(table), object, hubs, addressing, &origin).unwrap();

    let mut bundles = BundleSet::with_baseline();
    bundles.insert(bundle(table));
    let logged = ReleaseAudit::from_bytes(&plan.audit.to_bytes().unwrap()).unwrap();
    assert_eq!(logged, plan.audit);
    assert!(matches!(replay(&logged, &bundles), ReplayResult::Confirmed { .. }));
    plan
}

fn reached(plan: &ReleasePlan) -> Vec<HubId> {
    plan.hubs.iter().filter(|hub| hub.view.is_some()).map(|hub| hub.hub).collect()
}

#[test]
fn the_baseline_and_the_schema_never_change() {
    // An engine loads only the built-in baseline, so any edit would make every existing log unreplayable.
    let baseline = PolicyBundle::baseline();
    assert_eq!((baseline.name.as_str(), baseline.version), ("cresset-baseline", 3));
    assert_eq!(
        HEXLOWER.encode(&sha256(&[baseline.policies.as_bytes()])),
        "9eb3350f6fe962df4090738c171c255f12dcea4e2fae65474efa45977f6ba5ce"
    );
    assert_eq!(
        HEXLOWER.encode(&baseline.schema_digest()),
        "31d2e7fa9f93362ba5c6c5933865d706787ed525b666fab80ca006e3e1ea81c6"
    );
}

#[test]
fn a_table_is_read_as_people_save_it_and_travels_in_the_bundle() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("Sharing.TOML");
    fs::write(&path, format!("\u{feff}{}", TABLE.replace('\n', "\r\n"))).unwrap();
    fs::write(directory.path().join("cases.toml"), "[[case]]").unwrap();

    for path in [directory.path(), &path] {
        let national = PolicySourceText::read(path).unwrap().bundle("national", 1, Layer::National);
        assert_eq!(national, bundle(TABLE));
    }
    let engine = engine(TABLE);
    assert_eq!(*engine.sharing(), SharingTable::parse(TABLE).unwrap());
    assert!(engine.sharing().shares[0].matches("misp:national") && !engine.sharing().shares[0].matches("feed:open"));
    assert!(engine.rule("neighbours").is_none(), "a share permits nothing");
    assert_eq!(engine.rule("energy").unwrap().words, "our objects about energy: a second person must approve");

    let consortium = PolicyBundle { layer: Layer::Consortium, ..bundle(TABLE) };
    assert!(Engine::with_bundles(&[PolicyBundle::baseline(), consortium]).is_err());
}

#[test]
fn each_mistake_is_named() {
    let share = |keys: &str| format!("[[share]]\nid = 'rule'\n{keys}");
    for (table, expected) in [
        ("[[limits]]\nid = 'a'".to_owned(), "unknown field `limits`"),
        (limit("onlyto = []"), "unknown field `onlyto`"),
        (limit("only_to = ['lu']"), "unknown destination `lu`"),
        (limit("only_to = ['group:']"), "unknown destination"),
        (limit("at_least = 'orange'\nonly_to = []"), "unknown label `orange`"),
        (limit("sector = ['enrgy']\nonly_to = []"), "unknown sector `enrgy`"),
        (limit("sector = []\nonly_to = []"), "the list is empty"),
        (limit("source = ['operator']\nonly_to = []"), "unknown source `operator`"),
        (limit("source = ['feed:*']\nonly_to = []"), "unknown source"),
        (limit("at_least = 'amber'"), "no effect"),
        (limit("only_to = []").replace("rule", "Rule"), "lower-case"),
        (limit("only_to = []\n") + &share("to = ['LU']"), "another rule has this id"),
        (share("up_to = 'red'\nto = ['LU']"), "only a person"),
        (share("unlabelled = 'green'"), "needs a `source`"),
        ("# a\rforbid (principal, action, resource);".to_owned(), "line 1"),
    ] {
        let error = compile(&table).unwrap_err().to_string();
        assert!(error.contains(expected), "{table}: {error}");
    }
}

#[test]
fn unknown_sources_countries_and_groups_are_found_with_their_rule() {
    let table = SharingTable::parse(&(limit("only_to = ['group:north', 'public']\n") + TABLE)).unwrap();
    let known = BTreeSet::from(["operators", "LU"].map(str::to_owned));
    let unknown = Vec::from_iter(table.find_unknown_names(&known).iter().map(|(id, name)| format!("{id} {name}")));
    assert_eq!(unknown, ["neighbours misp:national", "neighbours DE", "rule group:north", "amber-near DE"]);
}

#[test]
fn a_limit_covers_every_stricter_label() {
    for tlp in Tlp::ALL {
        let plan = plan(TABLE, &labelled(tlp), &recipients(), &to_all(), OPERATORS);
        assert_eq!(reached(&plan), if tlp < Tlp::Amber { vec![EE, LU, FI] } else { vec![LU] }, "{tlp}");
        assert_eq!(plan.audit.engine, ENGINE_VERSION, "no rule reads the source, so it is not recorded");
    }
}

#[test]
fn only_to_closes_each_exit_that_it_does_not_name() {
    let own = Client::ORGANISATION;
    let questions = [
        (Destination::Bridges, own.clone(), ExportSurface::Bridges),
        (Destination::Constituents, Client::new(ClientKind::Constituent), ExportSurface::Taxii),
        (Destination::Notify, Client::new(ClientKind::Person), ExportSurface::Notify),
        (Destination::MispServers, own.clone(), ExportSurface::MispServers),
        (Destination::Assistants, own.clone(), ExportSurface::Assistant),
        (Destination::Matching, own.clone(), ExportSurface::Matching),
        (Destination::Public, Client::new(ClientKind::Anyone), ExportSurface::Feed),
    ];
    let foreign = OriginHub { hub: LU, country: origin().country };
    for open in Destination::EXITS {
        let engine = engine(&limit(&format!("only_to = ['{open}']")));
        for (exit, client, surface) in &questions {
            let mut input = DecisionInput::export(class(Tlp::Clear), client.clone(), *surface, context());
            assert_eq!(engine.decide(&input).is_permit(), *exit == open, "{exit} under {open}");
            input.situation.object.origin = Some(foreign);
            assert!(engine.decide(&input).is_permit(), "other hubs' objects are not limited");
        }
        let export = DecisionInput::export(class(Tlp::Clear), own.clone(), ExportSurface::Csv, context());
        let read = DecisionInput::serve(class(Tlp::Clear), Client::new(ClientKind::Person), context());
        assert!(engine.decide(&export).is_permit() && engine.decide(&read).is_permit());
    }
}

#[test]
fn a_bridge_is_opened_by_its_role_and_a_group_by_its_name() {
    let mut hubs = recipients();
    hubs[2].roles.insert("bridge".to_owned());
    hubs[3].groups.insert(group_alias("north"));
    for (only_to, expected) in
        [("", vec![]), ("'LU', 'EE'", vec![EE]), ("'bridges'", vec![LU]), ("'group:north'", vec![FI])]
    {
        let table = limit(&format!("only_to = [{only_to}]"));
        let plan = plan(&table, &labelled(Tlp::Green), &hubs, &Addressing::default(), OPERATORS);
        assert_eq!(reached(&plan), expected, "{only_to}");
    }
}

#[test]
fn a_source_is_recorded_where_a_rule_reads_it() {
    let table = limit("source = ['feed:paid \"x\"']\nonly_to = ['LU']");
    let from = |source| plan(&table, &labelled(Tlp::Green), &recipients(), &Addressing::default(), source);
    assert_eq!(reached(&from(OPERATORS)), [EE, LU, FI]);

    let mut paid = from("feed:paid \"x\"");
    assert_eq!(reached(&paid), [LU]);
    assert_eq!(paid.audit.engine, format!("{ENGINE_VERSION}+terms"));
    paid.audit.engine = ENGINE_VERSION.to_owned();
    assert!(paid.audit.check().is_err());
}

#[test]
fn no_limit_stops_a_notice() {
    let table = limit("only_to = []\nsecond_person = true");
    let notice = plan(&table, &labelled(Tlp::Amber), &recipients(), &to_all(), NOTICES);
    assert_eq!(reached(&notice), [EE, LU, FI]);
    assert!(!notice.audit.needs_second_person());
    assert!(engine(&table).second_person_rules(&notice.audit.classes, &notice.audit.situation).is_empty());
}

#[test]
fn a_second_person_is_needed_without_recipients_and_hides_nothing() {
    let engine = engine(TABLE);
    let mut energy = class(Tlp::Amber);
    energy.findings.victim_sectors = BTreeSet::from([Sector::Energy]);
    assert!(engine.second_person_rules(&[class(Tlp::Amber)], &context()).is_empty());
    assert_eq!(engine.second_person_rules(&[class(Tlp::Green), energy.clone()], &context())[0].id, "energy");

    let read = engine.decide(&DecisionInput::serve(energy, Client::new(ClientKind::Person), context()));
    assert!(read.is_permit() && read.obligations.is_empty());
}

#[test]
fn a_class_above_the_ceiling_is_decided_as_if_nobody_were_addressed() {
    let ceiling = Ceiling { tlp: Tlp::AmberStrict, covers_unlabelled: false, covers_telemetry: false };
    let capped = Addressing { ceiling: Some(ceiling), ..to_lu_and_group() };
    let mixed = plan("", &event(), &recipients(), &capped, OPERATORS);
    assert_eq!(hub(&mixed, LU).released[..], [0, 1, 2, 3], "neither TLP:RED nor the unlabelled unit");
    assert_eq!(hub(&mixed, EE).released[..], [0, 1, 2, 3]);
    assert_eq!(mixed.audit.ceiling(), Some(ceiling));
    assert_eq!(mixed.audit.situation.addressed_groups, BTreeSet::from([GROUP]));

    let lifted = ReleaseAudit { ceiling: Some(Ceiling { tlp: Tlp::Red, ..ceiling }), ..mixed.audit.clone() };
    let digest = |table: &ReleaseAudit| table.plan_digest(&RosterDigest([1; RosterDigest::LEN]), &[2; 32]);
    assert_ne!(digest(&lifted), digest(&mixed.audit));

    let telemetry = CtiObject { kind: ObjectKind::Telemetry, ..labelled(Tlp::Green) };
    assert!(plan("", &telemetry, &recipients(), &capped, OPERATORS).releases_nothing());

    let below = plan("", &labelled(Tlp::Amber), &recipients(), &capped, OPERATORS).audit;
    assert_eq!((below.ceiling(), below.engine.as_str()), (None, ENGINE_VERSION));
}

#[test]
fn limits_without_a_source_validate_against_the_schema_of_earlier_auditors() {
    use cedar_policy::{PolicySet, Schema, ValidationMode, Validator};

    let (schema, _) = Schema::from_cedarschema_str(&PolicyBundle::baseline().schema).unwrap();
    let validator = Validator::new(schema);
    for table in [TABLE.to_owned(), limit("only_to = []"), limit("only_to = ['group:a', 'bridges', 'public']")] {
        let policies: PolicySet = compile(&table).unwrap().parse().unwrap();
        let result = validator.validate(&policies, ValidationMode::Strict);
        assert!(result.validation_passed_without_warnings(), "{result:?}");
    }
}
