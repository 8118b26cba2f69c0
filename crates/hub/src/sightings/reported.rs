//! How this hub keeps sightings, with who reported them, and the values that accounts have reported as false positives.
//!
//! Such a report outlives its attribute, and so has only keyed hashes of the values. Each organisation has one row, so
//! that a request costs the journal the same for any number of reports.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::sightings::{NewSighting, SightingName};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use crate::access::AccountId;
use crate::catalog::ValueLocator;
use crate::membership::MembershipSnapshot;
use crate::tables::Table;

/// The size limit of an encoded sighting. Its marking is the largest part.
const ROW_BYTES_MAX: usize = 1 << 20;

const REPORTS: &str = "of/";
/// Changes with every row, so that each process knows when its cache is outdated.
const REVISION: &str = "revision";
/// The reported values that are kept for one organisation. Further reports count only while their attribute is served.
const VALUES_MAX: usize = 20_000;

/// A sighting and where it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedSighting {
    pub sighting: Sighting,
    /// When it was stored at this hub.
    pub stored: UnixSeconds,
    /// Who reported it.
    pub reporter: SightingReporter,
    /// Whom it applies to, if it reports a false positive or an expiry.
    pub authority: SightingAuthority,
    /// The leaf with which another hub sent it.
    pub leaf: Option<(LogId, LeafIndex)>,
}

/// The accounts for which a false-positive or expiry sighting excludes a value from detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum SightingAuthority {
    /// Nobody: the sighting comes from another hub, or was relayed by a server for its users.
    #[n(0)]
    None,
    /// The reporter's organisation.
    #[n(1)]
    Organisation,
    /// Every account: the hub's own organisation reported it.
    #[n(2)]
    Hub,
}

/// Who reported a sighting.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum SightingReporter {
    /// An account of this hub.
    #[n(0)]
    Account {
        /// Its pseudonym.
        #[n(0)]
        account: AccountId,
        #[n(1)]
        organisation: ObjectUuid,
        /// The organisation's name for the sensor or source. It has no marking, so it never leaves this hub.
        #[n(2)]
        source: String,
    },
    /// Another hub, or this one before it lost its disk.
    #[n(1)]
    Hub {
        #[n(0)]
        hub: HubId,
        /// The marking that the hub gave the sighting.
        #[n(1)]
        marking: Marking,
        /// Whether the hub forwarded a third hub's report.
        #[n(2)]
        is_passed_on: bool,
    },
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct StoredSightingRow {
    #[n(0)]
    uuid: ObjectUuid,
    #[n(1)]
    event: ObjectUuid,
    #[n(2)]
    attribute: ObjectUuid,
    #[n(3)]
    seen: UnixSeconds,
    #[n(4)]
    kind: u8,
    #[n(5)]
    stored: UnixSeconds,
    #[n(6)]
    reporter: SightingReporter,
    /// Absent in rows of version 0.2.
    #[n(7)]
    authority: Option<SightingAuthority>,
    /// Absent in rows of releases up to 0.4.0.
    #[n(8)]
    leaf: Option<(LogId, LeafIndex)>,
}

impl ReportedSighting {
    /// Whether a quarantine of its reporter sets it aside.
    pub(super) fn is_quarantined(&self, membership: &MembershipSnapshot) -> bool {
        let SightingReporter::Hub { hub, .. } = &self.reporter else { return false };
        let Some(quarantine) = membership.quarantine_of(hub) else { return false };
        match &self.leaf {
            Some((log, index)) => quarantine.covers(log, *index),
            None => self.stored >= quarantine.since,
        }
    }

    pub(super) fn to_new_sighting(&self) -> NewSighting {
        let Sighting { uuid, event, attribute, seen, kind } = self.sighting;
        let stored = self.stored;
        let reporter = self.reporter.clone();
        let authority = Some(self.authority);
        let row = StoredSightingRow {
            uuid,
            event,
            attribute,
            seen,
            kind: kind.number(),
            stored,
            reporter,
            authority,
            leaf: self.leaf,
        };

        let reporter = match &self.reporter {
            // False positives and expiries get a separate quota, so that an organisation's sensors cannot evict them.
            SightingReporter::Account { organisation, .. } if kind != SightingKind::Seen => {
                organisation.0.map(|byte| !byte)
            }
            SightingReporter::Account { organisation, .. } => organisation.0,
            SightingReporter::Hub { hub, .. } => hub.0,
        };
        NewSighting { name: self.name(), reporter, seen, sighting: codec::encode(&row) }
    }

    pub(super) fn from_row(bytes: &[u8]) -> Result<Self, StoreError> {
        let inconsistent = || StoreError::Inconsistent { what: "sighting" };
        let row = codec::decode::<StoredSightingRow>(bytes, ROW_BYTES_MAX).map_err(|_| inconsistent())?;
        let StoredSightingRow { uuid, event, attribute, seen, kind, stored, reporter, authority, leaf } = row;
        let kind = SightingKind::of_number(kind).ok_or_else(inconsistent)?;

        // Rows of version 0.2 have no authority.
        let authority = authority.unwrap_or(match reporter {
            SightingReporter::Account { .. } => SightingAuthority::Organisation,
            SightingReporter::Hub { .. } => SightingAuthority::None,
        });
        Ok(Self { sighting: Sighting { uuid, event, attribute, seen, kind }, stored, reporter, authority, leaf })
    }

    /// Its name in the store.
    pub fn name(&self) -> SightingName {
        SightingName { event: self.sighting.event, uuid: self.sighting.uuid }
    }
}

/// One value of one report.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct FalsePositive {
    #[n(0)]
    pub(super) sighting: ObjectUuid,
    #[n(1)]
    pub(super) event: ObjectUuid,
    #[n(2)]
    pub(super) organisation: ObjectUuid,
    #[n(3)]
    pub(super) authority: SightingAuthority,
    #[n(4)]
    pub(super) reported: UnixSeconds,
    /// With `stored` and `marking`, what policy needs to decide who could see the attribute.
    #[n(5)]
    pub(super) origin: HubId,
    #[n(6)]
    pub(super) stored: UnixSeconds,
    #[n(7)]
    pub(super) marking: Marking,
    #[n(8)]
    pub(super) digest: u64,
    #[n(9)]
    pub(super) locator: ValueLocator,
}

/// All reports at one time.
#[derive(Default)]
pub(super) struct FalsePositiveIndex {
    pub(super) revision: Option<Vec<u8>>,
    pub(super) by_digest: HashMap<u64, Vec<FalsePositive>>,
}

pub(super) struct FalsePositiveStore {
    store: Arc<Store>,
    cached: Mutex<Arc<FalsePositiveIndex>>,
    writing: Mutex<()>,
}

impl FalsePositiveStore {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self { store, cached: Mutex::default(), writing: Mutex::default() }
    }

    pub(super) fn load_index(&self) -> Result<Arc<FalsePositiveIndex>, StoreError> {
        let rows = Table::FalsePositives.open(&self.store);
        let revision = rows.get(REVISION)?;
        let mut cached = self.cached.lock();
        if cached.revision == revision {
            return Ok(cached.clone());
        }

        let mut index = FalsePositiveIndex { revision, by_digest: HashMap::new() };
        for reports in rows.list_cbor::<Vec<FalsePositive>>(REPORTS)? {
            for report in reports {
                index.by_digest.entry(report.digest).or_default().push(report);
            }
        }
        *cached = Arc::new(index);
        Ok(cached.clone())
    }

    pub(super) fn add(&self, reports: Vec<FalsePositive>) -> Result<(), StoreError> {
        let mut by_organisation = BTreeMap::<ObjectUuid, Vec<FalsePositive>>::new();
        for report in reports {
            by_organisation.entry(report.organisation).or_default().push(report);
        }

        for (organisation, added) in by_organisation {
            self.update_reports(&organisation, |stored| {
                let room = VALUES_MAX.saturating_sub(stored.len());
                if added.len() > room {
                    tracing::warn!(
                        organisation = organisation.hyphenated(),
                        "too many false positives: new ones end with their attribute; delete old ones, or use `cresset blocklist benign add`"
                    );
                }
                stored.extend(added.into_iter().take(room));
                stored.sort_by_key(|report| (report.sighting, report.digest));
                stored.dedup_by_key(|report| (report.sighting, report.digest));
            })?;
        }
        Ok(())
    }

    /// Removes all values of a report.
    pub(super) fn remove(&self, report: &FalsePositive) -> Result<(), StoreError> {
        self.update_reports(&report.organisation, |kept| kept.retain(|other| other.sighting != report.sighting))
    }

    fn update_reports(
        &self,
        organisation: &ObjectUuid,
        edit: impl FnOnce(&mut Vec<FalsePositive>),
    ) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let rows = Table::FalsePositives.open(&self.store);
        let name = format!("{REPORTS}{}", organisation.hyphenated());
        let before = rows.get(&name)?;

        let mut reports =
            before.as_deref().map(|row| Table::FalsePositives.decode_cbor(row)).transpose()?.unwrap_or_default();
        edit(&mut reports);
        let after = (!reports.is_empty()).then(|| codec::encode(&reports));
        if after == before {
            return Ok(());
        }

        let revision = uuid::Uuid::new_v4().as_bytes().to_vec();
        rows.commit_changes([(REVISION.to_owned(), Some(revision)), (name, after)])
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::Tlp;

    use super::*;

    #[test]
    fn what_was_reported_reads_back() {
        let sighting = Sighting {
            uuid: ObjectUuid([1; 16]),
            event: ObjectUuid([2; 16]),
            attribute: ObjectUuid([3; 16]),
            seen: UnixSeconds(4),
            kind: SightingKind::Expired,
        };
        let account = AccountId::generate().unwrap();
        for reporter in [
            SightingReporter::Account { account, organisation: ObjectUuid([5; 16]), source: "sensor".to_owned() },
            SightingReporter::Hub { hub: HubId([6; 16]), marking: Marking::new(Tlp::Green), is_passed_on: true },
        ] {
            let reported = ReportedSighting {
                sighting,
                stored: UnixSeconds(7),
                reporter,
                authority: SightingAuthority::Hub,
                leaf: Some((LogId([8; 32]), LeafIndex(9))),
            };
            assert_eq!(ReportedSighting::from_row(&reported.to_new_sighting().sighting).unwrap(), reported);
        }
        assert!(matches!(ReportedSighting::from_row(b"x"), Err(StoreError::Inconsistent { what: "sighting" })));
    }
}
