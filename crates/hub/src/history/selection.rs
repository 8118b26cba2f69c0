//! Finds out from the log which hubs a local version is due to as history.

use std::collections::BTreeSet;

use cresset_interop::FormatCategory;
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_policy::history::{HistoryRecord, HistoryScope};
use cresset_policy::release::Approver;
use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, LeafIndex, UnixSeconds};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::slot::LeafRef;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use crate::catalog::ownership::{load_own_versions, load_release_table};
use crate::catalog::{Catalog, history};
use crate::publish::plan::backfill::HistoryCandidate;

/// Selects the versions that one grant covers.
pub(super) struct Selector<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) scope: HistoryScope,
    pub(super) since: UnixSeconds,
    pub(super) hubs: &'a BTreeSet<HubId>,
}

/// A version that was released before some of the grant's hubs joined.
pub(super) struct Selection {
    /// Its hubs are those that lack an eligible unit.
    pub(super) candidate: HistoryCandidate,
    /// The size of the stored copy.
    pub(super) bytes: u64,
    /// The hubs that already got some of it as history.
    pub(super) sent: BTreeSet<HubId>,
    /// The hubs that would get more of it after an approval.
    pub(super) awaiting_approval: BTreeSet<HubId>,
}

#[derive(Default)]
struct VersionReleases {
    /// The decision table of each, including those of history.
    tables: Vec<ReleaseAudit>,
    /// The table of the examined copy, if that is the newest release that the grant covers.
    selected: Option<ReleaseAudit>,
}

impl Selector<'_> {
    /// Finds the hubs to which a local copy is due as history. Returns `None` if the grant does not cover it.
    pub(super) fn select_if_covered(&self, copy: ObjectRecord) -> Result<Option<Selection>, StoreError> {
        let Some(copies) = self.load_copies_if_eligible(&copy)? else { return Ok(None) };
        let releases = self.load_releases(&copy, &copies)?;
        let Some(earlier) = releases.selected else { return Ok(None) };

        // The grant reaches back only to its date.
        let Some((index, leaf)) = self.find_first_publish_leaf(&copy.object, &earlier)? else { return Ok(None) };
        if leaf.time < self.since {
            return Ok(None);
        }
        let parent = LeafRef { log: copy.object.log, index, leaf: leaf.hash() };
        let record = HistoryRecord { scope: self.scope, parent, first_released: leaf.time };

        // Some parts may be sent at once. Those that need an operator's approval are all that approval would allow,
        // minus these.
        let eligible_classes = self.scope.eligible_classes(&earlier);
        let unapproved_classes = &self.scope_if_approved().eligible_classes(&earlier) - &eligible_classes;
        let due_now = markings_of_classes(&earlier, &eligible_classes);
        let due_after_approval = markings_of_classes(&earlier, &unapproved_classes);

        let mut due = BTreeSet::new();
        let mut awaiting_approval = BTreeSet::new();
        let mut sent = BTreeSet::new();
        for hub in self.find_newcomers(&earlier) {
            // Is the hub still missing any of them?
            let released = markings_released_to(releases.tables.iter(), &hub);
            if !due_now.is_subset(&released) {
                due.insert(hub);
            }
            if !due_after_approval.is_subset(&released) {
                awaiting_approval.insert(hub);
            }

            // Has it got anything as history already?
            let history_tables = releases.tables.iter().filter(|table| table.is_history());
            if !markings_released_to(history_tables, &hub).is_empty() {
                sent.insert(hub);
            }
        }

        // An unreadable copy is dealt with when it is opened.
        let bytes = match self.catalog.store.objects.read_payload(&copy.object) {
            Ok(Some(payload)) => payload.len(),
            _ => 0,
        };
        let candidate = HistoryCandidate { copy, earlier, record, hubs: due };
        Ok(Some(Selection { candidate, bytes, sent, awaiting_approval }))
    }

    /// All local copies of a version, unless it is of a kind that is never sent as history.
    fn load_copies_if_eligible(&self, copy: &ObjectRecord) -> Result<Option<Vec<ObjectRecord>>, StoreError> {
        let catalog = self.catalog;
        // An old alert would call people to an incident that is over.
        if catalog.formats.category(&copy.format) != FormatCategory::Content || copy.format == ALERT_MEDIA_TYPE {
            return Ok(None);
        }

        // Only the current version of this hub's own object is sent: none that is superseded, withdrawn or imported.
        let mut copies = load_own_versions(catalog, &copy.object.uuid)?;
        copies.retain(|other| other.object.version >= copy.object.version);
        let is_current =
            |other: &ObjectRecord| other.object.version == copy.object.version && other.standing == ObjectStatus::Own;
        if !copies.iter().all(is_current) || copy.is_content_lost() || catalog.is_imported(&copy.object.uuid)? {
            return Ok(None);
        }
        Ok(Some(copies))
    }

    /// Loads the releases of all `copies` of a version, of which `examined` is one.
    fn load_releases(&self, examined: &ObjectRecord, copies: &[ObjectRecord]) -> Result<VersionReleases, StoreError> {
        let mut releases = VersionReleases::default();
        for copy in copies {
            if let Some(table) = load_release_table(self.catalog, copy)? {
                if self.has_content_for_new_members(&table) {
                    releases.selected = if copy.object == examined.object { Some(table.clone()) } else { None };
                }
                releases.tables.push(table);
            }

            for later in history::load_history_releases(&self.catalog.store, copy)? {
                releases.tables.extend(load_release_table(self.catalog, &later)?);
            }
        }
        Ok(releases)
    }

    fn has_content_for_new_members(&self, table: &ReleaseAudit) -> bool {
        !table.is_history()
            && !self.find_newcomers(table).is_empty()
            && !self.scope_if_approved().eligible_classes(table).is_empty()
    }

    /// The scope that an approval would give. It serves only to count what is waiting.
    fn scope_if_approved(&self) -> HistoryScope {
        HistoryScope { approver: Some(Approver { user: 0, at: self.since }), ..self.scope }
    }

    /// The grant's hubs that were not in the consortium, or in the group, at the time of a release.
    fn find_newcomers(&self, table: &ReleaseAudit) -> BTreeSet<HubId> {
        let mut hubs = self.hubs.clone();
        hubs.remove(&self.catalog.me);
        for recipient in &table.recipients {
            if recipient.named || self.scope.group.is_none_or(|group| recipient.groups.contains(&group)) {
                hubs.remove(&recipient.hub);
            }
        }
        hubs
    }

    /// The first PUBLISH leaf of a release. `None` if all its views were delivered directly, because those must stay hidden.
    fn find_first_publish_leaf(
        &self,
        release: &ObjectRef,
        table: &ReleaseAudit,
    ) -> Result<Option<(LeafIndex, Leaf)>, StoreError> {
        let leaves = self.catalog.load_view_leaves(release, table.groups_of_recipients().len() as u64)?;
        Ok(leaves.into_iter().find(|(_, leaf)| leaf.kind == LeafKind::Publish))
    }
}

fn markings_of_classes<'t>(table: &'t ReleaseAudit, classes: &BTreeSet<u32>) -> BTreeSet<&'t MarkingClass> {
    classes.iter().filter_map(|class| table.classes.get(*class as usize)).collect()
}

/// The markings of the units that these releases gave to a hub.
fn markings_released_to<'t>(tables: impl Iterator<Item = &'t ReleaseAudit>, hub: &HubId) -> BTreeSet<&'t MarkingClass> {
    let mut all = BTreeSet::new();
    for table in tables {
        if let Some(recipient) = table.recipients.iter().position(|recipient| recipient.hub == *hub) {
            all.extend(markings_of_classes(table, &table.released_classes(recipient)));
        }
    }
    all
}
