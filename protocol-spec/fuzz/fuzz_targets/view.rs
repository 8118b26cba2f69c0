#![no_main]

use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::view::verify;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|parts: (&[u8], &[u8])| {
    let Ok(share) = PublishShare::from_bytes(parts.0) else { return };
    drop(verify(parts.1, &share));
});
