//! Offers a signed roster to a chain. The first byte chooses the chain: one for each step of `vectors/rosters.json`.
#![no_main]

mod roster_vector;
mod seeds;
mod vectors;

use std::sync::LazyLock;

use cresset_protocol::codec;
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::SignedRoster;
use libfuzzer_sys::fuzz_target;
use roster_vector::{CONSORTIUM, LenientVerifier, NOW, VECTOR, found_chain, read_roster};

/// A chain, and the roster that the vector offers to it next.
struct Step {
    chain: RosterChain,
    offered: SignedRoster,
}

static STEPS: LazyLock<Vec<Step>> = LazyLock::new(|| {
    let mut steps = vec![Step { chain: found_chain(), offered: read_roster("founding") }];
    for case in VECTOR["cases"].as_object().expect("cases by name").values() {
        let mut chain = found_chain();
        for step in case.as_array().expect("a list of steps") {
            let offered = read_roster(step["roster"].as_str().expect("a name"));
            steps.push(Step { chain: chain.clone(), offered: offered.clone() });
            if step["result"] != "refused" {
                chain.accept(&offered, *NOW, &LenientVerifier).expect("the vector verifies");
            }
        }
    }
    steps
});

fuzz_target!(init: seeds::write("chain", &build_seeds()), |data: &[u8]| check(data));

fn build_seeds() -> Vec<Vec<u8>> {
    (0u8..).zip(&*STEPS).map(|(number, step)| [vec![number], codec::encode(&step.offered)].concat()).collect()
}

fn check(input: &[u8]) {
    let Some((number, roster)) = input.split_first() else { return };
    let Ok(signed) = codec::decode::<SignedRoster>(roster, ROSTER_BYTES_MAX) else { return };
    let _ = RosterChain::found(&CONSORTIUM, &signed, &LenientVerifier);

    let before = &STEPS[usize::from(*number) % STEPS.len()].chain;
    let mut chain = before.clone();
    if chain.accept(&signed, *NOW, &LenientVerifier).is_err() {
        assert!(chain.to_file() == before.to_file(), "a refused roster has changed the chain");
        return;
    }

    // A new member reads the chain from a file, and must come to the same result.
    let reread = RosterChain::verify_file(&CONSORTIUM, &chain.to_file(), *NOW, &LenientVerifier);
    let reread = reread.expect("an accepted chain verifies as a file");
    assert_eq!(reread.effective().digest(), chain.effective().digest());
    assert_eq!(reread.taken_out_by_twins(), chain.taken_out_by_twins());
}
