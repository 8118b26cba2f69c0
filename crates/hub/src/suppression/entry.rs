//! The entries of the suppression list (`protocol-spec/13-withdrawal.md`, 13.6).

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

use super::key::KeyedDigest;
use super::needle::ValueSpelling;

/// The suppression entry for one value, or for one version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct SuppressionEntry {
    #[n(0)]
    pub(super) name: String,
    /// POSIX seconds, and higher with each change. Of two copies of an entry the later one counts.
    #[n(1)]
    pub(super) changed: u64,
    #[n(2)]
    pub(super) content: SuppressedContent,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum SuppressedContent {
    /// A value that was erased for a data subject.
    #[n(0)]
    Erased(#[n(0)] Vec<ValueSpelling>),
    /// A wrong value that was corrected. Other hubs' objects may keep it.
    #[n(1)]
    Corrected(#[n(0)] Vec<ValueSpelling>),
    #[n(2)]
    Withdrawn(#[n(0)] WithdrawnVersionDigests),
    /// An operator allowed it to be published again.
    #[n(3)]
    Allowed,
    /// Evicted to make room for newer entries.
    #[n(4)]
    Evicted,
}

/// A withdrawn version. Its lists are sorted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct WithdrawnVersionDigests {
    #[n(0)]
    pub(super) object: ObjectUuid,
    #[n(1)]
    pub(super) version: ObjectVersion,
    #[n(2)]
    pub(super) class: WithdrawCode,
    #[n(3)]
    pub(super) is_own: bool,
    /// Whether this is the newest version that the withdrawal covers. A correction may legitimately revert to an earlier one.
    #[n(4)]
    pub(super) is_newest: bool,
    /// Digests that each identify a part of the version.
    #[n(5)]
    pub(super) identities: Vec<KeyedDigest>,
    /// For a personal-data withdrawal, digests of the values and texts; otherwise, of the exact content.
    #[n(6)]
    pub(super) content: Vec<KeyedDigest>,
    /// For a personal-data withdrawal, digests of all fields except the title.
    #[n(7)]
    pub(super) details: Vec<KeyedDigest>,
    #[n(8)]
    pub(super) title: Option<KeyedDigest>,
}

impl WithdrawnVersionDigests {
    /// The digests under which the version is indexed.
    pub(super) fn indexed(&self) -> impl Iterator<Item = KeyedDigest> {
        self.identities.iter().chain(&self.content).copied()
    }

    pub(super) fn size(&self) -> usize {
        self.identities.len() + self.content.len() + self.details.len()
    }
}

pub(super) fn name_of_value(digest: KeyedDigest) -> String {
    format!("value/{digest:016x}")
}

/// The common prefix of the entry names of an object's versions.
pub(super) fn name_of_object(object: &ObjectUuid) -> String {
    format!("object/{}/", object.hyphenated())
}

pub(super) fn name_of_version(object: &ObjectUuid, version: ObjectVersion) -> String {
    format!("{}{}", name_of_object(object), version.0)
}
