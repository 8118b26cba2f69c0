//! Effective markings of real documents. The expected values are model-labelled: a model read each file and applied the rules.

use std::path::Path;

use cresset_interop::labels::{MarkedDocument, read_labels};
use cresset_protocol::object::marking::Marking;

/// A file, the document's marking, its strictest element's marking, and the reason.
///
/// *default*: AMBER+STRICT because nobody said anything. *held*: RED until a person has looked. *own*: for the own
/// organisation alone. *group*: for a sharing group. *none*: a bundle or list, which cannot have a marking.
type Row = (&'static str, &'static str, &'static str, &'static str);

#[rustfmt::skip] // One file a line, to be compared with the files.
const CORPUS: [Row; 68] = [
    ("misp/misp-guard-fixtures/test_event_blocked_attribute_analyst_relationship_distribution.json", "AMBER+STRICT", "AMBER+STRICT own", "for its community alone"),
    ("misp/misp-guard-fixtures/test_event_blocked_attribute_category.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_blocked_attribute_opinion_distribution.json", "AMBER+STRICT", "AMBER+STRICT own", "for its community alone"),
    ("misp/misp-guard-fixtures/test_event_blocked_attribute_tags.json", "default", "RED", "attribute is stricter"),
    ("misp/misp-guard-fixtures/test_event_blocked_event_distribution.json", "default own", "default own", "distribution zero everywhere"),
    ("misp/misp-guard-fixtures/test_event_blocked_event_report_distribution.json", "AMBER+STRICT", "AMBER+STRICT own", "for its community alone"),
    ("misp/misp-guard-fixtures/test_event_blocked_object_attribute_category.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_blocked_object_distribution.json", "default", "RED own", "red inside zero"),
    ("misp/misp-guard-fixtures/test_event_blocked_object_shadow_attribute_type.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_blocked_object_sharing_group.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_blocked_object_type.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_blocked_required_blocked_tag.json", "held", "held own", "no rainbow colour"),
    ("misp/misp-guard-fixtures/test_event_blocked_required_tag.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_blocked_sharing_group.json", "default group", "default own", "level contradicts group"),
    ("misp/misp-guard-fixtures/test_event_note_blocked_distribution.json", "default", "default own", "note stays home"),
    ("misp/misp-guard-fixtures/test_event_xuserorguuid-attribute_blocked_sharing_group.json", "default", "default own", "nobody labelled it"),
    ("misp/misp-guard-fixtures/test_event_xuserorguuid-blocked_sharing_group.json", "default group", "default own", "event for group"),
    ("misp/misp-guard-fixtures/test_event_xuserorguuid-object-attribute_blocked_sharing_group.json", "default", "RED group", "red inside group"),
    ("misp/misp-stix-tests/test_events_collection_2.json", "default", "default", "nobody labelled either"),
    ("misp/pymisp-tests/mispevent_testfiles/existing_event.json", "CLEAR", "CLEAR own", "white is clear"),
    ("misp/pymisp-tests/mispevent_testfiles/shadow.json", "default own", "default own", "distribution zero everywhere"),
    ("misp/pymisp-tests/reportlab_testfiles/galaxy_1.json", "CLEAR", "CLEAR own", "white is clear"),
    ("misp/pymisp-tests/reportlab_testfiles/image_event.json", "CLEAR", "CLEAR own", "white is clear"),
    ("misp/pymisp-tests/reportlab_testfiles/sighting_2.json", "AMBER+STRICT", "AMBER+STRICT own", "for its community alone"),
    ("misp/pymisp-tests/reportlab_testfiles/to_delete1.json", "CLEAR", "CLEAR", "white is clear"),
    ("misp/pymisp-tests/reportlab_testfiles/to_delete2.json", "CLEAR", "CLEAR", "white is clear"),
    ("misp/pymisp-tests/search_index_result.json", "GREEN", "GREEN own", "capitals in tag"),
    ("stix/cti-documentation/examples/example_json/defining-campaigns-threat-actors-intrusion-sets.json", "none", "default", "nobody labelled it"),
    ("stix/cti-documentation/examples/example_json/indicator-for-malicious-url.json", "none", "default", "nobody labelled it"),
    ("stix/cti-documentation/examples/example_json/sighting-of-observed-data.json", "none", "default", "nobody labelled it"),
    ("stix/cti-documentation/examples/example_json/using-granular-markings.json", "none", "RED", "actor is red"),
    ("stix/cti-documentation/examples/example_json/using-marking-definitions.json", "none", "default", "identity lacks label"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/attack-pattern/attack-pattern--0a3ead4e-6d47-4ccb-854c-a6a4f9d96b22/20170531213019735010.json", "none", "default", "known copyright, no colour"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/course-of-action/course-of-action--95ddb356-7ba0-4bd9-a889-247262b8946f/20170531213026495974.json", "none", "default", "nobody labelled it"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/course-of-action/course-of-action--d9727aee-48b8-4fdb-89e2-4c49746ba4dd/20170531213041022744.json", "default", "default", "nobody labelled it"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/directory/directory--572827aa-e0cd-44fd-afd5-a717a7585f39.json", "default", "default", "nobody labelled it"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/malware/malware--6b616fc1-1505-48e3-8b2c-0d19337bff38.json", "default", "default", "known copyright, no colour"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/marking-definition/marking-definition--fa42a846-8d90-4e51-bc29-71d5b4802168.json", "none", "default", "definition lacks label"),
    ("stix/python-stix2-tests/stix2/test/v21/stix2_data/relationship/relationship--0d4a7788-7f3b-4df8-a498-31a38003c883/20170531213327182784.json", "none", "default", "known copyright, no colour"),
    ("stix/unit42-playbooks/playbook_json/IcedID_Unit42_Intel.json", "none", "default", "known copyright, no colour"),
    ("stix/unit42-playbooks/playbook_json/trickbot.json", "none", "default", "known copyright, no colour"),
    ("stix/validator-tests/stix2validator/test/v21/test_examples/identity.json", "default", "default", "nobody labelled it"),
    ("stix/validator-tests/stix2validator/test/v21/test_examples/tlp-amber.json", "none", "default", "definition lacks label"),
    ("stix/validator-tests/stix2validator/test/v21/test_examples/tool.json", "default", "default", "nobody labelled it"),
    ("stix21/attack/ics-attack/ics-attack-17.1.json", "none", "default", "copyright, no colour"),
    ("stix21/examples/examples/interop-objectmarking-test.json", "held", "held", "id nearly red"),
    ("stix21/examples/examples/malicious-email-indicator-with-attachment.json", "none", "default", "nobody labelled it"),
    ("stix21/examples/examples/threat-reports/apt1.json", "none", "default", "nobody labelled it"),
    ("stix21/examples/examples/threat-reports/poisonivy.json", "none", "default", "nobody labelled it"),
    ("csaf/examples20/csaf_2.0/examples/csaf/bsi-2022-0001.json", "CLEAR", "CLEAR", "white is clear"),
    ("csaf/examples20/csaf_2.0/examples/csaf/cisco-sa-20180328-smi2.json", "default", "default", "nobody labelled it"),
    ("csaf/examples20/csaf_2.0/examples/csaf/csaf_vex/2022-evd-uc-01-a-001.json", "default", "default", "nobody labelled it"),
    ("csaf/examples20/csaf_2.0/examples/csaf/csaf_vex/sec-vex-2022-0001.json", "CLEAR", "CLEAR", "white is clear"),
    ("csaf/examples20/csaf_2.0/examples/csaf/rhsa-2019_1862.json", "CLEAR", "CLEAR", "copyright limits nothing"),
    ("csaf/examples20/csaf_2.0/examples/csaf/rhsa-2022_0011.json", "CLEAR", "CLEAR", "copyright limits nothing"),
    ("csaf/suite20-mandatory/mandatory/oasis_csaf_tc-csaf_2_0-2021-6-1-01-01.json", "default", "default", "nobody labelled it"),
    ("csaf/suite21-informative/csaf_2.1/test/validator/data/informative/oasis_csaf_tc-csaf_2_1-2024-6-3-01-01.json", "CLEAR", "CLEAR", "says so exactly"),
    ("csaf/suite21-informative/csaf_2.1/test/validator/data/informative/oasis_csaf_tc-csaf_2_1-2024-6-3-14-01.json", "GREEN", "GREEN", "says so exactly"),
    ("csaf/suite21-informative/csaf_2.1/test/validator/data/informative/oasis_csaf_tc-csaf_2_1-2024-6-3-15-01.json", "GREEN", "GREEN", "says so exactly"),
    ("csaf/suite21-informative/csaf_2.1/test/validator/data/informative/oasis_csaf_tc-csaf_2_1-2024-6-3-15-02.json", "AMBER", "AMBER", "says so exactly"),
    ("csaf/suite21-informative/csaf_2.1/test/validator/data/informative/oasis_csaf_tc-csaf_2_1-2024-6-3-21-02-01.json", "GREEN", "GREEN", "says so exactly"),
    ("intelmq/tests/bots/parsers/json/data.json", "none", "default", "nobody labelled either"),
    ("misp/misp-stix-tests/test_attributes_collection_stix21.json", "none", "default", "nobody labelled it"),
    ("misp/misp-stix-tests/test_event2_stix20.json", "none", "default", "nobody labelled it"),
    ("misp/misp-stix-tests/test_events_collection_stix20.json", "none", "default", "nobody labelled it"),
    ("misp/misp-stix-tests/test_objects_collection_stix20.json", "none", "default", "nobody labelled it"),
    ("misp/misp-stix-tests/test_objects_collection_stix21.json", "none", "default", "nobody labelled it"),
    ("intelmq/tests/bots/parsers/misp/misp_event.json", "default own", "default own", "distribution zero everywhere"),
];

/// Conflicts and look-alikes that no file of the corpus has.
const OWN: [Row; 5] = [
    ("misp-cyrillic-letter.json", "held", "held", "letter is Cyrillic"),
    ("misp-two-colours.json", "AMBER", "AMBER", "strictest of two"),
    ("stix-red-called-white.json", "none", "RED", "id says red"),
    ("csaf-small-letters.json", "GREEN", "GREEN", "case never matters"),
    ("intelmq-two-events.ndjson", "none", "AMBER", "second is stricter"),
];

#[test]
fn documents_of_the_corpus_are_marked_as_a_reader_would() {
    let Some(corpus) = cresset_test_support::find_test_data("corpus") else { return };
    assert_eq!(check(&corpus, &CORPUS), 0, "files are missing under {}", corpus.display());
}

#[test]
fn documents_of_our_own_are_marked_as_a_reader_would() {
    assert_eq!(check(&cresset_test_support::repository_root().join("crates/interop/tests/fixtures/labels"), &OWN), 0);
}

/// Checks every row whose file exists, and returns the number of missing files.
fn check(folder: &Path, rows: &[Row]) -> usize {
    let mut absent = 0;
    let mut wrong = Vec::new();
    for (file, container, strictest, why) in rows {
        let Ok(bytes) = std::fs::read(folder.join(file)) else {
            absent += 1;
            continue;
        };
        let documents = read_labels(&bytes).unwrap_or_else(|error| panic!("{file}: {error}"));
        let found = (of_containers(&documents), of_elements(&documents));
        if (found.0.as_str(), found.1.as_str()) != (*container, *strictest) {
            wrong.push(format!("{file}: {found:?}, by reading {:?} ({why})", (container, strictest)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    absent
}

fn of_containers(documents: &[MarkedDocument]) -> String {
    strictest(documents.iter().filter_map(|document| document.marking.as_ref()))
}

fn of_elements(documents: &[MarkedDocument]) -> String {
    let elements = documents.iter().flat_map(|document| &document.elements).map(|element| &element.marking);
    strictest(elements.chain(documents.iter().filter_map(|document| document.marking.as_ref())))
}

/// The strictest marking, by TLP and then by recipient limits.
fn strictest<'m>(markings: impl Iterator<Item = &'m Marking>) -> String {
    let limit = |marking: &Marking| match &marking.groups {
        Some(groups) if groups.is_empty() => 2,
        Some(_) => 1,
        None => 0,
    };
    let strictest = markings.max_by_key(|marking| (marking.held.is_some(), marking.tlp, limit(marking)));
    let Some(marking) = strictest else { return "none".to_owned() };
    let label = match (marking.held, marking.tlp_is_default) {
        (Some(_), _) => "held",
        (None, true) => "default",
        _ => marking.tlp.label().trim_start_matches("TLP:"),
    };
    format!("{label}{}", ["", " group", " own"][limit(marking)])
}
