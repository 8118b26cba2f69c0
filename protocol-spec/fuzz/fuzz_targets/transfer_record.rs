#![no_main]

mod seeds;
mod transfer_vector;

use std::sync::LazyLock;

use cresset_federation::{TransferAudit, TransferShare};
use libfuzzer_sys::fuzz_target;
use transfer_vector::bytes;

static HONEST: LazyLock<(TransferShare, TransferAudit)> = LazyLock::new(|| {
    let share = TransferShare::decode(&bytes("/record/share")).expect("a share");
    let audit = TransferAudit::decode_and_verify(&bytes("/record/audit"), &share).expect("its audit part");
    (share, audit)
});

fuzz_target!(init: seeds::write("transfer_record", &[bytes("/record/share"), bytes("/record/audit")]), |data: &[u8]| {
    if let Ok(share) = TransferShare::decode(data) {
        assert_eq!(TransferShare::decode(&share.to_bytes()), Ok(share));
    }
    if let Ok(audit) = TransferAudit::decode_and_verify(data, &HONEST.0) {
        assert_eq!(audit, HONEST.1);
    }
});
