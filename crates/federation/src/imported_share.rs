//! An import that is not forwarded has no PUBLISH record, so its RELEASE record stores the origin proof for audits (spec 18.10).

use cresset_protocol::codec;
use cresset_protocol::object::publish_share::PublishShare;
use minicbor::Decode;
use minicbor::bytes::ByteVec;

/// The CBOR map key under which a RELEASE decision table stores an imported object's metadata.
const EXTENSION_KEY: u64 = 1001;

#[derive(Decode)]
#[cbor(map)]
struct DecisionExtensions {
    #[n(1001)]
    share: Option<ByteVec>,
}

/// Appends an imported object's metadata, including its origin proof, to an encoded RELEASE decision table.
pub fn append_imported_share(table: &mut Vec<u8>, share: &PublishShare) {
    // The map has fewer than 23 entries, so its first byte holds their number; this key sorts last.
    if let Some(head) = table.first_mut() {
        *head += 1;
        table.extend([codec::encode(&EXTENSION_KEY), codec::encode(&ByteVec::from(share.to_bytes()))].concat());
    }
}

/// Returns the encoded share that [`append_imported_share`] added to a decision table, if any.
pub fn extract_imported_share(table: &[u8]) -> Option<Vec<u8>> {
    minicbor::decode::<DecisionExtensions>(table).ok()?.share.map(Vec::from)
}
