//! Forwards a sighting to the hubs that hold the sighted attribute, and to no others.
//!
//! Only an event's owner knows who received which attribute. So a hub reports sightings to the owner alone, who forwards them
//! without naming the reporter. Sightings travel as an ordinary object, and release policy decides on each under its attribute's
//! marking. Sightings of TLP:AMBER+STRICT and TLP:RED attributes are never sent.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::ParsedObject;
use cresset_interop::sightings::{BATCH_MAX, MarkedSighting, SIGHTINGS_MEDIA_TYPE, batch};
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectUuid, RosterDigest, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use super::{ReportedSighting, SightingReporter, SightingService, find};
use crate::catalog::SearchTerm;
use crate::error::{ErrorKind, ServiceError};
use crate::log::is_kept;
use crate::order::PublishParameters;
use crate::publish::history::PublishedVersion;
use crate::publish::{self, ExecutionOutcome};

const PERIOD: Duration = Duration::from_secs(10);
const DUE_MAX: usize = 10_000;
/// Distinct audiences for sightings per hour. Each may cost an audience key, and most of those are reserved for alerts.
const CIRCLES_MAX: usize = 16;
const HOUR_S: u64 = 3_600;

/// Forwards sightings while the node runs.
pub async fn run(service: Arc<SightingService>) {
    if let Err(error) = cresset_tasks::block_in_place(|| service.backfill_values()) {
        tracing::warn!(%error, "cannot store the values of earlier false positives; the next start tries again");
    }

    let mut tick = tokio::time::interval(PERIOD);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let circles = Arc::new(Mutex::new(RecentAudiences::default()));
    loop {
        tick.tick().await;
        let work = service.clone();
        let circles = circles.clone();
        let told = move || tell(&work, &mut circles.lock());
        match cresset_tasks::spawn_blocking(told).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot forward sightings; retrying later"),
            Err(_) => tracing::error!("forwarding sightings stopped unexpectedly"),
        }
    }
}

/// The audiences of the last hour, by roster.
#[derive(Default)]
pub(super) struct RecentAudiences(BTreeMap<(RosterDigest, BTreeSet<HubId>), UnixSeconds>);

impl RecentAudiences {
    /// Whether this audience fits the hourly limit.
    pub(super) fn admit(&mut self, roster: RosterDigest, hubs: &BTreeSet<HubId>, now: UnixSeconds) -> bool {
        self.0.retain(|_, since| now.0 < since.0.saturating_add(HOUR_S));
        let circle = (roster, hubs.clone());
        let fits = self.0.contains_key(&circle) || self.0.len() < CIRCLES_MAX;
        if fits {
            self.0.entry(circle).or_insert(now);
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

pub(super) fn tell(service: &SightingService, circles: &mut RecentAudiences) -> Result<(), ServiceError> {
    let due = service.store.sightings.sightings_due(DUE_MAX)?;
    if due.is_empty() {
        return Ok(());
    }
    service.publisher.first_contact.check(service.log.now())?;
    service.log.leaving.check()?;
    let mut letters = BTreeMap::<SightingAudience, Vec<(SightingName, MarkedSighting)>>::new();
    let mut staying = Vec::new();
    let mut told = Ok(());
    for names in due.chunk_by(|one, next| one.event == next.event) {
        let all = names.iter().map(|name| find(&service.store, name)).collect::<Result<Vec<_>, _>>()?;
        let sighted = Vec::from_iter(all.iter().flatten().map(|one| SearchTerm::Element(one.sighting.attribute)));
        let reach = match names.first().map(|name| SightingRoutes::of(service, &name.event, &sighted)).transpose() {
            Ok(reach) => reach.unwrap_or_default(),
            Err(error) => {
                told = Err(error);
                continue;
            }
        };
        for (name, reported) in names.iter().zip(all) {
            match reported.and_then(|reported| reach.letter(service, reported)) {
                Some((audience, sighting)) => letters.entry(audience).or_default().push((*name, sighting)),
                None => staying.push(*name),
            }
        }
    }
    service.store.sightings.settle_sightings(&staying)?;
    let roster = service.membership.snapshot().roster.digest();
    for (audience, letters) in letters {
        if !circles.admit(roster, &audience.hubs, service.log.now()) {
            continue;
        }
        // A failed event must not block the others.
        for batch in letters.chunks(BATCH_MAX) {
            told = told.and(send(service, &audience, batch));
        }
    }
    told
}

fn send(
    service: &SightingService,
    audience: &SightingAudience,
    all: &[(SightingName, MarkedSighting)],
) -> Result<(), ServiceError> {
    let (names, sightings): (Vec<SightingName>, Vec<MarkedSighting>) = all.iter().cloned().unzip();
    let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
    let object = batch(uuid, service.log.now(), audience.exercise, &sightings);
    let addressing = Addressing { to: audience.hubs.clone(), only: true, ..Addressing::default() };
    let order = PublishParameters { addressing, ..PublishParameters::default() };
    let mut planned =
        publish::plan_as_marked(&service.publisher, ParsedObject { object, warnings: Vec::new() }, &order)?;
    planned.retain(|planned| !planned.plan.releases_nothing());
    for outcome in publish::execute(&service.publisher, planned, &order) {
        match outcome {
            ExecutionOutcome::Published(published) if !is_kept(&published.answer) => return Err(ServiceError::busy()),
            ExecutionOutcome::Refused(_, error) if error.is_passing() => return Err(error.into()),
            ExecutionOutcome::Refused(_, error) => {
                tracing::warn!(%error, "cannot release sightings; they stay at this hub")
            }
            ExecutionOutcome::Published(_) | ExecutionOutcome::Unreleased(_) => {}
        }
    }
    Ok(service.store.sightings.settle_sightings(&names)?)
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
    fn of(service: &SightingService, event: &ObjectUuid, sighted: &[SearchTerm]) -> Result<Self, ServiceError> {
        let newest =
            service.store.catalog.current(event)?.live().filter(|record| record.format != SIGHTINGS_MEDIA_TYPE);
        let reach = match newest {
            Some(record) if record.origin == service.me => Self::of_own(service, event, sighted),
            Some(record) => Self::of_others(service, &record, sighted),
            None => Ok(Self::default()),
        };
        match reach {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Integrity) => {
                tracing::warn!(event = %event.hyphenated(), %error, "cannot forward the sightings of this event");
                Ok(Self::default())
            }
            reach => reach,
        }
    }

    /// For this hub's own event, sightings go to every hub that received the attribute.
    fn of_own(service: &SightingService, event: &ObjectUuid, sighted: &[SearchTerm]) -> Result<Self, ServiceError> {
        let (record, releases) = PublishedVersion::find_releases(&service.publisher, event)?;
        let mut tables = Vec::new();
        for table in releases.iter().map(|release| &release.table) {
            let given =
                table.recipients.iter().enumerate().map(|(at, recipient)| (recipient.hub, table.released_classes(at)));
            tables.push((Vec::from_iter(table.unit_classes()), Vec::from_iter(given)));
        }
        let recipients = |unit: usize| {
            let mut hubs = BTreeSet::new();
            for (classes, given) in &tables {
                let Some(class) = classes.get(unit) else { continue };
                hubs.extend(given.iter().filter(|(_, released)| released.contains(class)).map(|(hub, _)| *hub));
            }
            hubs
        };
        Ok(Self { is_own: true, attributes: attributes(service, &record, sighted, recipients)? })
    }

    /// For another hub's event, sightings go only to the owner: this hub does not know who else has the attribute.
    fn of_others(
        service: &SightingService,
        record: &ObjectRecord,
        sighted: &[SearchTerm],
    ) -> Result<Self, ServiceError> {
        Ok(Self { is_own: false, attributes: attributes(service, record, sighted, |_| [record.origin].into())? })
    }

    /// The audience and content of a forwarded sighting; `None` if it stays here.
    fn letter(
        &self,
        service: &SightingService,
        reported: ReportedSighting,
    ) -> Option<(SightingAudience, MarkedSighting)> {
        let (marking, hubs) = self.attributes.get(&reported.sighting.attribute)?;
        let (marking, limit, is_passed_on) = match &reported.reporter {
            SightingReporter::Account { .. } => (marking.clone(), Tlp::Amber, false),
            // Forward another hub's sighting only up to TLP:GREEN, and only if that hub was sent the attribute.
            SightingReporter::Hub { hub, marking: stated, .. } if self.is_own && hubs.contains(hub) => {
                (marking.merge(stated), Tlp::Green, true)
            }
            SightingReporter::Hub { .. } => return None,
        };
        let snapshot = service.membership.snapshot();
        // Also send it back to the reporting hub, because a different set of recipients would need another encryption key.
        let hears = |hub: &&HubId| **hub != service.me && snapshot.may_receive(hub);
        let audience =
            SightingAudience { hubs: hubs.iter().filter(hears).copied().collect(), exercise: marking.exercise };
        let letter = MarkedSighting { sighting: reported.sighting, is_passed_on, marking };
        (letter.marking.tlp <= limit && !audience.hubs.is_empty()).then_some((audience, letter))
    }
}

/// `hubs` gets the position of a unit in a decision table, where the container comes first.
fn attributes(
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
        let planned = part.position(index) + usize::from(index < container_index);
        routes.extend(unit.uuid.map(|uuid| (uuid, (unit.marking.merge(&container.marking), hubs(planned)))));
    }
    Ok(routes)
}
