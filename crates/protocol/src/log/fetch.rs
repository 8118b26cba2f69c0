//! The record that a hub was served the content of an attachment (`protocol-spec/20-attachments.md`).

use minicbor::{Decode, Encode};

use crate::codec::{self, CodecError};
use crate::ids::{HubId, ObjectUuid};
use crate::limits::SHARE_BYTES_MAX;
use crate::log::kinds::{KindTag, RecordKind};
use crate::suite::Suite;

/// The Fetch record, which an attachment's origin logs before it first sends the content to a hub.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct FetchShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Fetch.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// The attachment's manifest.
    #[n(2)]
    pub object: ObjectUuid,
    /// The hub that is served.
    #[n(3)]
    pub hub: HubId,
}

super::private::share_bytes! { FetchShare: SHARE_BYTES_MAX; }
