#![no_main]

mod seeds;
mod vectors;

use cresset_protocol::object::coarser::CoarserForm;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("coarser", &read_seeds()), |token: &str| {
    for form in CoarserForm::ALL {
        let Some(coarser) = form.of(token) else { continue };
        assert!(form.fits(token, &coarser));
        // Coarsening is idempotent, or no longer applies to its own result.
        assert!(form.of(&coarser).is_none_or(|again| again == coarser));
    }
});

fn read_seeds() -> Vec<Vec<u8>> {
    let vector = vectors::parse(include_str!("../../vectors/coarser.json"));
    let cases = vector["cases"].as_array().expect("a list");
    cases.iter().map(|case| case["value"].as_str().expect("a token").into()).collect()
}
