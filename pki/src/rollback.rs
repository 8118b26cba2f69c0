//! Rollback protection: records the newest roster that a key holder has used. An older chain could otherwise get a removed hub
//! certified, or a version signed by former officers.
//!
//! If the record is lost, protection restarts with the next chain. If it is edited, valid chains may be rejected or old ones
//! accepted.

use cresset_protocol::codec;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use cresset_protocol::membership::RosterChain;
use minicbor::{Decode, Encode};

use crate::error::{PkiError, Result};
use crate::files;
use crate::keyholder::Keyholder;

const FILE: &str = "newest-roster.cbor";
const BYTES_MAX: usize = 64;

#[derive(Encode, Decode)]
#[cbor(array)]
struct NewestRosterRecord {
    #[n(0)]
    version: RosterVersion,
    #[n(1)]
    digest: RosterDigest,
}

/// Rejects a chain that lacks the recorded roster, and records a newer one.
pub(crate) fn reject_rollback_and_record_version(holder: &Keyholder, chain: &RosterChain) -> Result<()> {
    let path = holder.directory.join(FILE);
    let current = chain.current();
    if let Some(bytes) = files::read_if_present(&path, BYTES_MAX)? {
        let NewestRosterRecord { version, digest } = codec::decode(&bytes, BYTES_MAX)?;
        let offered =
            chain.version(version).ok_or(PkiError::OldChain { known: version, offered: current.version() })?;
        if chain.by_digest(&digest).is_none() {
            return Err(PkiError::OtherHistory { version, known: digest, offered: offered.digest(), note: path });
        }
        if version == current.version() {
            return Ok(());
        }
    }
    let newest = NewestRosterRecord { version: current.version(), digest: current.digest() };
    files::write_secret(&path, &codec::encode(&newest))
}
