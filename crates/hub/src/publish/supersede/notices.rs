//! Supersession of earlier versions by a new one, and what each hub is owed that has missed the newest.
//!
//! This hub stores a new version even if it has no recipient, and so stops serving the earlier one. A hub that holds an earlier
//! version but may not receive the new one gets a "superseded" notice: an empty version with the marking of the one that it holds.
//! A notice is an ordinary object with its own decision, so all software releases understand it and auditors can replay it.

use std::collections::BTreeSet;

use cresset_interop::{Format, FormatCategory, ParsedObject};
use cresset_policy::sharing::NOTICES;
use cresset_policy::{Addressing, Engine, MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::marking::{HandlingRules, Marking, MarkingError, Tlp};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::own_log::PublishKey;

use crate::catalog::ownership::{Recipients, has_unknown_recipients, load_own_versions, load_recipients};
use crate::order::{PublishParameters, Reach, Terms};
use crate::publish::versions::classes::{collect_classes_given_to_hub, find_deferred_classes, released_classes};
use crate::publish::versions::history::{VersionHolders, group_by_newest_version};
use crate::publish::{
    Derivation, EarlierVersionHolders, PlannedPublish, PublishError, Publisher, plan_already_marked_object,
};

#[derive(Default)]
pub(in crate::publish) struct SupersessionPlan {
    /// Whether to store the version locally although nothing is released.
    pub(in crate::publish) stores_version: bool,
    /// Hubs that are left with an earlier version.
    pub(in crate::publish) holders: Vec<EarlierVersionHolders>,
    /// Notices that have not been sent before.
    pub(in crate::publish) notices: Vec<SupersessionNotice>,
    /// There may be holders that this hub cannot name.
    pub(in crate::publish) has_unknown_holders: bool,
}

/// Tells the holders of one version that it is superseded.
pub(in crate::publish) struct SupersessionNotice {
    /// The version that they hold.
    pub(in crate::publish) held: ObjectVersion,
    pub(in crate::publish) planned: PlannedPublish,
}

/// Records in a plan which hubs would be left with an earlier version, without executing it. Returns whether
/// the version would be stored although it goes to nobody.
pub(crate) fn record_outdated_holders(service: &Publisher, planned: &mut PlannedPublish) -> Result<bool, PublishError> {
    let supersession = plan_supersession(service, planned)?;
    planned.is_kept_here =
        planned.plan.releases_nothing() && (supersession.stores_version || !supersession.notices.is_empty());
    planned.has_unknown_holders = supersession.has_unknown_holders;
    planned.earlier_holders = supersession.holders;
    Ok(supersession.stores_version)
}

/// Works out how a version about to be published displaces the earlier ones. A hub that has an old version but may
/// not get this one needs a "superseded" notice, an empty version that ends the old one. And this hub may have to
/// store the version even if it goes to nobody.
pub(in crate::publish) fn plan_supersession(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<SupersessionPlan, PublishError> {
    // Sending an old version to hubs that joined later displaces nothing.
    if planned.history.is_some() {
        return Ok(SupersessionPlan::default());
    }
    if let Some(foreign) = &planned.foreign {
        // An import from a partner gets no notices: a notice is a new version, which only the origin can create.
        let keep = planned.plan.releases_nothing() && !foreign.is_stored;
        return Ok(SupersessionPlan { stores_version: keep, ..SupersessionPlan::default() });
    }

    let records = load_own_versions(&service.catalog, &planned.plan.object)?;
    let mut supersession = SupersessionPlan {
        stores_version: planned.plan.releases_nothing() && needs_local_copy(service, planned, records.last()),
        has_unknown_holders: has_unknown_recipients(&service.catalog, &records)?,
        ..SupersessionPlan::default()
    };

    // A first version has nothing to displace.
    let Some(newest) = records.last() else { return Ok(supersession) };

    // Tell the hubs that are left with an earlier version.
    if newest.object.version <= planned.plan.version {
        add_supersession_notices(service, planned, &records, &mut supersession)?;
    }
    Ok(supersession)
}

/// Whether a version is stored even without recipients. A later one is, so that this hub stops serving the earlier.
fn needs_local_copy(service: &Publisher, planned: &PlannedPublish, newest: Option<&ObjectRecord>) -> bool {
    match newest {
        Some(copy) if copy.object.version == planned.plan.version => {
            copy.is_content_lost()
                || has_new_terms(service, planned, copy)
                || ends_embargo_for_absent_hub(planned, copy)
        }
        Some(copy) => copy.object.version < planned.plan.version,
        None => planned.store_unreleased,
    }
}

/// Whether an embargo has ended since a copy was stored, while a hub is blocked or suspended. What that hub is owed follows from
/// the record of a release.
fn ends_embargo_for_absent_hub(planned: &PlannedPublish, copy: &ObjectRecord) -> bool {
    let table = &planned.plan.audit;
    let has_ended =
        planned.parsed.object.marking.not_before.is_some_and(|end| copy.stored < end && end <= table.situation.now);
    has_ended && table.recipients.iter().any(|hub| hub.status == HubStatus::Suspended)
}

/// Whether a version that no hub has gets other readers or recipients. Only a new copy records that, and tells readers who poll.
fn has_new_terms(service: &Publisher, planned: &PlannedPublish, copy: &ObjectRecord) -> bool {
    let (Some(stored), Some(new)) = (Terms::of(copy), planned.terms_after_release(service)) else { return false };
    let is_restated = (&new.addressing, new.serves_constituents) != (&stored.addressing, stored.serves_constituents);
    (stored.reach.is_kept() && !new.reach.is_kept()) || (stored.reach != Reach::Released && is_restated)
}

/// Makes sure that hubs which get nothing of a new version, say because it is now TLP:RED, stop serving the old
/// one. For each group of them, adds a "superseded" notice to `supersession`: an empty version that displaces
/// theirs. `records` are our copies of the object, oldest first.
fn add_supersession_notices(
    service: &Publisher,
    planned: &PlannedPublish,
    records: &[ObjectRecord],
    supersession: &mut SupersessionPlan,
) -> Result<(), PublishError> {
    let uuid = planned.plan.object;
    let version = planned.plan.version;

    // Split the hubs into those that get something of this version, and those that may need a notice.
    let mut recipients = BTreeSet::new();
    let mut candidates = BTreeSet::new();
    for hub in &planned.plan.hubs {
        if hub.view.is_some() {
            recipients.insert(hub.hub);
        } else {
            candidates.insert(hub.hub);
        }
    }

    // If this version was published before, its new recipients may have got a notice then.
    if records.last().is_some_and(|record| record.object.version == version) {
        candidates.extend(&recipients);
    }

    // Group them by the newest version that they hold. Only an older one that is still served matters.
    for mut holders in group_by_newest_version(service, records, candidates)? {
        if holders.version == version || !holders.is_served {
            continue;
        }

        // Fail if a recipient already got a notice under this version number: it cannot get content under it too.
        let held = holders.version;
        if choose_notice_version(held, version) == version
            && !holders.hubs.is_disjoint(&recipients)
            && was_notice_sent(service, &uuid, held, &Vec::from_iter(holders.hubs.iter().copied()))?
        {
            return Err(PublishError::Superseded { uuid: uuid.hyphenated(), version });
        }

        // Those that get the new version need no notice.
        holders.hubs.retain(|hub| !recipients.contains(hub));
        if !holders.hubs.is_empty() {
            let format = service.find_format(Some(&planned.parsed.object.media_type));
            supersession.add_notice_for_holders(service, format, (uuid, version), &holders, planned.is_urgent())?;
        }
    }
    Ok(())
}

/// Numbers a notice just below the new version if there is room, so that its recipients can still receive that version later.
pub(in crate::publish) fn choose_notice_version(held: ObjectVersion, new: ObjectVersion) -> ObjectVersion {
    let before = ObjectVersion(new.0.saturating_sub(1));
    if before > held { before } else { new }
}

impl SupersessionPlan {
    /// Adds the notice that tells `holders` of a later version, unless it was sent before or may not be sent. Either way,
    /// records which hubs are notified and which are not.
    pub(in crate::publish) fn add_notice_for_holders(
        &mut self,
        service: &Publisher,
        format: &dyn Format,
        (uuid, later): (ObjectUuid, ObjectVersion),
        holders: &VersionHolders,
        urgent: bool,
    ) -> Result<(), PublishError> {
        let held = holders.version;
        let version = choose_notice_version(held, later);
        let planned = plan_supersession_notice(service, format, (uuid, version), holders, urgent)?;
        let plan = &planned.plan;

        // Whether a notice has views, and each of them was sent before.
        let mut is_sent = !plan.views.is_empty();
        for view in &plan.views {
            is_sent &= was_notice_sent(service, &plan.object, held, &view.hubs)?;
        }

        // Notices go out automatically, so none can be sent that needs a second person's approval. An emergency
        // stop blocks them too.
        let may_send = !plan.audit.needs_second_person() && service.log.check_may_log_release().is_ok();

        // A hub is reached if the notice goes out, now or earlier, and policy lets that hub have it.
        let views = if is_sent || may_send { plan.views.as_slice() } else { &[] };
        let (reached, missed) =
            holders.hubs.iter().copied().partition(|hub| views.iter().any(|view| view.hubs.contains(hub)));
        let tlp = holders.class.tlp;
        self.add_holders_if_any(EarlierVersionHolders { version: held, tlp, hubs: reached, notified: true });
        self.add_holders_if_any(EarlierVersionHolders { version: held, tlp, hubs: missed, notified: false });

        if may_send && !is_sent && !plan.views.is_empty() {
            self.notices.push(SupersessionNotice { held, planned });
        }
        Ok(())
    }

    /// Records that `holders` get no notice.
    pub(in crate::publish) fn add_unnotified_holders(&mut self, holders: &VersionHolders) {
        let hubs = holders.hubs.iter().copied().collect();
        self.holders.push(EarlierVersionHolders {
            version: holders.version,
            tlp: holders.class.tlp,
            hubs,
            notified: false,
        });
    }

    fn add_holders_if_any(&mut self, holders: EarlierVersionHolders) {
        if !holders.hubs.is_empty() {
            self.holders.push(holders);
        }
    }
}

fn plan_supersession_notice(
    service: &Publisher,
    format: &dyn Format,
    (uuid, version): (ObjectUuid, ObjectVersion),
    holders: &VersionHolders,
    urgent: bool,
) -> Result<PlannedPublish, PublishError> {
    let marking = build_notice_marking(&holders.class).map_err(|error| PublishError::Parse(error.into()))?;
    let object = format.superseded(uuid, version, &marking).map_err(PublishError::Parse)?;

    // A notice has no secret content. A fixed seed gives a repeated notice the same root, so recipients see no conflict.
    let seed = AttributeSeed::new(object.native_digest);

    let addressing = Addressing { to: holders.hubs.clone(), only: true, ..Addressing::default() };

    // It has no inputs, whose sectors could make a rule stop it.
    let derived_from = Some(Box::default());
    let parameters = PublishParameters {
        addressing,
        urgent,
        derived_from,
        source: Some(NOTICES.to_owned()),
        ..PublishParameters::default()
    };
    let planned =
        plan_already_marked_object(service, ParsedObject { object, warnings: Vec::new() }, &parameters)?.pop();
    Ok(PlannedPublish { seed: Some(seed), derivation: Derivation::None, ..planned.ok_or(PublishError::NotListed)? })
}

/// The marking of a "superseded" notice, which makes it visible to exactly those who could read the earlier version.
fn build_notice_marking(class: &MarkingClass) -> Result<Marking, MarkingError> {
    let class = class.clone();
    Marking::stated(HandlingRules {
        pap: class.pap,
        releasable_to: class.releasable_to,
        not_releasable_to: class.not_releasable_to,
        releasable_to_hubs: class.releasable_to_hubs,
        not_releasable_to_hubs: class.not_releasable_to_hubs,
        groups: class.groups,
        purposes: class.purposes,
        lawful_bases: class.lawful_bases,
        licences: class.licences,
        exercise: class.exercise,
        destroy_by: class.destroy_by,
        strip_attribution: class.strip_attribution,
        tlp_is_default: class.tlp_is_default,
        ..HandlingRules::new(class.tlp)
    })
}

/// Whether exactly these holders of a version were sent a notice together.
pub(in crate::publish) fn was_notice_sent(
    service: &Publisher,
    uuid: &ObjectUuid,
    held: ObjectVersion,
    hubs: &[HubId],
) -> Result<bool, StoreError> {
    Ok(service.store.publish_state(&notice_idempotency_key(uuid, held, hubs))?.is_some())
}

/// The idempotency key of a "superseded" notice. Holders of a version are notified once, however many later versions they miss.
pub(in crate::publish) fn notice_idempotency_key(uuid: &ObjectUuid, held: ObjectVersion, hubs: &[HubId]) -> PublishKey {
    PublishKey(domain::NATIVE.digest(&[b"superseded", &codec::encode(&(uuid, held, hubs))]))
}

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
            classes.extend(find_deferred_classes(engine, table, recipient));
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
