//! What an officer last fetched from the issuing service. It is verified on each use, like a file in the exchange folder.
//!
//! If the file is lost or damaged, the next fetch replaces it.

use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::packet::{PACKET_FILE_BYTES_MAX, Packet};
use minicbor::{Decode, Encode};

use crate::error::Result;
use crate::files;

pub(crate) const FETCHED_FILE: &str = "fetched.cbor";

#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct Fetched {
    #[n(0)]
    pub(crate) at: UnixSeconds,
    #[n(1)]
    pub(crate) parts: Packet,
    /// When each hub last signed a call, as the service claims.
    #[n(2)]
    pub(crate) last_calls: Vec<(HubId, UnixSeconds)>,
}

impl Fetched {
    pub(crate) fn load() -> Option<Self> {
        files::read_cbor(Path::new(FETCHED_FILE), PACKET_FILE_BYTES_MAX).ok()
    }

    pub(crate) fn save(&self) -> Result<()> {
        files::write(Path::new(FETCHED_FILE), &codec::encode(self))
    }
}
