//! The query string of a TAXII request. The parts of the input are the query and a STIX object that it filters.
#![no_main]

extern crate self as cresset_gateway;
extern crate self as cresset_hub;

mod parts;
mod seeds;
mod stand_ins;
#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/taxii/src/time.rs"]
mod time;

use cresset_protocol::object::marking::{Marking, Tlp};
use libfuzzer_sys::fuzz_target;
use read::document::ServedStixObject;
use read::filter::{TaxiiFilter, VersionFilter};
use stand_ins::{HttpError, access};
use time::UnixMicros;

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/taxii/src/read"]
mod read {
    pub mod document;
    pub mod filter;
    mod upgrade;
}

const OBJECT: &str = r#"{"type":"indicator","name":"A, b","confidence":50,"modified":"2026-03-01T12:00:00Z","labels":["c2"],
"created_by_ref":"identity--1","external_references":[{"source_name":"cve"}],"revoked":false}"#;
const QUERIES: [&str; 3] = [
    "added_after=2026-03-01T12:00:00.000+01:00&limit=10&next=00064bf0a1b2c3d4&match[version]=first,last,2026-03-01T12:00:00Z",
    "match%5Btype%5D=indicator,report&match[spec_version]=2.1&match[id]=indicator--1&match[tlp]=green,amber%2Bstrict&match[revoked]=false",
    "match[name]=a, b&match[confidence-gte]=10&match[modified-lte]=2027-01-01T00:00:00Z&match[valid_until-gte]=2026-01-01T00:00:00Z\
     &match[labels]=C2&match[source_name]=cve&match[relationships-all]=identity--1",
];

fuzz_target!(init: seeds::write("taxii_parameters", &build_seeds()), |data: &[u8]| {
    is_selected(data);
});

fn build_seeds() -> Vec<Vec<u8>> {
    let seeds = QUERIES.map(|query| parts::join(&[query.as_bytes(), OBJECT.as_bytes()]));
    assert!(seeds.iter().all(|seed| is_selected(seed)), "the seeds are valid");
    seeds.into()
}

fn is_selected(input: &[u8]) -> bool {
    let [query, json] = parts::split(input).map(String::from_utf8_lossy);
    let Ok(filter) = TaxiiFilter::parse(Some(&query), VersionFilter::last()) else { return false };
    assert!(filter.limit > 0);
    assert_eq!(UnixMicros::from_key(&filter.after.to_key()), Some(filter.after));
    filter.versions.matches(filter.after.to_timestamp(), true, true);

    filter.accepts(&ServedStixObject {
        id: "indicator--1".into(),
        spec_version: "2.1",
        version: None,
        time: None,
        marking: Marking::new(Tlp::Green),
        is_derived: false,
        json: json.into(),
    })
}
