//! The affected versions of a product, as advisories state them. The parts of the input are a range and a version.
#![no_main]

mod parts;
mod seeds;
#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/constituents/src/product/version.rs"]
mod version;

use libfuzzer_sys::fuzz_target;
use version::ProductVersionSet;

const RANGES: [&str; 6] = [
    "7.2.x",
    "vers:generic/>=2.7|<=2.8|>=3.1|!=3.2|<4",
    "All versions < V2.9.2 SP3",
    "7.2.0 through 7.2.4",
    "prior to 3.1",
    "3.1.0 and earlier",
];

fuzz_target!(init: seeds::write("version_range", &build_seeds()), |data: &[u8]| {
    let [range, version] = parts::split(data).map(String::from_utf8_lossy);
    version::split_name_and_version(&range);

    let affected = ProductVersionSet::parse(&range);
    affected.contains(&version);
    affected.contains_version_including_patch_releases(&version);
    affected.shares_major_version(&version);
    affected.count_parts_shared_with_bound(&version);
    affected.is_newer_than(&version);
});

fn build_seeds() -> [Vec<u8>; RANGES.len()] {
    RANGES.map(|range| parts::join(&[range.as_bytes(), b"2.9.2-rc1"]))
}
