#![no_main]

mod seeds;
mod vectors;

use cresset_protocol::ids::{ConsortiumId, LeafIndex, LogId, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::package::Package;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("package", &[build_seed()]), |data: &[u8]| {
    let Ok(package) = Package::decode(data) else { return };

    // Verification stops at the proof, so it would never check the entries.
    for entry in &package.entries {
        let _ = entry.clone().check(&ConsortiumId([1; 32]), &LogId([2; 32]));
    }

    let Ok(origin) = Origin::parse("hub.example/prov/1") else { return };
    let checkpoint = Checkpoint { origin, size: TreeSize(1 << 20), root: NodeHash([7; 32]) };
    // Verification must fail, because the fuzzer cannot find a preimage of this root.
    assert!(package.verify(&ConsortiumId([1; 32]), &LogId([2; 32]), &Frontier::new(), &checkpoint).is_err());
});

fn build_seed() -> Vec<u8> {
    let headers = vectors::collect_bytes(include_str!("../../vectors/envelope.json"), "wire");
    let mut entries = Vec::new();
    for bytes in vectors::collect_bytes(include_str!("../../vectors/leaf.json"), "leaf") {
        let Ok(leaf) = Leaf::from_bytes(&bytes) else { continue };
        let header = leaf.flags.header_follows.then(|| headers[0].clone());
        entries.push(Entry { leaf, header, opening: None });
    }

    let seed = Package { start: LeafIndex(0), entries, proof: vec![NodeHash([3; 32]); 17] }.to_bytes();
    Package::decode(&seed).expect("the seed is well-formed");
    seed
}
