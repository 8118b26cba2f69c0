#![no_main]

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::associate::CheckedAssociate;
use cresset_protocol::membership::contacts::{ContactCard, ContactDirectory, SealedContactDirectory};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let _ = CheckedAssociate::read(data, &ConsortiumId([1; 32]), UnixSeconds(1_790_000_000));
    let _ = SealedContactDirectory::from_bytes(data);
    let _ = ContactDirectory::from_bytes(data);
    if let Ok(card) = ContactCard::from_bytes(data) {
        assert_eq!(ContactCard::from_bytes(&card.to_bytes()), Ok(card));
    }
});
