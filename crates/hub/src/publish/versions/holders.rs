//! Finds out from the release records which version of a local object each hub was last given.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::MarkingClass;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use minicbor::{Decode, Encode};

use crate::catalog::ownership::{Recipients, load_recipients};
use crate::catalog::{Catalog, lineage};
use crate::publish::Publisher;
use crate::publish::derived::load_container_class;
use crate::tables::Table;

/// The hubs that were given one version, and no later one.
pub(in crate::publish) struct VersionHolders {
    pub(in crate::publish) version: ObjectVersion,
    /// The class of its top-level unit.
    pub(in crate::publish) class: MarkingClass,
    pub(in crate::publish) hubs: BTreeSet<HubId>,
    /// False if it was withdrawn or has expired, so that they have stopped serving it.
    pub(in crate::publish) is_served: bool,
}

/// Groups these hubs by the newest version that each was given. `records` and the result are oldest first.
pub(in crate::publish) fn group_by_newest_version(
    service: &Publisher,
    records: &[ObjectRecord],
    mut hubs: BTreeSet<HubId>,
) -> Result<Vec<VersionHolders>, StoreError> {
    let Some(newest) = records.last() else { return Ok(Vec::new()) };
    if hubs.is_empty() {
        return Ok(Vec::new());
    }
    let pruned = PrunedEditions::load_and_update_cache(&service.catalog, &newest.object.uuid, records)?;

    // Go from newest to oldest, and take each hub out of `hubs` at the first version that it was given.
    let mut by_version = BTreeMap::new();
    for record in records.iter().rev().filter(|record| pruned.may_be_any_hubs_newest(record.object.version)) {
        // Move those of `hubs` that were given a copy into the group of its version.
        let version = record.object.version;
        for release in load_releases(&service.catalog, record)? {
            let recipients: Vec<HubId> = release.hubs.into_iter().filter(|hub| hubs.remove(hub)).collect();
            if recipients.is_empty() {
                continue;
            }

            let is_served = is_served_by_holders(service, record, &release.class)?;
            let holders = VersionHolders { version, class: release.class, hubs: BTreeSet::new(), is_served };
            by_version.entry(version).or_insert(holders).hubs.extend(recipients);
        }

        if hubs.is_empty() {
            break;
        }
    }
    Ok(by_version.into_values().collect())
}

/// The recipients of one release, and the class of its top-level unit.
struct Release {
    class: MarkingClass,
    hubs: Vec<HubId>,
}

/// The releases of a local copy. If their records are lost, its known views stand in for them.
fn load_releases(catalog: &Catalog, record: &ObjectRecord) -> Result<Vec<Release>, StoreError> {
    let mut releases = Vec::new();
    match load_recipients(catalog, record)? {
        Recipients::Recorded(tables) => {
            for table in tables {
                let class = table.container_marking().cloned();
                let hubs = table.groups_of_recipients().into_values().flatten().collect();
                releases.extend(class.map(|class| Release { class, hubs }));
            }
        }
        Recipients::Unknown(known) => {
            releases.extend(
                load_container_class(catalog, record)?.map(|class| Release { class, hubs: Vec::from_iter(known) }),
            );
        }
    }
    Ok(releases)
}

/// A local copy that was pruned, hidden or lost has the status of a withdrawn one, although nothing has changed for its holders.
fn is_served_by_holders(service: &Publisher, record: &ObjectRecord, class: &MarkingClass) -> Result<bool, StoreError> {
    if class.destroy_by.is_some_and(|time| time <= service.log.now()) {
        return Ok(false);
    }
    if record.standing != ObjectStatus::Withdrawn {
        return Ok(true);
    }
    Ok(!lineage::was_withdrawn(&service.store, record)?)
}

/// A cache of the recipients of a feed's pruned editions, so that an edition does not read the records of thousands before it.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct PrunedEditions {
    /// The last edition that it covers.
    #[n(0)]
    last: Option<ObjectVersion>,
    #[n(1)]
    newest: BTreeMap<HubId, ObjectVersion>,
}

impl PrunedEditions {
    /// Loads the cache of a feed, and adds the editions that were pruned since it was saved. `records` are oldest
    /// first.
    fn load_and_update_cache(
        catalog: &Catalog,
        feed: &ObjectUuid,
        records: &[ObjectRecord],
    ) -> Result<Self, StoreError> {
        let Some(last_pruned) = catalog.last_pruned_version(feed)? else { return Ok(Self::default()) };

        // A missing or damaged cache is rebuilt from the start.
        let rows = Table::PrunedEditionHolders.open(&catalog.store);
        let mut cache: Self = rows.get_cbor_if_readable(feed.hyphenated())?.unwrap_or_default();
        if cache.last >= Some(last_pruned) {
            return Ok(cache);
        }

        // Add the recipients of the editions up to `last_pruned` that the cache lacks.
        for record in records {
            let version = record.object.version;
            if Some(version) <= cache.last || version > last_pruned {
                continue;
            }
            for release in load_releases(catalog, record)? {
                cache.newest.extend(release.hubs.into_iter().map(|hub| (hub, version)));
            }
        }
        cache.last = Some(last_pruned);

        if !catalog.store.is_read_only() {
            rows.set_cbor(feed.hyphenated(), &cache)?;
        }
        Ok(cache)
    }

    /// Whether this can be the newest version that some hub was given.
    fn may_be_any_hubs_newest(&self, version: ObjectVersion) -> bool {
        Some(version) > self.last || self.newest.values().any(|newest| *newest == version)
    }
}
