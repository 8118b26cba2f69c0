//! The newest roster that a key holder has worked with. Whoever hands over an older chain would have a hub certified that is long
//! removed, or a version signed by officers who have no seat any more.
//!
//! Lost: the guard begins anew with the next chain. Edited: right chains are refused, or old ones are not.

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
struct Newest {
    #[n(0)]
    version: RosterVersion,
    #[n(1)]
    digest: RosterDigest,
}

/// Refuses a chain without the newest version that this key holder knows, and notes a newer one.
pub(crate) fn check(holder: &Keyholder, chain: &RosterChain) -> Result<(), PkiError> {
    let path = holder.directory.join(FILE);
    let current = chain.current();
    match files::read(&path, BYTES_MAX) {
        Ok(bytes) => {
            let known: Newest = codec::decode(&bytes, BYTES_MAX)?;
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
        // Only a note that is surely absent is none.
        Err(PkiError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let newest = Newest { version: current.version(), digest: current.digest() };
    files::write_secret(&path, &codec::encode(&newest))
}
