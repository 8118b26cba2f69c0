//! The entries of the suppression list (`protocol-spec/13-withdrawal.md`, 13.6).

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

use super::matcher::{KeyedDigest, ValueSpelling};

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
    /// For a personal-data withdrawal, how the next version differs. `None` until this hub has one.
    #[n(9)]
    pub(super) correction: Option<Correction>,
    /// Whether this hub withdrew it to erase a value, which has an entry of its own. Absent in entries of 0.4 and earlier.
    #[n(10)]
    pub(super) has_listed_value: Option<bool>,
    /// Whether a restore had lost some or all of this own version, so that the digests do not cover it.
    #[n(11)]
    pub(super) is_incomplete: Option<bool>,
    /// For the newest own version, unless the class is `error`: the lowest digests of its values, by which an edited
    /// list is recognised.
    #[n(12)]
    pub(super) sample: Option<Vec<KeyedDigest>>,
}

/// The first version that this hub has after a personal-data withdrawal, compared with one withdrawn version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Correction {
    #[n(0)]
    pub(super) version: ObjectVersion,
    /// The size of the copy that was compared. A fuller view of the same version may follow.
    #[n(1)]
    pub(super) units: u64,
    /// The identities and content that may have been the reason for the withdrawal, sorted.
    #[n(2)]
    pub(super) left_out: Vec<KeyedDigest>,
    /// `false` if `left_out` may also have what ordinary versions in between have dropped.
    #[n(3)]
    pub(super) is_exact: bool,
}

impl SuppressionEntry {
    /// Its content, if it is about a version that was withdrawn for personal data.
    pub(super) fn as_personal_withdrawal(&self) -> Option<&WithdrawnVersionDigests> {
        match &self.content {
            SuppressedContent::Withdrawn(withdrawn) if withdrawn.is_personal_data_withdrawal() => Some(withdrawn),
            _ => None,
        }
    }
}

impl WithdrawnVersionDigests {
    pub(super) fn is_personal_data_withdrawal(&self) -> bool {
        self.class.0 == WithdrawReason::PersonalData
    }

    /// Whether it has more than the digest of the object's UUID.
    pub(super) fn has_content_digests(&self) -> bool {
        self.digest_count() > 1
    }

    /// The digests under which the version is indexed.
    pub(super) fn indexed_digests(&self) -> impl Iterator<Item = KeyedDigest> {
        self.identities.iter().chain(&self.content).copied()
    }

    pub(super) fn digest_count(&self) -> usize {
        let left_out = self.correction.as_ref().map_or(0, |correction| correction.left_out.len());
        self.identities.len() + self.content.len() + self.details.len() + left_out
    }
}

pub(super) fn value_entry_name(digest: KeyedDigest) -> String {
    format!("value/{digest:016x}")
}

/// The common prefix of the entry names of an object's versions.
pub(super) fn object_entry_prefix(object: &ObjectUuid) -> String {
    format!("object/{}/", object.hyphenated())
}

pub(super) fn version_entry_name(object: &ObjectUuid, version: ObjectVersion) -> String {
    format!("{}{}", object_entry_prefix(object), version.0)
}
