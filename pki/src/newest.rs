//! Rollback protection: records the newest roster that a key holder has used. An older chain could otherwise get a removed hub
//! certified, or a version signed by former officers.
//!
//! If the record is lost, protection restarts with the next chain. If it is edited, valid chains may be rejected or old ones
//! accepted.

use std::io::ErrorKind;

use cresset_protocol::codec;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use cresset_protocol::membership::RosterChain;
use minicbor::{Decode, Encode};

use crate::error::PkiError;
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
pub(crate) fn check(holder: &Keyholder, chain: &RosterChain) -> Result<(), PkiError> {
    let path = holder.directory.join(FILE);
    let current = chain.current();
    match files::read(&path, BYTES_MAX) {
        Ok(bytes) => {
            let known: NewestRosterRecord = codec::decode(&bytes, BYTES_MAX)?;
            let Some(offered) = chain.version(known.version) else {
                return Err(PkiError::OldChain { known: known.version, offered: current.version() });
            };
            if chain.by_digest(&known.digest).is_none() {
                let version = known.version;
                let known = known.digest;
                let offered = offered.digest();
                return Err(PkiError::OtherHistory { version, known, offered, note: path });
            }
            if known.version == current.version() {
                return Ok(());
            }
        }
        // Only a missing file counts as "no record"; any other error is fatal.
        Err(PkiError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let newest = NewestRosterRecord { version: current.version(), digest: current.digest() };
    files::write_secret(&path, &codec::encode(&newest))
}
