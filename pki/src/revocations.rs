//! The issuing CA's permanent record of revocations.
//!
//! The published list cannot serve as that record: it drops expired certificates, and lies in a directory that others may write.

use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use minicbor::{Decode, Encode};
use rcgen::RevocationReason;

use crate::authority::CrlEntry;
use crate::error::Result;
use crate::files;

const FILE: &str = "revocations.cbor";
/// The reasons that this program writes, besides `Unspecified`.
const REASONS: [RevocationReason; 4] = [
    RevocationReason::KeyCompromise,
    RevocationReason::AffiliationChanged,
    RevocationReason::Superseded,
    RevocationReason::CessationOfOperation,
];

#[derive(Encode, Decode)]
#[cbor(array)]
struct StoredRevocation {
    #[cbor(n(0), with = "minicbor::bytes")]
    serial: Vec<u8>,
    #[n(1)]
    at: UnixSeconds,
    #[n(2)]
    reason: u32,
}

/// Reads the record in the issuing CA's directory.
pub(crate) fn read(directory: &Path) -> Result<Vec<CrlEntry>> {
    let Some(bytes) = files::read_if_present(&directory.join(FILE), REVOCATION_LIST_BYTES_MAX)? else {
        return Ok(Vec::new());
    };
    let rows: Vec<StoredRevocation> = codec::decode(&bytes, REVOCATION_LIST_BYTES_MAX)?;
    Ok(rows
        .into_iter()
        .map(|row| CrlEntry { serial: row.serial, at: row.at, reason: reason_from_code(row.reason) })
        .collect())
}

pub(crate) fn write(directory: &Path, entries: &[CrlEntry]) -> Result<()> {
    let row =
        |entry: &CrlEntry| StoredRevocation { serial: entry.serial.clone(), at: entry.at, reason: entry.reason as u32 };
    files::write(&directory.join(FILE), &codec::encode(&entries.iter().map(row).collect::<Vec<_>>()))
}

/// The reason with this code of RFC 5280 section 5.3.1.
pub(crate) fn reason_from_code(code: u32) -> RevocationReason {
    REASONS.into_iter().find(|reason| *reason as u32 == code).unwrap_or(RevocationReason::Unspecified)
}
