//! Records which versions and parts of an object a transfer has delivered. The record holds no content.

use cresset_policy::Obligation;
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectVersion;
use minicbor::{Decode, Encode};

use crate::access::grant::ReadGrant;
use crate::access::handle::ObjectHandle;

const VERSIONS_MAX: usize = 32;

/// Describes which parts of a version are transferred. Equal disclosures have equal content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TransferDisclosure {
    #[n(0)]
    pub version: ObjectVersion,
    /// The digest of each marking class that is shown, with one bit for each of its redaction obligations. Ascending.
    #[n(1)]
    classes: Vec<(u64, u32)>,
    /// The digest of the victims within the account's assets; `None` if no victim is filtered out.
    #[n(2)]
    victims: Option<u64>,
    /// Distinguishes the copies of the version that partial erasures have created.
    #[n(3)]
    pub(super) redaction: Option<u64>,
    /// Number of units in this hub's copy. A more complete copy may arrive later.
    #[n(4)]
    units: u64,
}

/// The versions of an object that have been transferred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DeliveredVersions {
    /// The most recent versions, ascending.
    #[n(0)]
    versions: Vec<ObjectVersion>,
    /// The last transferred disclosure, unless it has been withdrawn.
    #[n(1)]
    pub live: Option<TransferDisclosure>,
}

impl TransferDisclosure {
    pub(super) fn from_grant(handle: &ObjectHandle, grant: &ReadGrant) -> Self {
        let mut classes = Vec::new();
        for (class, obligations) in grant.profile.summary.classes.iter().zip(&grant.verdict) {
            let Some(obligations) = obligations else { continue };
            let bits = obligations.iter().map(|obligation: &Obligation| 1_u32 << (*obligation as u32)).sum::<u32>();
            classes.push((truncate_digest(domain::NATIVE.digest(&[&class.to_bytes()])), bits));
        }
        classes.sort_unstable();

        Self {
            version: handle.object.version,
            classes,
            victims: grant.victim_filter_digest().map(truncate_digest),
            redaction: handle.redaction_id(),
            units: handle.units,
        }
    }

    /// A placeholder for a version whose transfer is recorded only in the log. It never equals the disclosure of an offer.
    pub fn placeholder(version: ObjectVersion) -> Self {
        Self { version, ..Self::default() }
    }

    /// Whether this disclosure may omit data that `earlier`, a disclosure of the same version, included.
    pub(super) fn is_narrower_than(&self, earlier: &Self) -> bool {
        let is_still_shown = |(class, before): &(u64, u32)| {
            let position = self.classes.binary_search_by_key(class, |(class, _)| *class).ok();
            position.and_then(|at| self.classes.get(at)).is_some_and(|(_, now)| now & !before == 0)
        };
        let has_other_victims = self.victims.is_some() && self.victims != earlier.victims;
        has_other_victims || self.units < earlier.units || !earlier.classes.iter().all(is_still_shown)
    }
}

impl DeliveredVersions {
    pub fn record_transfer(&mut self, disclosure: TransferDisclosure) {
        if let Err(position) = self.versions.binary_search(&disclosure.version) {
            self.versions.insert(position, disclosure.version);
        }
        if self.versions.len() > VERSIONS_MAX {
            self.versions.remove(0);
        }
        self.live = Some(disclosure);
    }

    /// Whether no version has been transferred.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    pub(super) fn newest(&self) -> Option<ObjectVersion> {
        self.versions.last().copied()
    }

    /// Whether a version was transferred. Returns `true` for versions that are too old to be tracked.
    pub fn may_include_version(&self, version: ObjectVersion) -> bool {
        let is_forgotten = self.versions.len() == VERSIONS_MAX && self.versions.first() > Some(&version);
        is_forgotten || self.versions.contains(&version)
    }
}

fn truncate_digest(digest: [u8; 32]) -> u64 {
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
