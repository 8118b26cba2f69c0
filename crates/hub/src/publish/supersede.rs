//! Supersession of earlier versions by a new one.
//!
//! This hub stores a new version even if it has no recipient, and so stops serving the earlier one. A hub that holds an earlier
//! version but may not receive the new one gets a "superseded" notice: an empty version with the marking of the one that it holds.
//! A notice is an ordinary object with its own decision, so all software releases understand it and auditors can replay it.

use std::collections::BTreeSet;

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::{Format, ParsedObject};
use cresset_policy::{Addressing, MarkingClass};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::own_log::PublishKey;

use super::holders::{VersionHolders, newest_held};
use super::{Derivation, EarlierVersionHolders, PlannedPublish, PublishError, Publisher, plan_as_marked, repeat};
use crate::catalog::has_purpose;
use crate::catalog::ownership::{has_unknown_recipients, own_versions, release_table};
use crate::order::PublishParameters;

#[derive(Default)]
pub(super) struct SupersessionPlan {
    /// Whether to store the version locally although nothing is released.
    pub(super) keep: bool,
    /// Hubs that are left with an earlier version.
    pub(super) holders: Vec<EarlierVersionHolders>,
    /// Notices that have not been sent before.
    pub(super) notices: Vec<SupersessionNotice>,
    /// There may be holders that this hub cannot name.
    pub(super) has_unknown_holders: bool,
}

/// Tells the holders of one version that it is superseded.
pub(super) struct SupersessionNotice {
    /// The version that they hold.
    pub(super) held: ObjectVersion,
    pub(super) planned: PlannedPublish,
}

/// Records in a plan which hubs would be left with an earlier version, without executing it.
pub(crate) fn preview(
    service: &Publisher,
    planned: &mut PlannedPublish,
    order: &PublishParameters,
) -> Result<(), PublishError> {
    let succession = match examine(service, planned, order) {
        Ok(succession) => succession,
        Err(error) if error.is_passing() => return Err(error),
        // Permanent errors are reported when the plan is executed.
        Err(_) => SupersessionPlan::default(),
    };
    planned.is_kept_here = planned.plan.releases_nothing() && succession.has_effect();
    planned.has_unknown_holders = succession.has_unknown_holders;
    planned.earlier = succession.holders;
    planned.remaining_holders = repeat::remaining_holders(service, planned)?;
    Ok(())
}

pub(super) fn examine(
    service: &Publisher,
    planned: &PlannedPublish,
    order: &PublishParameters,
) -> Result<SupersessionPlan, PublishError> {
    if planned.history.is_some() {
        return Ok(SupersessionPlan::default());
    }
    if let Some(foreign) = &planned.foreign {
        // A "superseded" notice is a new version, which only the origin can create.
        let keep = planned.plan.releases_nothing() && !foreign.is_stored;
        return Ok(SupersessionPlan { keep, ..SupersessionPlan::default() });
    }
    let uuid = planned.plan.object;
    let version = planned.plan.version;
    let records = own_versions(&service.catalog, &uuid)?;
    let newest = records.last().map(|record| record.object.version);
    let is_stored = newest == Some(version);
    let is_later = newest.is_some_and(|newest| newest < version);
    let needs_copy = match records.last() {
        Some(copy) if is_stored => copy.is_content_lost(),
        _ => is_later || planned.keep_at_home,
    };
    let mut succession = SupersessionPlan {
        keep: planned.plan.releases_nothing() && needs_copy,
        has_unknown_holders: has_unknown_recipients(&service.catalog, &records)?,
        ..SupersessionPlan::default()
    };
    if !is_stored && !is_later {
        return Ok(succession);
    }
    let (recipients, others): (Vec<_>, Vec<_>) = planned.plan.hubs.iter().partition(|hub| hub.view.is_some());
    let mut wanted: BTreeSet<HubId> = others.iter().map(|hub| hub.hub).collect();
    let recipients: BTreeSet<HubId> = recipients.iter().map(|hub| hub.hub).collect();
    if is_stored {
        refuse_stricter_label(service, planned, &records)?;
        // Otherwise the publish would succeed as a repeat, without making the object matchable.
        if order.matchable && !records.last().is_some_and(|record| has_purpose(record, MATCHABLE_PURPOSE)) {
            return Err(PublishError::OtherContent { uuid: uuid.hyphenated(), version });
        }
        wanted.extend(&recipients);
    }
    for mut holders in newest_held(service, &records, wanted)? {
        let held = holders.version;
        if held == version || !holders.is_served {
            continue;
        }

        let has_taken_version = notice_version(held, version) == version && !holders.hubs.is_disjoint(&recipients);
        if has_taken_version && was_sent(service, &uuid, held, &Vec::from_iter(holders.hubs.iter().copied()))? {
            return Err(PublishError::Superseded { uuid: uuid.hyphenated(), version });
        }

        holders.hubs.retain(|hub| !recipients.contains(hub));
        if !holders.hubs.is_empty() {
            let format = service.format(Some(&planned.parsed.object.media_type));
            succession.notify(service, format, (uuid, version), &holders, order)?;
        }
    }
    Ok(succession)
}

/// Numbers a notice just below the new version if there is room, so that its recipients can still receive that version later.
pub(super) fn notice_version(held: ObjectVersion, new: ObjectVersion) -> ObjectVersion {
    let before = ObjectVersion(new.0.saturating_sub(1));
    if before > held { before } else { new }
}

impl SupersessionPlan {
    /// Whether executing the plan has an effect even if the version goes to no hub.
    fn has_effect(&self) -> bool {
        self.keep || !self.notices.is_empty()
    }

    /// Adds the notice that tells `holders` of a later version.
    pub(super) fn notify(
        &mut self,
        service: &Publisher,
        format: &dyn Format,
        (uuid, later): (ObjectUuid, ObjectVersion),
        holders: &VersionHolders,
        order: &PublishParameters,
    ) -> Result<(), PublishError> {
        let VersionHolders { version: held, class, hubs, .. } = holders;
        let planned = plan_notice(service, format, (uuid, notice_version(*held, later)), class, hubs, order.urgent)?;
        self.add(service, SupersessionNotice { held: *held, planned }, class.tlp, hubs.clone())
    }

    /// Records that `holders` get no notice.
    pub(super) fn leave_untold(&mut self, holders: &VersionHolders) {
        let hubs = holders.hubs.iter().copied().collect();
        self.holders.push(EarlierVersionHolders {
            version: holders.version,
            tlp: holders.class.tlp,
            hubs,
            notified: false,
        });
    }

    fn add(
        &mut self,
        service: &Publisher,
        notice: SupersessionNotice,
        tlp: Tlp,
        hubs: BTreeSet<HubId>,
    ) -> Result<(), PublishError> {
        let plan = &notice.planned.plan;
        let mut is_sent = !plan.views.is_empty();
        for view in &plan.views {
            is_sent &= was_sent(service, &plan.object, notice.held, &view.hubs)?;
        }
        // Notices are sent unattended, so they cannot be approved. An emergency stop blocks them like any release.
        let may_go = !plan.audit.needs_second_person() && service.log.may_log_release().is_ok();
        let is_reached = |hub: &HubId| (is_sent || may_go) && plan.views.iter().any(|view| view.hubs.contains(hub));
        let (reached, missed): (Vec<HubId>, Vec<HubId>) = hubs.into_iter().partition(is_reached);
        for (hubs, notified) in [(reached, true), (missed, false)].into_iter().filter(|(hubs, _)| !hubs.is_empty()) {
            self.holders.push(EarlierVersionHolders { version: notice.held, tlp, hubs, notified });
        }
        if may_go && !is_sent && !plan.views.is_empty() {
            self.notices.push(notice);
        }
        Ok(())
    }
}

/// Rejects a stricter label on an already stored version. It cannot be applied, and must not look like "nothing to release".
fn refuse_stricter_label(
    service: &Publisher,
    planned: &PlannedPublish,
    records: &[ObjectRecord],
) -> Result<(), PublishError> {
    let stated = planned.obstacle.as_ref().and_then(|obstacle| obstacle.stated);
    let (Some(stated), Some(record)) = (stated, records.last()) else { return Ok(()) };
    let table = release_table(&service.catalog, record)?;
    let stored = table.and_then(|table| Some(table.classes.get(table.container_class()? as usize)?.tlp));
    match stored.is_some_and(|stored| stored < stated) {
        true => {
            Err(PublishError::OtherContent { uuid: record.object.uuid.hyphenated(), version: record.object.version })
        }
        false => Ok(()),
    }
}

fn plan_notice(
    service: &Publisher,
    format: &dyn Format,
    (uuid, version): (ObjectUuid, ObjectVersion),
    class: &MarkingClass,
    hubs: &BTreeSet<HubId>,
    urgent: bool,
) -> Result<PlannedPublish, PublishError> {
    let marking = marking_of(class).map_err(|error| PublishError::Parse(error.into()))?;
    let object = format.superseded(uuid, version, &marking).map_err(PublishError::Parse)?;
    // A notice has no secret content. A fixed seed gives a repeated notice the same root, so recipients see no conflict.
    let seed = AttributeSeed::new(object.native_digest);
    let addressing = Addressing { to: hubs.clone(), only: true, ..Addressing::default() };
    let order = PublishParameters { addressing, urgent, ..PublishParameters::default() };
    let planned = plan_as_marked(service, ParsedObject { object, warnings: Vec::new() }, &order)?.pop();
    Ok(PlannedPublish { seed: Some(seed), derivation: Derivation::None, ..planned.ok_or(PublishError::NotListed)? })
}

/// The marking of a "superseded" notice, which makes it visible to exactly those who could read the earlier version.
fn marking_of(class: &MarkingClass) -> Result<Marking, cresset_protocol::object::marking::MarkingError> {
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
pub(super) fn was_sent(
    service: &Publisher,
    uuid: &ObjectUuid,
    held: ObjectVersion,
    hubs: &[HubId],
) -> Result<bool, PublishError> {
    Ok(service.store.publish_state(&notice_key(uuid, held, hubs))?.is_some())
}

/// The idempotency key of a "superseded" notice. Holders of a version are notified once, however many later versions they miss.
pub(super) fn notice_key(uuid: &ObjectUuid, held: ObjectVersion, hubs: &[HubId]) -> PublishKey {
    PublishKey(domain::NATIVE.digest(&[b"superseded", &codec::encode(&(uuid, held, hubs))]))
}
