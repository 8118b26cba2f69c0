//! The KEYGRANT record, which describes an audience (the hubs that share one key) to its members.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use crate::ids::{AudienceId, GrantSerial, HubId, RosterVersion, UnixSeconds};
use crate::leaves::kinds::{KindTag, RecordKind};

/// The record of a KEYGRANT leaf, which distributes an audience key. Only that audience can read it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct KeyGrantShare {
    /// The record kind, always KEYGRANT.
    #[n(0)]
    pub kind: KindTag<{ RecordKind::KeyGrant.code() }>,
    /// Suite code.
    #[n(1)]
    pub suite: u16,
    #[n(2)]
    pub audience: AudienceId,
    #[n(3)]
    pub serial: GrantSerial,
    /// Roster version against which the members were chosen.
    #[n(4)]
    pub roster_version: RosterVersion,
    /// The audience's members, including the origin. Complaints are sent to these hubs.
    #[n(5)]
    pub members: BTreeSet<HubId>,
    /// The origin encrypts nothing under the key from this time on.
    #[n(6)]
    pub use_until: UnixSeconds,
    /// Audience that this one replaces, if it is a rotation.
    #[n(7)]
    pub replaces: Option<AudienceId>,
}

impl KeyGrantShare {
    /// Largest encoding: 256 members of 17 bytes and the fixed fields.
    pub const BYTES_MAX: usize = 5 << 10;
}
