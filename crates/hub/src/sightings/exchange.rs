//! Forwards a sighting to the hubs that hold the sighted attribute, and to no others.
//!
//! Only an event's owner knows who received which attribute. So a hub reports sightings to the owner alone, who forwards them
//! without naming the reporter. Sightings travel as an ordinary object, and release policy decides on each under its attribute's
//! marking. Sightings of TLP:AMBER+STRICT and TLP:RED attributes are never sent.
//!
//! A deleted sighting is taken back: its batch is withdrawn, and the rest of that is sent again. A hub deletes what
//! came with a withdrawn batch. If it has passed that on as the event's owner, it recalls it in turn.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::ParsedObject;
use cresset_interop::sightings::{self, BATCH_MAX, MarkedSighting, SIGHTINGS_MEDIA_TYPE, batch};
use cresset_policy::{Addressing, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, RosterDigest, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;
use parking_lot::Mutex;

use super::{ReportedSighting, SightingReporter, SightingService, find};
use crate::catalog::{Change, Follower, Query, SearchTerm};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next};
use crate::log::is_append_accepted;
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::publish::versions::history::{PublishedVersion, find_followers};
use crate::publish::{self, ExecutionOutcome};
use crate::withdrawal::{Class, LocalWithdrawalRequest};

const PERIOD: Duration = Duration::from_secs(10);
const DUE_MAX: usize = 10_000;
/// Distinct audiences for sightings per hour. Each may cost an audience key, and most of those are reserved for alerts.
const AUDIENCES_MAX: usize = 16;
const HOUR_S: u64 = 3_600;

/// Forwards sightings while the node runs.
pub async fn run_forwarding_loop(service: Arc<SightingService>, mut job: Job<'_>) {
    let recent_audiences = Arc::new(Mutex::new(RecentAudiences::default()));
    loop {
        let work = service.clone();
        let recent_audiences = recent_audiences.clone();
        let forward = move || forward_due_sightings(&work, &mut recent_audiences.lock());
        let outcome = cresset_tasks::spawn_blocking(forward).await;
        job.record(outcome.map_err(ServiceError::internal).flatten());
        job.wait(Next::After(PERIOD)).await;
    }
}

/// The audiences of the last hour, by roster.
#[derive(Default)]
pub(super) struct RecentAudiences(BTreeMap<(RosterDigest, BTreeSet<HubId>), UnixSeconds>);

impl RecentAudiences {
    /// Whether this audience fits the hourly limit.
    pub(super) fn admit_within_hourly_limit(
        &mut self,
        roster: RosterDigest,
        hubs: &BTreeSet<HubId>,
        now: UnixSeconds,
    ) -> bool {
        self.0.retain(|_, since| now.0 < since.0.saturating_add(HOUR_S));
        let audience = (roster, hubs.clone());
        let fits = self.0.contains_key(&audience) || self.0.len() < AUDIENCES_MAX;
        if fits {
            self.0.entry(audience).or_insert(now);
        }
        fits
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SightingAudience {
    hubs: BTreeSet<HubId>,
    /// Exercise data never mixes with real data.
    exercise: bool,
}

/// Sends the sightings that are due to the hubs that may learn of them, in batches for each audience.
///
/// A failure for one event or audience does not stop the others. Its sightings stay due, and an error is returned
/// at the end.
pub(super) fn forward_due_sightings(
    service: &SightingService,
    recent_audiences: &mut RecentAudiences,
) -> Result<(), ServiceError> {
    remove_sightings_of_withdrawn_batches(service)?;
    withdraw_batches_of_deleted_sightings(service, &service.store.sightings.sightings_due(DUE_MAX)?)?;

    let due = service.store.sightings.sightings_due(DUE_MAX)?;
    if due.is_empty() {
        return Ok(());
    }
    service.publisher.first_contact().require_confirmed_roster(service.log.now())?;
    service.log.leaving.check_not_leaving()?;

    // Find the audience of each sighting, opening each event once.
    let mut round = ForwardingRound::default();
    for names in due.chunk_by(|one, next| one.event == next.event) {
        round.route_event_sightings(service, names)?;
    }

    // Those that go nowhere are done.
    service.store.sightings.settle_sightings(&round.not_forwarded)?;
    round.publish(service, recent_audiences)
}

/// The due sightings, sorted by where they go.
#[derive(Default)]
struct ForwardingRound {
    by_audience: BTreeMap<SightingAudience, Vec<(SightingName, MarkedSighting)>>,
    not_forwarded: Vec<SightingName>,
    /// The last failure to find the recipients of an event.
    error: Option<ServiceError>,
}

impl ForwardingRound {
    /// Sorts the sightings of one event. If its recipients cannot be found, they stay due.
    fn route_event_sightings(&mut self, service: &SightingService, names: &[SightingName]) -> Result<(), ServiceError> {
        let Some(first) = names.first() else { return Ok(()) };
        let stored = names.iter().map(|name| find(&service.store, name)).collect::<Result<Vec<_>, _>>()?;
        let sighted =
            Vec::from_iter(stored.iter().flatten().map(|reported| SearchTerm::Element(reported.sighting.attribute)));
        let routes = match SightingRoutes::find_for_event(service, &first.event, &sighted) {
            Ok(routes) => routes,
            Err(error) => {
                self.error = Some(error);
                return Ok(());
            }
        };

        let snapshot = service.membership.snapshot();
        for (name, reported) in names.iter().zip(stored) {
            // A deleted one stays due until it is recalled.
            let Some(reported) = reported else { continue };
            if reported.is_quarantined(&snapshot) {
                self.not_forwarded.push(*name);
                continue;
            }

            match routes.route_sighting(service, reported) {
                Some((audience, sighting)) => self.by_audience.entry(audience).or_default().push((*name, sighting)),
                None => self.not_forwarded.push(*name),
            }
        }
        Ok(())
    }

    /// Publishes the batches of every audience, and only then returns any failure.
    fn publish(self, service: &SightingService, recent_audiences: &mut RecentAudiences) -> Result<(), ServiceError> {
        let mut result = self.error.map_or(Ok(()), Err);

        // Each new audience may cost an encryption key. Those over the hourly limit wait for a later round.
        let roster = service.membership.snapshot().roster.digest();
        for (audience, sightings) in self.by_audience {
            if !recent_audiences.admit_within_hourly_limit(roster, &audience.hubs, service.log.now()) {
                continue;
            }
            for batch in sightings.chunks(BATCH_MAX) {
                result = result.and(publish_and_mark_forwarded(service, &audience, batch));
            }
        }
        result
    }
}

/// Publishes sightings as one object for exactly this audience, and marks them as no longer due.
fn publish_and_mark_forwarded(
    service: &SightingService,
    audience: &SightingAudience,
    entries: &[(SightingName, MarkedSighting)],
) -> Result<(), ServiceError> {
    let (names, sightings): (Vec<SightingName>, Vec<MarkedSighting>) = entries.iter().cloned().unzip();
    let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
    let object = batch(uuid, service.log.now(), audience.exercise, &sightings);

    // Release policy decides on each sighting, and may leave nothing to send.
    let addressing = Addressing { to: audience.hubs.clone(), only: true, ..Addressing::default() };
    let followers = Some(audience.hubs.clone());
    let parameters = PublishParameters { addressing, followers, ..PublishParameters::default() };
    let mut planned = publish::plan_already_marked_object(
        &service.publisher,
        ParsedObject { object, warnings: Vec::new() },
        &parameters,
    )?;
    let snapshot = service.membership.snapshot();
    let is_owed = !audience.hubs.iter().all(|hub| snapshot.may_receive(hub));
    planned.retain(|planned| is_owed || !planned.plan.releases_nothing());
    planned.iter_mut().for_each(|planned| planned.store_unreleased = true);

    for outcome in publish::execute_plans(&service.publisher, planned) {
        // Fail after a temporary failure, so that the sightings stay due. After a final refusal they are not tried again.
        match outcome {
            ExecutionOutcome::Published(published) if !is_append_accepted(&published.answer) => {
                return Err(ServiceError::busy());
            }
            ExecutionOutcome::Refused(_, error) if error.is_transient() => return Err(error.into()),
            ExecutionOutcome::Refused(_, error) => {
                tracing::warn!(%error, "cannot release sightings; they stay at this hub")
            }
            ExecutionOutcome::Published(_) | ExecutionOutcome::Unreleased(_) => {}
        }
    }

    // One that was deleted meanwhile has left all the same.
    service.store.sightings.settle_sightings(&names)?;
    Ok(service.store.sightings.mark_sightings_due(&select_deleted(service, &names)?)?)
}

/// Which hubs may hear more about each unit of one release.
struct UnitRecipients {
    class_by_unit: Vec<u32>,
    classes_by_hub: BTreeMap<HubId, BTreeSet<u32>>,
}

impl UnitRecipients {
    fn from_table(record: &ObjectRecord, table: &ReleaseAudit, snapshot: &MembershipSnapshot) -> Self {
        Self {
            class_by_unit: Vec::from_iter(table.unit_classes()),
            classes_by_hub: find_followers(record, table, snapshot),
        }
    }

    /// The hubs that got the unit at this position of the decision table.
    fn list_hubs_given_unit(&self, unit: usize) -> Vec<HubId> {
        let Some(class) = self.class_by_unit.get(unit) else { return Vec::new() };
        self.classes_by_hub.iter().filter(|(_, released)| released.contains(class)).map(|(hub, _)| *hub).collect()
    }
}

/// For the sighted attributes of an event: its effective marking, and the hubs that may be told of sightings.
#[derive(Default)]
struct SightingRoutes {
    is_own: bool,
    attributes: AttributeRoutes,
}

type AttributeRoutes = HashMap<ObjectUuid, (Marking, BTreeSet<HubId>)>;

impl SightingRoutes {
    /// Finds the hubs that may be told of an event's sightings; none if the event is missing or damaged.
    fn find_for_event(
        service: &SightingService,
        event: &ObjectUuid,
        sighted: &[SearchTerm],
    ) -> Result<Self, ServiceError> {
        let newest =
            service.store.catalog.current(event)?.live().filter(|record| record.format != SIGHTINGS_MEDIA_TYPE);
        let routes = match newest {
            Some(record) if record.origin == service.me => Self::find_for_own_event(service, event, sighted),

            // For another hub's event, sightings go only to the owner: this hub does not know who else has the attribute.
            Some(record) => build_attribute_routes(service, &record, sighted, |_| [record.origin].into())
                .map(|attributes| Self { is_own: false, attributes }),
            None => Ok(Self::default()),
        };

        match routes {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Integrity) => {
                tracing::warn!(event = %event.hyphenated(), %error, "cannot forward the sightings of this event");
                Ok(Self::default())
            }
            routes => routes,
        }
    }

    /// For this hub's own event, sightings go to every hub that received the attribute and is still addressed.
    fn find_for_own_event(
        service: &SightingService,
        event: &ObjectUuid,
        sighted: &[SearchTerm],
    ) -> Result<Self, ServiceError> {
        let (record, releases) = PublishedVersion::load_newest_record_and_releases(&service.publisher, event)?;
        let snapshot = service.membership.snapshot();
        let tables = Vec::from_iter(
            releases.iter().map(|release| UnitRecipients::from_table(&record, &release.table, &snapshot)),
        );
        let recipients =
            |unit: usize| BTreeSet::from_iter(tables.iter().flat_map(|table| table.list_hubs_given_unit(unit)));
        Ok(Self { is_own: true, attributes: build_attribute_routes(service, &record, sighted, recipients)? })
    }

    /// Decides where a sighting (a report about an indicator, such as "seen") is forwarded, and under which
    /// handling rules. Only an event's owner knows who has the indicator, so other hubs report to the owner, who
    /// passes it on to them all. `None` if it is too sensitive, or has nobody to go to.
    fn route_sighting(
        &self,
        service: &SightingService,
        reported: ReportedSighting,
    ) -> Option<(SightingAudience, MarkedSighting)> {
        let (marking, hubs) = self.attributes.get(&reported.sighting.attribute)?;
        let (marking, max_tlp, is_passed_on) = match &reported.reporter {
            // Our own users' sightings are sent up to TLP:AMBER, under the indicator's marking.
            SightingReporter::Account { .. } => (marking.clone(), Tlp::Amber, false),
            // Another hub's is passed on only up to TLP:GREEN, if we own the event and that hub was sent the
            // indicator. The stricter of the two markings applies.
            SightingReporter::Hub { hub, marking: stated, .. } if self.is_own && hubs.contains(hub) => {
                (marking.merge(stated), Tlp::Green, true)
            }
            SightingReporter::Hub { .. } => return None,
        };

        let snapshot = service.membership.snapshot();
        // Also send it back to the reporting hub, because a different set of recipients would need another encryption key.
        // A blocked or suspended hub is sent the batch when it returns, like any update that it has missed.
        let is_member = |hub: &HubId| snapshot.roster.hub(hub).is_some_and(|hub| hub.status.in_standing());
        let is_recipient = |hub: &&HubId| **hub != service.me && is_member(hub);
        let audience =
            SightingAudience { hubs: hubs.iter().filter(is_recipient).copied().collect(), exercise: marking.exercise };
        if marking.tlp > max_tlp || audience.hubs.is_empty() {
            return None;
        }

        Some((audience, MarkedSighting { sighting: reported.sighting, is_passed_on, marking }))
    }
}

/// `hubs` gets the position of a unit in a decision table, where the container comes first.
fn build_attribute_routes(
    service: &SightingService,
    record: &ObjectRecord,
    sighted: &[SearchTerm],
    hubs: impl Fn(usize) -> BTreeSet<HubId>,
) -> Result<AttributeRoutes, ServiceError> {
    let part = service.catalog.open_matching(record, sighted)?.ok_or_else(|| ServiceError::not_found("the event"))?;
    let units = part.view.units().iter().enumerate();
    let mut routes = HashMap::new();
    let Some((container_index, container)) = units.clone().find(|(_, unit)| unit.kind == UnitKind::Container) else {
        return Ok(routes);
    };

    for (index, unit) in units.filter(|(_, unit)| unit.kind == UnitKind::Attribute) {
        let planned = part.position_in_whole_view(index) + usize::from(index < container_index);
        routes.extend(unit.uuid.map(|uuid| (uuid, (unit.marking.merge(&container.marking), hubs(planned)))));
    }
    Ok(routes)
}

/// Withdraws this hub's batches that have a deleted one of the `due` sightings, and makes their other sightings due again.
fn withdraw_batches_of_deleted_sightings(service: &SightingService, due: &[SightingName]) -> Result<(), ServiceError> {
    // A batch that waits for its signature is not in the catalog yet.
    if !service.log.is_gate_open() || service.log.writer.signing_fault().is_some() {
        return Ok(());
    }

    let deleted = select_deleted(service, due)?;
    for name in &deleted {
        for batch in find_live_batches(service, service.me, name)? {
            let mut rest = list_sightings(service, &batch)?;
            rest.retain(|other| other != name);
            service.store.sightings.mark_sightings_due(&rest)?;

            // This class leaves holders a hidden copy, from which they learn what to delete.
            let request =
                LocalWithdrawalRequest::new(batch.object.uuid, Class::Error, "a sighting was deleted", "its reporter");
            service.withdrawals.withdraw(&request)?;
        }
    }
    Ok(service.store.sightings.settle_sightings(&deleted)?)
}

/// Deletes the sightings that another hub has sent in a batch which it has since withdrawn.
pub(super) fn remove_sightings_of_withdrawn_batches(service: &SightingService) -> Result<(), ServiceError> {
    let handle = |changes: &[Change]| -> Result<(), ServiceError> {
        for Change { record, .. } in changes {
            if record.format == SIGHTINGS_MEDIA_TYPE && record.origin != service.me {
                remove_sightings_of_batch(service, record)?;
            }
        }
        Ok(())
    };

    let follower = Follower::new(service.catalog.clone(), "sightings").only_removals();
    while follower.process_next_page(handle)? {}
    Ok(())
}

fn remove_sightings_of_batch(service: &SightingService, batch: &ObjectRecord) -> Result<(), StoreError> {
    for name in list_sightings(service, batch)? {
        let reporter = find(&service.store, &name)?.map(|reported| reported.reporter);
        let is_from_sender = matches!(reporter, Some(SightingReporter::Hub { hub, .. }) if hub == batch.origin);

        // The rest of the batch may have come again already.
        if is_from_sender && find_live_batches(service, batch.origin, &name)?.is_empty() {
            service.store.sightings.remove_sighting(&name)?;
        }
    }
    Ok(())
}

fn select_deleted(service: &SightingService, names: &[SightingName]) -> Result<Vec<SightingName>, StoreError> {
    let mut deleted = Vec::new();
    for name in names {
        if service.store.sightings.sighting(name)?.is_none() {
            deleted.push(*name);
        }
    }
    Ok(deleted)
}

/// The batches of `origin` that have a sighting and are not withdrawn.
fn find_live_batches(
    service: &SightingService,
    origin: HubId,
    name: &SightingName,
) -> Result<Vec<ObjectRecord>, StoreError> {
    let query = Query { terms: vec![vec![SearchTerm::Element(name.uuid)]], origins: vec![origin], ..Query::default() };
    let mut batches = Vec::new();
    for record in service.catalog.scan(&query) {
        let record = record?;
        if list_sightings(service, &record)?.contains(name) {
            batches.push(record);
        }
    }
    Ok(batches)
}

/// Empty for another format, and for a batch that is destroyed.
fn list_sightings(service: &SightingService, batch: &ObjectRecord) -> Result<Vec<SightingName>, StoreError> {
    let view = service.catalog.open_if_readable(&batch.object)?;
    let all = view.and_then(|view| sightings::read(&view).ok()).unwrap_or_default();
    Ok(all.iter().map(|marked| SightingName { event: marked.sighting.event, uuid: marked.sighting.uuid }).collect())
}
