//! `prove` and `verify`, and the Python verifier on the same exhibits.

use std::collections::BTreeSet;

use assert_cmd::Command;
use cresset_audit::exhibit;
use cresset_policy::Engine;
use cresset_protocol::ids::{ConsortiumId, ObjectUuid, ObjectVersion, TreeSize};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::exhibit::{EXHIBIT_BYTES_MAX, Exhibit};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotStatement};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_test_support::timestamps::{OpensslAuthority, P384};
use data_encoding::{BASE64, HEXLOWER};
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::check::release;
use super::months::{AT, Archives, EE, FI, GROUND, LU, Run};
use crate::support::second::{compare_exhibit_command, verify_exhibit};
use crate::support::story::{EVENT, Event, plan_event};
use crate::support::traffic::{SharedTestObject, TrafficFixture};
use crate::support::{hub_id, with_manifest};

const OBJECT: ObjectUuid = ObjectUuid(*b"the object shown");
const SHOWN: &str = "loader.shown.example";
/// The value of a TLP:RED unit that no hub was given.
const WITHHELD: &str = "victim.withheld.example";
const REASON: &str = "names Jane Doe";
const FIRST_LINE: &[u8] = b"cresset-exhibit/1\n";

/// AT shares an approved event amid other objects, and withdraws it. LU destroys it, EE keeps it, FI refused it.
struct Case {
    hubs: Archives,
    others: Vec<ObjectUuid>,
    /// The payload that the hubs got, and the owner's full copy.
    view: Vec<u8>,
    full_copy: Vec<u8>,
}

impl Case {
    fn pass() -> Self {
        let markings = [Tlp::Green, Tlp::Red].map(Marking::new);
        let object = build_object(&markings);
        let tree = AttributeTree::build(&object, AttributeSeed::tree([0x5e; 32])).unwrap();

        let mut traffic = TrafficFixture::begin();
        let mut others = vec![traffic.share(AT, &markings, &[LU as u8]), traffic.share(EE, &markings[..1], &[])];
        let shared = publish(&mut traffic, &markings, &tree);
        others.push(traffic.attach_as(AT, ObjectUuid(*b"some attachment!"), &[LU as u8]));
        traffic.serve(AT, others[2].object, LU);
        traffic.heartbeat();

        traffic.set_clocks(traffic.now + 600);
        for withdrawn in [&others[0], &shared] {
            traffic.withdraw(withdrawn, WithdrawReason::PersonalData, REASON);
            traffic.stop_serving(withdrawn, LU, 0);
        }
        traffic.set_clocks(traffic.now + 600);
        for withdrawn in [&others[0], &shared] {
            traffic.destroy_own(withdrawn);
            traffic.destroy(withdrawn, LU, None);
            traffic.destroy(withdrawn, EE, Some(GROUND));
        }

        let mut hubs = Archives::of(traffic);
        hubs.export_all();
        let view = tree.view(&|_, unit| unit.marking.tlp == Tlp::Green).unwrap().to_bytes();
        let others = others.iter().map(|other| other.object).collect();
        Self { hubs, others, view, full_copy: tree.full_view().to_bytes() }
    }

    fn consortium(&self) -> ConsortiumId {
        self.hubs.traffic.story.consortium.id
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.hubs.path(name)).unwrap()
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        std::fs::write(self.hubs.path(name), bytes).unwrap();
    }

    fn prove(&self, arguments: &str) -> Run {
        self.hubs.run(&format!("prove {} {arguments} -o case.exhibit", OBJECT.hyphenated()))
    }

    /// Writes the exhibit that the owner could make alone: the PUBLISH record with this payload.
    fn write_document(&self, view: &[u8]) {
        self.prove("at.tar").expect(0, &[]);
        let mut document = Exhibit::from_bytes(&self.read("case.exhibit")).unwrap();
        document.records.drain(..1);
        document.records.truncate(1);
        document.records[0].view = Some(view.to_vec().into());
        self.write("document.exhibit", &document.to_bytes());
    }

    /// The exhibit of all four hubs' records, with the document.
    fn prove_all(&self) -> Vec<u8> {
        self.write_document(&self.view);
        self.prove("ALL --document document.exhibit").expect(0, &["Wrote the exhibit"]);
        self.read("case.exhibit")
    }

    /// Verifies a file with both programs.
    fn verify(&self, bytes: &[u8]) -> Run {
        self.write("given.exhibit", bytes);
        let run = self.hubs.run("verify given.exhibit --json");
        compare_exhibit_command(&self.hubs.path("given.exhibit"), &self.consortium(), run.code, &run.stdout);
        run
    }
}

fn build_object(markings: &[Marking; 2]) -> CtiObject {
    let unit = |kind, marking: &Marking, key: &str, value: &str| Unit {
        kind,
        type_name: "domain".to_owned(),
        uuid: None,
        marking: marking.clone(),
        attributes: vec![Attribute { path: vec![PathStep::Key(key.into())], value: format!("\"{value}\"") }],
    };
    let units = [
        unit(UnitKind::Container, &markings[0], "info", "A loader"),
        unit(UnitKind::Attribute, &markings[0], "value", SHOWN),
        unit(UnitKind::Attribute, &markings[1], "target", WITHHELD),
    ];
    CtiObject {
        uuid: OBJECT,
        version: ObjectVersion(1),
        media_type: EVENT.0.to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: markings[0].clone(),
        units: units.into_iter().collect(),
        native_digest: [2; 32],
    }
}

/// Publishes the object under its real root, with an approval.
fn publish(traffic: &mut TrafficFixture, markings: &[Marking], tree: &AttributeTree<'_>) -> SharedTestObject {
    let story = &mut traffic.story;
    (story.object, story.object_root, story.format) = (OBJECT, tree.object_root(), (EVENT.0, tree.padded_count()));
    let event = Event { sender: AT, object: OBJECT, markings, named: &[], time: traffic.now };
    let plan = plan_event(&Engine::baseline().unwrap(), &story.roster(), &event);
    release(traffic, plan, Some(1002));

    let target = traffic.story.leaf(*traffic.story.views.last().unwrap());
    let at = traffic.story.logs[AT].now();
    for (hub, outcome) in
        [(LU, ReceiptOutcome::Admitted), (EE, ReceiptOutcome::Held), (FI, ReceiptOutcome::RefusedByPolicy)]
    {
        traffic.waiting[hub].push(SlotStatement::Receive { target, outcome, at, reason: None });
    }
    SharedTestObject { sender: AT, object: OBJECT, views: vec![(target, vec![hub_id(1), hub_id(2), hub_id(3)])] }
}

fn list_facts(run: &Run) -> BTreeSet<String> {
    let text = |fact: &Value, key| fact[key].as_str().unwrap().to_owned();
    let line = |fact: &Value| format!("{} {} {}", &text(fact, "hub")[4..6], text(fact, "event"), text(fact, "detail"));
    run.json()["facts"].as_array().unwrap().iter().map(|fact| line(fact).trim_end().to_owned()).collect()
}

/// Adds the first line and the checksum, as a forger would.
fn seal(body: &[u8]) -> Vec<u8> {
    [FIRST_LINE, body, &Sha256::digest(body)].concat()
}

fn body_of(file: &[u8]) -> &[u8] {
    &file[FIRST_LINE.len()..file.len() - 32]
}

#[test]
fn an_exhibit_proves_the_document_its_approval_and_what_became_of_each_copy() {
    let case = Case::pass();
    let run = case.verify(&case.prove_all()).expect(0, &[]);
    let expected = [
        "at approved by user 1002 for user 1001",
        "at released TLP:GREEN to hub.ee.example, hub.fi.example, hub.lu.example",
        "at published TLP:GREEN as application/vnd.misp.event+json, enclosed with 2 units",
        "at withdrawn as personal-data",
        "at destroyed",
        "lu received",
        "lu stopped serving",
        "lu destroyed",
        "ee held for review",
        &format!("ee kept on a legal ground ({GROUND})"),
        "fi refused",
    ];
    assert_eq!(list_facts(&run), expected.map(str::to_owned).into());

    let told = ["PROVEN: ", "hub.lu.example, version 1: destroyed\n", "not that nothing else was"];
    case.hubs.run("verify case.exhibit --extract document.json").expect(0, &told);
    let document = String::from_utf8(case.read("document.json")).unwrap();
    assert!(document.contains(SHOWN) && !document.contains(WITHHELD), "{document}");

    // The owner's file verifies alone, and so does an attachment's.
    assert_eq!(list_facts(&case.verify(&case.read("document.exhibit")).expect(0, &[])).len(), 1);
    case.hubs.run(&format!("prove {} ALL -o file.exhibit", case.others[2].hyphenated())).expect(0, &[]);
    assert!(list_facts(&case.verify(&case.read("file.exhibit"))).contains("at served to hub.lu.example"));
    case.hubs.run("verify file.exhibit --extract none.json").expect(1, &["encloses no document"]);
}

#[test]
fn an_exhibit_has_no_other_object_and_no_withheld_value() {
    let case = Case::pass();
    let file = case.prove_all();

    // Proofs are text, so look into their base64 too.
    let mut searched = file.clone();
    let records = Exhibit::from_bytes(&file).unwrap().records;
    for word in records.iter().flat_map(|record| record.proof.split_whitespace()) {
        searched.extend(BASE64.decode(word.as_bytes()).unwrap_or_default());
    }
    let has = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
    assert!(has(&searched, &OBJECT.0) && has(&searched, SHOWN.as_bytes()));

    // Each secret is in what the exhibit was made from: ids, a value, a reason, and the seeds of salts.
    let sources = [case.read("at.tar"), case.read("ee.tar"), case.read("lu.tar"), case.full_copy.clone()].concat();
    let secrets = [WITHHELD.as_bytes(), REASON.as_bytes(), &[6; 32], &[0x5e; 32]];
    for secret in case.others.iter().map(|other| &other.0[..]).chain(secrets) {
        assert!(has(&sources, secret) && !has(&searched, secret), "{secret:?}");
    }
    for other in &case.others {
        assert!(!has(&searched, other.hyphenated().as_bytes()));
    }

    case.write_document(&case.full_copy);
    case.prove("ALL --document document.exhibit").expect(1, &["cannot make the exhibit"]);
}

#[test]
fn no_changed_byte_makes_either_verifier_prove_something_else() {
    let case = Case::pass();
    let file = case.prove_all();
    let consortium = case.consortium();
    let ours = |bytes: &[u8]| {
        let proven = exhibit::verify(&Exhibit::from_bytes(bytes).ok()?, &consortium, None).ok()?;
        Some((json!({ "proven": true, "object": proven.object, "facts": proven.facts }), proven.documents))
    };
    let honest = ours(&file).unwrap();

    // Keys and signatures fill most of the file, so the document and the rest of each record get changes of their own.
    let body = body_of(&file);
    let find = |part: &[u8]| body.windows(part.len()).position(|window| window == part).unwrap();
    let mut regions =
        vec![(0..body.len(), 120), (0..24, 24), (find(&case.view)..find(&case.view) + case.view.len(), 120)];
    for record in Exhibit::from_bytes(&file).unwrap().records {
        let encoded = cresset_protocol::codec::encode(&record);
        let start = find(&encoded);
        let note = ProofFile::parse(&record.proof).unwrap().note;
        let proof_end = start + 38 + record.proof.len();
        regions.extend([(start..proof_end - note.len() + 100, 15), (proof_end..start + encoded.len(), 30)]);
    }

    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[90; 32]);
    let mut unproven = 0;
    for region in regions.into_iter().flat_map(|(region, changes)| std::iter::repeat_n(region, changes)) {
        let at = region.start + random.next_u32() as usize % region.len();
        let mut changed = body.to_vec();
        changed[at] ^=
            if random.next_u32().is_multiple_of(2) { 1 << (at % 8) } else { 1 + (random.next_u32() % 255) as u8 };
        assert!(Exhibit::from_bytes(&[FIRST_LINE, &changed, &file[file.len() - 32..]].concat()).is_err());

        let forged = seal(&changed);
        let result = ours(&forged);
        assert!(result.as_ref().is_none_or(|result| *result == honest), "byte {at}: {result:?}");
        let second = verify_exhibit(&forged, &consortium);
        assert!(second.as_ref().is_none_or(|second| second["proven"] == false || *second == honest.0), "byte {at}");
        unproven += usize::from(result.is_none());
    }
    assert!(unproven > 600, "{unproven}");
}

#[test]
fn a_record_of_another_object_or_out_of_place_voids_the_exhibit() {
    let case = Case::pass();
    let honest = Exhibit::from_bytes(&case.prove_all()).unwrap();
    let forge = |words: &str, change: &dyn Fn(&mut Exhibit)| {
        let mut forged = honest.clone();
        change(&mut forged);
        assert!(case.verify(&forged.to_bytes()).expect(9, &[words]).json()["facts"].is_null());
    };

    // Each is genuine: a release, a withdrawal, a receipt or a fetch, but not of this object.
    for other in [case.others[0], case.others[2]] {
        case.hubs.run(&format!("prove {} at.tar lu.tar -o other.exhibit", other.hyphenated())).expect(0, &[]);
        for record in Exhibit::from_bytes(&case.read("other.exhibit")).unwrap().records {
            forge("object", &|forged| {
                forged.records.insert(0, record.clone());
                forged.records.sort_by_key(|one| (one.log, ProofFile::parse(&one.proof).unwrap().index));
                forged.records.dedup_by_key(|one| one.proof.clone());
            });
        }
    }

    forge("another object", &|forged| forged.object = case.others[0]);
    forge("out of order", &|forged| forged.records.insert(0, forged.records[0].clone()));
    forge("no record", &|forged| forged.records.clear());
    forge("do not fit", &|forged| forged.records.iter_mut().for_each(|record| record.table = None));
    forge("object", &|forged| forged.records.retain(|record| record.view.is_none()));

    let stranger = ["verify", "case.exhibit", "--consortium", &"ab".repeat(32)];
    let mut command = Command::cargo_bin("cresset-audit").unwrap();
    Run::of(command.current_dir(case.hubs.path("")).args(stranger)).expect(9, &["NOT PROVEN: "]);
}

#[test]
fn a_damaged_cut_or_oversized_file_is_refused_without_a_result() {
    let case = Case::pass();
    let file = case.prove_all();
    let mut damaged = file.clone();
    damaged[5_000] ^= 1;
    let cases = [
        (&damaged[..], "damaged or cut short"),
        (&file[..file.len() / 2], "damaged or cut short"),
        (&file[..20], "cut short"),
        (&case.read("at.tar"), "not an exhibit"),
        (&seal(b"\xa0"), "malformed"),
    ];
    for (bytes, words) in cases {
        assert_eq!(case.verify(bytes).expect(2, &[words, "fresh copy"]).stdout, "");
    }

    let large = std::fs::File::options().write(true).open(case.hubs.path("case.exhibit")).unwrap();
    large.set_len(EXHIBIT_BYTES_MAX as u64 + 1).unwrap();
    case.hubs.run("verify case.exhibit").expect(2, &["is longer than"]);
    compare_exhibit_command(&case.hubs.path("case.exhibit"), &case.consortium(), 2, "");
}

#[test]
fn only_bundles_that_verify_and_show_the_object_give_an_exhibit() {
    let mut case = Case::pass();
    let mut forged = case.hubs.traffic.export(AT);
    with_manifest(&mut forged, |manifest| manifest.created.0 += 1);
    case.hubs.write("forged", &forged);
    case.prove("forged.tar").expect(40, &["INVALID"]);
    case.prove("lu.tar").expect(5, &["add its owner's bundle"]);
    assert!(!case.hubs.path("case.exhibit").exists());

    // Once the view's opening is erased, only a document from before ties the receipts to the object.
    case.write_document(&case.view);
    let story = &mut case.hubs.traffic.story;
    story.erase(*story.views.last().unwrap());
    case.hubs.export_all();
    assert!(!case.prove("ALL").expect(0, &["released TLP:GREEN"]).stdout.contains("received"));
    case.prove("ALL --document document.exhibit")
        .expect(0, &["enclosed with 2 units", "hub.lu.example, version 1: received"]);
}

#[test]
fn a_time_stamp_counts_under_its_authority_alone() {
    let case = Case::pass();
    let Some(authority) = OpensslAuthority::create(&case.hubs.path("tsa"), P384) else { return };
    OpensslAuthority::create(&case.hubs.path("other"), P384).unwrap();

    // The token covers the release and its view, but not the withdrawal. It comes from a directory of archives.
    let story = &case.hubs.traffic.story;
    let log = &story.logs[AT];
    let size = TreeSize(story.views.last().unwrap() + 1);
    let root = cresset_protocol::log::merkle::root_of(&log.tree, size).unwrap();
    let request = cresset_timestamp::encode_request(&Checkpoint { origin: log.origin.clone(), size, root }, 1).unwrap();
    let mut bundle = case.hubs.traffic.export(AT);
    bundle.0.insert(cresset_timestamp::response_path(&log.id, size), authority.respond(&request));
    std::fs::create_dir(case.hubs.path("in")).unwrap();
    case.hubs.write("in/at", &bundle);

    let stamped_events = |authority: &str| {
        let run = case.hubs.run(&format!("verify case.exhibit --json --authority {authority}/root.pem")).expect(0, &[]);
        let facts = run.json()["facts"].as_array().unwrap().clone();
        Vec::from_iter(facts.iter().filter(|fact| !fact["stamped"].is_null()).map(|fact| fact["event"].to_string()))
    };
    for source in ["in", "in/at.tar"] {
        case.prove(source).expect(0, &[]);
        assert_eq!(stamped_events("tsa").join(","), r#""approved","released","published""#);
    }
    assert_eq!(stamped_events("other"), [""; 0]);

    // A genuine token must not date a later leaf.
    let mut forged = Exhibit::from_bytes(&case.read("case.exhibit")).unwrap();
    forged.records[2].stamp = forged.records[1].stamp.clone();
    case.write("case.exhibit", &forged.to_bytes());
    case.hubs.run("verify case.exhibit --authority tsa/root.pem").expect(9, &["NOT PROVEN: record 3"]);
}

/// Its keys were discarded, so the vector is written only on request, and otherwise verified.
#[test]
fn the_vector_proves_its_facts() {
    let path = cresset_test_support::repository_root().join("protocol-spec/vectors/exhibit.json");
    if std::env::var_os("CRESSET_WRITE_VECTORS").is_some() && !path.exists() {
        let case = Case::pass();
        let file = case.prove_all();
        let vector = json!({
            "consortium": case.consortium().to_string(),
            "exhibit": HEXLOWER.encode(body_of(&file)),
            "file_sha256": HEXLOWER.encode(&Sha256::digest(&file)),
            "result": case.verify(&file).json(),
        });
        std::fs::write(&path, format!("{vector:#}\n")).unwrap();
    }

    let vector: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let text = |key: &str| vector[key].as_str().unwrap();
    let file = seal(&HEXLOWER.decode(text("exhibit").as_bytes()).unwrap());
    let decoded = Exhibit::from_bytes(&file).unwrap();
    assert_eq!(HEXLOWER.encode(&Sha256::digest(decoded.to_bytes())), text("file_sha256"));

    let proven = exhibit::verify(&decoded, &ConsortiumId::from_hex(text("consortium")).unwrap(), None).unwrap();
    assert_eq!(json!({ "proven": true, "object": proven.object, "facts": proven.facts }), vector["result"]);
}
