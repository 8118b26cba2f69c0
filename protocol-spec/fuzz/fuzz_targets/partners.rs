#![no_main]

mod seeds;
mod transfer_vector;

use cresset_federation::{Partners, ReceiverKey};
use libfuzzer_sys::fuzz_target;
use transfer_vector::{bytes, text};

fn all_seeds() -> Vec<Vec<u8>> {
    // A map with the key 1000 alone.
    let body = [vec![0xa1, 0x19, 0x03, 0xe8], bytes("/partners")].concat();
    vec![body, text("/receiver/key_file").into()]
}

fuzz_target!(init: seeds::write("partners", &all_seeds()), |data: &[u8]| {
    if let Ok(partners) = Partners::from_roster_body(data) {
        let again = partners.replace_in_roster_body(data).expect("partners can be appended to a map");
        assert_eq!(Partners::from_roster_body(&again), Ok(partners));
    }
    if let Ok(key) = ReceiverKey::parse(&String::from_utf8_lossy(data)) {
        assert_eq!(ReceiverKey::parse(&key.to_text()), Ok(key));
    }
});
