//! Decides who gets a follow-up of a local object: the hubs that were given it and are still addressed.
//!
//! Revisions, alert updates, notes, messages, sightings and the content of attachments are follow-ups. A hub that has joined
//! a sharing group since gets none of them, and neither does one that has left it.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::{Addressing, Ceiling, MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{GroupId, HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::objects::ObjectRecord;

use super::history::{PublishedVersion, ReleaseRecord, load_current_object_and_parameters};
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;
use crate::order::{PublishParameters, Terms};
use crate::publish::Publisher;

/// The hubs that get the follow-ups of one release of `record`, each with the marking classes that it may hear more about.
pub(crate) fn find_followers(
    record: &ObjectRecord,
    table: &ReleaseAudit,
    snapshot: &MembershipSnapshot,
) -> BTreeMap<HubId, BTreeSet<u32>> {
    // An earlier follow-up may have named a group's members one by one. The terms still have the group.
    let addressing = match Terms::of(record) {
        Some(terms) if !terms.addressing.groups.is_empty() => terms.addressing,
        _ => PublishParameters::from_release_audit(table, None).addressing,
    };

    let mut followers = BTreeMap::new();
    for (position, recipient) in table.recipients.iter().enumerate() {
        let Some(member) = snapshot.roster.hub(&recipient.hub) else { continue };
        let groups = snapshot.groups_of(member);

        let mut classes = table.released_classes(position);
        classes.retain(|number| {
            let class = table.classes.get(*number as usize);
            class.is_some_and(|class| is_addressed(&addressing, class, &recipient.hub, &groups))
        });
        if table.container_class().is_some_and(|container| classes.contains(&container)) {
            followers.insert(recipient.hub, classes);
        }
    }
    followers
}

/// Whether a hub that was given a class, and is in these `groups` now, is still among those for whom it was meant.
fn is_addressed(addressing: &Addressing, class: &MarkingClass, hub: &HubId, groups: &BTreeSet<GroupId>) -> bool {
    if class.groups.as_ref().is_some_and(|allowed| allowed.is_disjoint(groups)) {
        return false;
    }

    let needs_no_address = !addressing.only && (class.tlp <= Tlp::Green || class.groups.is_some());
    needs_no_address || addressing.to.contains(hub) || !addressing.groups.is_disjoint(groups)
}

/// Replaces an addressing that reaches other hubs than `followers`. `None` if the one in `table` does not.
pub(in crate::publish) fn address_only_followers(
    table: &ReleaseAudit,
    followers: &BTreeSet<HubId>,
) -> Option<Addressing> {
    let mut to = BTreeSet::new();
    let mut tlp = Tlp::Red;
    let mut has_newcomers = false;
    for (classes, hubs) in table.groups_of_recipients() {
        has_newcomers |= hubs.iter().any(|hub| !followers.contains(hub));
        if hubs.iter().all(|hub| !followers.contains(hub)) {
            continue;
        }

        // Naming a hub releases every label to it, so the ceiling is what all of them would have got anyway.
        let labels = classes.keys().filter_map(|class| Some(table.classes.get(*class as usize)?.tlp));
        tlp = tlp.min(labels.max().unwrap_or(Tlp::Clear));
        to.extend(hubs.into_iter().filter(|hub| followers.contains(hub)));
    }

    let unlimited = Ceiling { tlp, covers_unlabelled: true, covers_telemetry: true };
    let ceiling = Ceiling { tlp, ..table.ceiling().unwrap_or(unlimited) };
    has_newcomers.then_some(Addressing { to, only: true, groups: BTreeSet::new(), ceiling: Some(ceiling) })
}

impl Publisher {
    /// The hubs that may hear more about `unit` (default: the top-level unit) of a local object, each with the strictest TLP
    /// that it may hear about.
    pub fn find_unit_recipients(
        &self,
        id: &ObjectUuid,
        unit: Option<&ObjectUuid>,
    ) -> Result<BTreeMap<HubId, Tlp>, ServiceError> {
        let published = PublishedVersion::load_newest(self, id)?;
        let position = published.units.iter().position(|candidate| unit.is_none() || candidate.uuid.as_ref() == unit);
        let Some(position) = position else { return Ok(BTreeMap::new()) };

        let snapshot = self.membership.snapshot();
        let mut recipients = BTreeMap::new();
        for ReleaseRecord { table, .. } in &published.releases {
            let Some(unit_class) = table.unit_classes().nth(position) else { continue };
            for (hub, classes) in find_followers(&published.record, table, &snapshot) {
                if !classes.contains(&unit_class) {
                    continue;
                }

                let labels = classes.iter().filter_map(|class| Some(table.classes.get(*class as usize)?.tlp));
                let strictest = recipients.entry(hub).or_insert(Tlp::Clear);
                *strictest = labels.fold(*strictest, Tlp::max);
            }
        }
        Ok(recipients)
    }

    /// The options for a next version that an alert's sender makes from the current one.
    pub fn load_follow_up_parameters(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        // It takes the place of a version that waits.
        if let Some((_, waiting)) = self.review.find_unsent(id)? {
            return Ok(waiting.order);
        }

        let (_, parameters) = load_current_object_and_parameters(self, id)?;
        self.limit_to_followers(id, parameters)
    }

    pub(in crate::publish) fn limit_to_followers(
        &self,
        id: &ObjectUuid,
        mut parameters: PublishParameters,
    ) -> Result<PublishParameters, ServiceError> {
        let snapshot = self.membership.snapshot();
        parameters.addressing.to.retain(|hub| snapshot.roster.hub(hub).is_some());

        // If a restore has lost the records, the addressing names the hubs that are known to have it.
        let (record, releases) = PublishedVersion::load_newest_record_and_releases(self, id)?;
        let mut followers = if releases.is_empty() { parameters.addressing.to.clone() } else { BTreeSet::new() };
        for release in releases {
            followers.extend(find_followers(&record, &release.table, &snapshot).into_keys());
        }
        Ok(PublishParameters { followers: Some(followers), ..parameters })
    }

    /// Like [`Self::limit_to_followers`], for a version whose markings may be wider. A hub from which only a marking withheld
    /// the object may then get it, but none that has joined the consortium or the object's groups since.
    pub(in crate::publish) fn limit_to_earlier_audience(
        &self,
        id: &ObjectUuid,
        parameters: PublishParameters,
    ) -> Result<PublishParameters, ServiceError> {
        let snapshot = self.membership.snapshot();
        let mut parameters = self.limit_to_followers(id, parameters)?;
        let audience = parameters.followers.get_or_insert_default();

        for ReleaseRecord { table, .. } in PublishedVersion::load_newest_record_and_releases(self, id)?.1 {
            // A release of history lists the hubs that have joined since, too.
            if table.is_history() {
                continue;
            }

            let mut groups = table.situation.addressed_groups.clone();
            groups.extend(table.classes.iter().flat_map(|class| class.groups.iter().flatten()));
            for recipient in &table.recipients {
                let Some(member) = snapshot.roster.hub(&recipient.hub) else { continue };
                if (&snapshot.groups_of(member) & &groups).is_subset(&recipient.groups) {
                    audience.insert(recipient.hub);
                }
            }
        }
        Ok(parameters)
    }

    /// The addressing of the latest release of a local object.
    pub fn load_last_parameters(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        Ok(PublishedVersion::load_newest(self, id)?.to_object_and_parameters()?.1)
    }
}
