//! The values that accounts have reported as false positives. A report outlives its attribute, and so has only keyed hashes of them.
//!
//! Each organisation has one row, so that a request costs the journal the same for any number of reports.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use super::reported::SightingAuthority;
use crate::catalog::ValueLocator;
use crate::tables::Table;

const REPORTS: &str = "of/";
/// Changes with every row, so that each process knows when its cache is outdated.
const REVISION: &str = "revision";
/// The reported values that are kept for one organisation. Further reports count only while their attribute is served.
const VALUES_MAX: usize = 20_000;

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
