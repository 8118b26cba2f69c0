#![no_main]

#[path = "../../../audit/tests/support/mod.rs"]
mod support;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| support::mutation::check_bundle(data, cresset_audit::replay::replay));
