#![no_main]

mod seeds;
mod transfer_vector;

use libfuzzer_sys::fuzz_target;
use transfer_vector::{HONEST, plaintext, read};

fuzz_target!(init: seeds::write("transfer", &[plaintext()]), |data: &[u8]| {
    let chain = data.len().is_multiple_of(2).then_some(&HONEST.chain);
    // Without the sender's keys, any file that verifies must have the original content.
    let Ok(transfer) = read(data, chain) else { return };
    assert_eq!((transfer.number, transfer.digest), (HONEST.number, HONEST.digest));
    assert_eq!((&transfer.withdrawals, transfer.objects.len()), (&HONEST.withdrawals, HONEST.objects.len()));
    for (object, honest) in transfer.objects.iter().zip(&HONEST.objects) {
        assert_eq!((&object.share, &object.view, &object.origin), (&honest.share, &honest.view, &honest.origin));
    }
});
