//! The hubs that have missed the newest version of a local object, and what each of them is owed.

use std::collections::BTreeSet;

use cresset_interop::FormatCategory;
use cresset_policy::{Engine, HubPrincipal, MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::notices::was_notice_sent;
use crate::catalog::ownership::{Recipients, load_own_versions, load_recipients};
use crate::publish::versions::holders::{VersionHolders, group_by_newest_version};
use crate::publish::{PublishError, Publisher};

/// A local object whose newest version was not given to some holders of earlier ones, or to blocked or suspended hubs.
pub(crate) struct HubsBehind {
    /// The best copy of the newest version. It may be withdrawn, or have lost its content.
    pub(in crate::publish) newest: ObjectRecord,
    /// The decision tables of that version's releases. Empty if they are lost.
    pub(in crate::publish) tables: Vec<ReleaseAudit>,
    /// The other members that were not given that version.
    lacking: BTreeSet<HubId>,
    /// Those of them that hold an earlier one.
    pub(in crate::publish) holders: Vec<VersionHolders>,
}

impl HubsBehind {
    /// Finds the hubs that are behind with a local object. `None` if there are none.
    pub(crate) fn find(service: &Publisher, uuid: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let catalog = &service.catalog;
        let records = load_own_versions(catalog, uuid)?;
        let (Some(oldest), Some(newest)) = (records.first(), records.last()) else { return Ok(None) };

        // An import withdraws its earlier version instead, and features distribute their internal objects themselves.
        if catalog.formats.category(&newest.format) == FormatCategory::Internal || catalog.is_imported(uuid)? {
            return Ok(None);
        }

        let copies = records.iter().filter(|copy| copy.object.version == newest.object.version);

        // The other members that got none of these copies, and the decision tables of the copies' releases.
        let snapshot = service.membership.snapshot();
        let members = snapshot.roster.hubs().iter().filter(|hub| hub.status.in_standing() && hub.id != service.me);
        let mut lacking: BTreeSet<HubId> = members.map(|hub| hub.id).collect();

        let mut tables = Vec::new();
        for copy in copies {
            match load_recipients(&service.catalog, copy)? {
                Recipients::Recorded(copy_tables) => tables.extend(copy_tables),
                Recipients::Unknown(known) => lacking.retain(|hub| !known.contains(hub)),
            }
        }
        for hub in tables.iter().flat_map(|table| table.groups_of_recipients().into_values()).flatten() {
            lacking.remove(&hub);
        }

        let mut holders = Vec::new();
        if oldest.object.version < newest.object.version {
            holders = group_by_newest_version(service, &records, lacking.clone())?;
        }

        let behind = Self { newest: newest.clone(), tables, lacking, holders };
        if behind.holders.is_empty() && !behind.lacking.iter().any(|hub| behind.was_inactive_at_any_release(hub)) {
            return Ok(None);
        }
        Ok(Some(behind))
    }

    /// The hubs that are owed the newest version or a "superseded" notice. It may include one that has its notice already.
    pub(crate) fn find_hubs_to_update(&self, service: &Publisher) -> Result<BTreeSet<HubId>, PublishError> {
        let uuid = &self.newest.object.uuid;
        let mut owed = self.find_skipped_hubs(&service.policy.current_engine());

        for holders in self.holders.iter().filter(|holders| holders.is_served) {
            // A notice is recorded for all its recipients together, which at first were those that could be reached.
            let all = Vec::from_iter(holders.hubs.iter().copied());
            if was_notice_sent(service, uuid, holders.version, &all)? {
                continue;
            }
            let (inactive, active): (Vec<HubId>, Vec<HubId>) =
                all.into_iter().partition(|hub| self.was_inactive_at_any_release(hub));
            owed.extend(inactive);
            if !was_notice_sent(service, uuid, holders.version, &active)? {
                owed.extend(active);
            }
        }
        Ok(owed)
    }

    /// The hubs that lack the newest version only because they were blocked or suspended.
    pub(crate) fn find_skipped_hubs(&self, engine: &Engine) -> BTreeSet<HubId> {
        if self.newest.standing != ObjectStatus::Own {
            return BTreeSet::new();
        }
        self.lacking.iter().filter(|hub| !self.find_classes_intended_for_hub(engine, hub).is_empty()).copied().collect()
    }

    /// The classes of the newest version that a hub was given, or would have been given at that time had it been active.
    pub(in crate::publish) fn find_classes_intended_for_hub(
        &self,
        engine: &Engine,
        hub: &HubId,
    ) -> BTreeSet<&MarkingClass> {
        let mut classes = BTreeSet::new();
        for table in &self.tables {
            let mut recipients = table.recipients.iter().enumerate();
            let Some((position, recipient)) = recipients.find(|(_, recipient)| recipient.hub == *hub) else { continue };

            classes.extend(released_classes(table, position));
            if recipient.status == HubStatus::Suspended && !table.is_history() {
                let active = HubPrincipal { status: HubStatus::Active, ..recipient.clone() };
                classes.extend(find_permitted_classes(engine, table, &active));
            }
        }
        classes
    }

    /// Whether a further release may go out unattended: no hub gets more than was meant for it, nor TLP:RED that it was not given.
    pub(in crate::publish) fn may_resend(&self, engine: &Engine, release: &ReleaseAudit) -> bool {
        release.recipients.iter().enumerate().all(|(position, recipient)| {
            let mut allowed = self.find_classes_intended_for_hub(engine, &recipient.hub);
            allowed.retain(|class| class.tlp != Tlp::Red);
            allowed.extend(collect_classes_given_to_hub(&self.tables, &recipient.hub));

            released_classes(release, position).is_subset(&allowed)
        })
    }

    fn was_inactive_at_any_release(&self, hub: &HubId) -> bool {
        let mut recipients = self.tables.iter().flat_map(|table| &table.recipients);
        recipients.any(|recipient| recipient.hub == *hub && recipient.status != HubStatus::Active)
    }
}

/// The classes that any of these releases gave to a hub.
fn collect_classes_given_to_hub<'t>(tables: &'t [ReleaseAudit], hub: &HubId) -> BTreeSet<&'t MarkingClass> {
    let mut given = BTreeSet::new();
    for table in tables {
        if let Some(position) = table.recipients.iter().position(|recipient| recipient.hub == *hub) {
            given.extend(released_classes(table, position));
        }
    }
    given
}

/// The classes that a release gave to the recipient at this position.
pub(in crate::publish) fn released_classes(table: &ReleaseAudit, position: usize) -> BTreeSet<&MarkingClass> {
    table.released_classes(position).into_iter().filter_map(|class| table.classes.get(class as usize)).collect()
}

/// The classes that `engine` releases to a hub under the addressing and at the time of a release.
fn find_permitted_classes<'t>(engine: &Engine, table: &'t ReleaseAudit, hub: &HubPrincipal) -> Vec<&'t MarkingClass> {
    let is_permitted = |class: &MarkingClass| engine.decide(&table.input_for(class.clone(), hub.clone())).is_permit();

    let container = table.container_marking();
    if !container.is_some_and(is_permitted) {
        return Vec::new();
    }
    table.classes.iter().filter(|class| is_permitted(class)).collect()
}
