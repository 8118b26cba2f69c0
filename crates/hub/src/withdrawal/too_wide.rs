//! A new version with a stricter marking withdraws the copies of earlier versions that are now too wide.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::withdrawal::Update;

use super::{Class, Order, Withdrawals, cascade};
use crate::catalog::ChangeKind;
use crate::catalog::lineage::Source;
use crate::catalog::ownership::{own_versions, release_table};
use crate::catalog::views::in_planned_order;
use crate::error::ServiceError;

/// The position in the change feed up to which new versions were examined.
const FEED: &str = "withdrawal/stricter-feed";
const FEED_PAGE: usize = 1_024;
/// Lets changes gather, so that a bulk import is examined in pages.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);

/// Examines each own version as it is stored, for as long as the node runs.
pub async fn withdraw_too_wide(service: Arc<Withdrawals>) {
    let mut changes = service.publisher.catalog.subscribe();
    loop {
        match tokio::task::block_in_place(|| service.examine_new_versions()) {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => {
                // The catalog, which sends, lives as long as this service.
                let _ = changes.changed().await;
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                tracing::warn!(%error, "new versions cannot be compared with earlier ones yet");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

impl Withdrawals {
    /// Returns whether there are more.
    pub(super) fn examine_new_versions(&self) -> Result<bool, ServiceError> {
        let catalog = &self.publisher.catalog;
        // What was published before the upgrade is not withdrawn behind the operator's back.
        let Some(after) = self.feed_position(FEED)? else {
            self.set_feed_position(FEED, catalog.head()?)?;
            return Ok(false);
        };
        let page = catalog.changes(after, FEED_PAGE)?;
        let stored = page.items.iter().filter(|change| change.kind == ChangeKind::Stored).map(|change| &change.record);
        let mut own = stored.filter(|record| record.standing == ObjectStatus::Own);
        let _prefetch = catalog.store.prefetch_records(own.clone().map(|record| record.object.uuid));
        own.try_for_each(|record| self.examine(record))?;
        if page.next != after {
            self.set_feed_position(FEED, page.next)?;
        }
        Ok(page.more)
    }

    fn examine(&self, new: &ObjectRecord) -> Result<(), ServiceError> {
        let (uuid, version) = (new.object.uuid, new.object.version);
        let mut earlier = own_versions(&self.publisher.catalog, &uuid)?;
        earlier.retain(|record| record.object.version < version && record.standing == ObjectStatus::Own);
        let previous = earlier.last().map(|record| record.object.version);
        let mut hubs = BTreeSet::new();
        for old in earlier.iter().filter(|record| Some(record.object.version) == previous) {
            hubs.extend(self.too_wide(old, new)?);
        }
        if hubs.is_empty() {
            return Ok(());
        }
        let mut views = self.publisher.catalog.views_of_all(&earlier)?;
        views.retain(|view| !view.hubs.is_disjoint(&hubs));
        // The own copies stay and get no case, but what is derived from them may be too wide as well.
        let mut update = Update::default();
        for view in &views {
            let source = Source { uuid, version: view.version, origin: self.log.me };
            cascade::queue(&source, Class::SourceProtection, &mut update);
        }
        self.store.update(update)?;
        self.cascading.notify_one();
        let reason = format!("version {version} has a stricter marking");
        let order = Order { uuid, class: Class::SourceProtection, reason, by: "a stricter version".to_owned() };
        self.withdraw_views(&order, &views, &[]).map(drop)
    }

    /// The hubs that were given a unit which now has another marking, and is withheld from them.
    fn too_wide(&self, old: &ObjectRecord, new: &ObjectRecord) -> Result<BTreeSet<HubId>, ServiceError> {
        let catalog = &self.publisher.catalog;
        let (Some(before), Some(now)) = (release_table(catalog, old)?, release_table(catalog, new)?) else {
            return Ok(BTreeSet::new());
        };
        let (given, given_now) = (classes_by_hub(&before), classes_by_hub(&now));
        let is_withheld = |hub: &HubId, class: &u32| given_now.get(hub).is_none_or(|classes| !classes.contains(class));
        let classes = (0u32..).take(now.classes.len());
        if !given.keys().any(|hub| classes.clone().any(|class| is_withheld(hub, &class))) {
            return Ok(BTreeSet::new());
        }
        // One version at a time, since either may be large.
        let mut old_classes = BTreeSet::new();
        if let Some(view) = catalog.open_if_readable(&old.object)? {
            for (unit, class) in in_planned_order(view.units()).iter().zip(before.unit_classes()) {
                old_classes.insert((identity(&unit), class));
            }
        }
        let mut changed = BTreeSet::new();
        if let Some(view) = catalog.open_if_readable(&new.object)? {
            for (unit, class) in in_planned_order(view.units()).iter().zip(now.unit_classes()) {
                let identity = identity(&unit);
                let was: Vec<u32> = old_classes.range((identity, 0)..=(identity, u32::MAX)).map(|was| was.1).collect();
                // Equal units may have different markings in both versions.
                if was.iter().all(|was| before.classes.get(*was as usize) != now.classes.get(class as usize)) {
                    changed.extend(was.into_iter().map(|was| (was, class)));
                }
            }
        }
        let is_too_wide = |(hub, classes): &(HubId, BTreeSet<u32>)| {
            changed.iter().any(|(was, class)| classes.contains(was) && is_withheld(hub, class))
        };
        Ok(given.into_iter().filter(is_too_wide).map(|(hub, _)| hub).collect())
    }
}

/// The classes of units that each recipient got.
fn classes_by_hub(table: &ReleaseAudit) -> BTreeMap<HubId, BTreeSet<u32>> {
    let released = table.recipients.iter().enumerate().map(|(at, hub)| (hub.hub, table.released_classes(at)));
    released.filter(|(_, classes)| !classes.is_empty()).collect()
}

/// What a unit is recognised by in another version: its UUID, or else its values. Paths shift when a marking changes.
fn identity(unit: &Unit) -> u64 {
    let mut hasher = DefaultHasher::new();
    match (unit.kind, unit.uuid) {
        (UnitKind::Container, _) => {}
        (_, Some(ObjectUuid(uuid))) => uuid.hash(&mut hasher),
        (_, None) => unit.attributes.iter().for_each(|field| field.value.hash(&mut hasher)),
    }
    hasher.finish()
}
