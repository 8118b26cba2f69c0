#![no_main]

use cresset_protocol::object::coarser::CoarserForm;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|token: &str| {
    for form in CoarserForm::ALL {
        let Some(coarser) = form.of(token) else { continue };
        assert!(form.fits(token, &coarser));
        // Coarsening is idempotent, or no longer applies to its own result.
        assert!(form.of(&coarser).is_none_or(|again| again == coarser));
    }
});
