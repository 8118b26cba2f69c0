//! Reference catalogues: ATT&CK bundles and MISP galaxies. The two parts of the input are files, which are joined into entities.
#![no_main]

extern crate self as cresset_hub;

mod parts;
mod seeds;
mod stand_ins;

use cresset_protocol::states;
use libfuzzer_sys::fuzz_target;
use stand_ins::{access, error};

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/analysis/src/reference"]
mod reference {
    mod build;
    mod catalogue;
    mod entity;
    mod parse;
    pub mod samples;
    mod source;

    /// Returns the number of files that were accepted.
    pub fn check(files: [&[u8]; 2]) -> usize {
        let sources: Vec<_> = files.into_iter().flat_map(parse::parse_catalogue_file).collect();
        let accepted = sources.len();

        let catalogue = build::build_catalogue(sources, Vec::new());
        for entity in catalogue.entities() {
            catalogue.list_sub_techniques(entity);
            catalogue.find_parent_technique(entity);
            catalogue.list_used_entities(entity);
            catalogue.list_entities_using(entity);
            catalogue.build_search_terms_for_name(&entity.topic.name);
        }
        accepted
    }
}

fuzz_target!(init: seeds::write("catalogue", &build_seeds()), |data: &[u8]| {
    reference::check(parts::split(data));
});

fn build_seeds() -> Vec<Vec<u8>> {
    use reference::samples::{build_attack_objects, build_bundle, build_galaxy};

    let bundle = build_bundle(1, &build_attack_objects());
    let galaxy = build_galaxy(1).to_string();
    let both = parts::join(&[bundle.as_bytes(), galaxy.as_bytes()]);
    assert_eq!(reference::check(parts::split(&both)), 2, "the seeds are valid");
    vec![both, galaxy.into()]
}
