//! What is counted about one object.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use cresset_hub::access::AuthorisedView;
use cresset_hub::sightings::{Reporter, VisibleSighting};
use cresset_interop::Formats;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, AlertKind, MESSAGE_MEDIA_TYPE};
use cresset_interop::indicator::indicators;
use cresset_interop::sector::Sectors;
use cresset_interop::sightings::{SIGHTINGS_MEDIA_TYPE, SightingKind};
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::ids::{HubId, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;

pub(super) const DAY_S: u64 = 86_400;

/// Who shared an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Source {
    /// `None` if policy withholds the origin.
    pub(super) hub: Option<HubId>,
    /// The organisation that created it; empty if the object does not say.
    pub(super) contributor: String,
}

/// The visible part of one object, as numbers.
pub(super) struct Fact {
    /// The version and the digest of the grant that it was read under.
    pub(super) stamp: (ObjectVersion, u64),
    /// When its first visible version was stored here.
    pub(super) time: UnixSeconds,
    pub(super) source: Arc<Source>,
    pub(super) format: &'static str,
    /// The label of the object as a whole.
    pub(super) tlp: Tlp,
    pub(super) sectors: Sectors,
    /// Hashes of its distinct values, as far as they are in the sample.
    pub(super) values: Box<[u64]>,
    /// Hashes of the other hubs and organisations that reported a sighting.
    pub(super) consumers: Box<[u64]>,
    /// Indicators for detection, and those of them that are on a warning list.
    pub(super) indicators: u32,
    pub(super) listed: u32,
    pub(super) has_context: bool,
    pub(super) is_withdrawn: bool,
    pub(super) delay: Option<Delay>,
}

/// Seconds until an object was stored here.
#[derive(Clone, Copy)]
pub(super) enum Delay {
    /// From the earliest time at which one of its values was seen.
    Release(u32),
    /// From the time at which the sender of an alert became aware.
    Warning(u32),
}

impl Fact {
    /// `None` for what does not count: exercises, and what only refers to another object.
    pub(super) fn of(
        authorised: &AuthorisedView,
        time: UnixSeconds,
        formats: &Formats,
        lists: &WarningLists,
        sampling: u32,
    ) -> Option<Self> {
        let (view, handle) = (authorised.view(), authorised.handle());
        let media_type = view.share().media_type.as_str();
        let (schema, units) = (formats.schema(media_type), view.units());
        let marking = units.of_kind(UnitKind::Container).next()?.marking.clone();
        let alert = (media_type == ALERT_MEDIA_TYPE).then(|| formats.rebuild(view).ok()).flatten();
        let alert: Option<Alert> = alert.and_then(|document| serde_json::from_slice(&document).ok());
        let is_reference = [SIGHTINGS_MEDIA_TYPE, MESSAGE_MEDIA_TYPE].contains(&media_type)
            || alert.as_ref().is_some_and(|alert| alert.kind == AlertKind::EarlyWarning);
        if is_reference || marking.exercise {
            return None;
        }
        let since = |then: u64| time.0.checked_sub(then).map(|delay| u32::try_from(delay).unwrap_or(u32::MAX));
        let hub = (!authorised.grant().is_anonymous()).then_some(handle.origin);
        let mut fact = Self {
            stamp: (handle.object.version, authorised.grant().digest()),
            time,
            source: Arc::new(Source { hub, contributor: cresset_hub::catalog::source_name(schema, units) }),
            format: formats.get(media_type).ok()?.name(),
            tlp: marking.tlp,
            sectors: Sectors::default(),
            values: Box::default(),
            consumers: Box::default(),
            indicators: 0,
            listed: 0,
            has_context: alert.as_ref().is_some_and(|alert| !alert.description.is_empty()),
            is_withdrawn: false,
            delay: alert.and_then(|alert| since(alert.aware_at?)).map(Delay::Warning),
        };
        units.iter().for_each(|unit| fact.sectors.add_unit(schema, &unit));
        fact.has_context |= fact.sectors != Sectors::default();
        let (mut values, mut first_seen) = (Vec::new(), None);
        for indicator in indicators(schema, view).filter(|indicator| !indicator.marking.exercise) {
            values.extend(indicator.observables.iter().map(|observable| hash(&observable.key())));
            first_seen = first_seen.into_iter().chain(indicator.first_seen).min();
            fact.has_context |= indicator.comment.is_some();
            if indicator.to_detect {
                fact.indicators += 1;
                fact.listed += u32::from(!lists.find(&indicator.type_name, &indicator.value).is_empty());
            }
        }
        fact.delay = fact.delay.or(first_seen.and_then(since).map(Delay::Release));
        fact.values = distinct(values);
        fact.sample(sampling);
        Some(fact)
    }

    /// Keeps one value in two to the power of `sampling`, the same ones in every object; returns how many remain.
    pub(super) fn sample(&mut self, sampling: u32) -> usize {
        self.values = self.values.iter().copied().filter(|value| value.trailing_zeros() >= sampling).collect();
        self.values.len()
    }

    /// Notes who has seen one of its values, other than the hub that shared it and that hub's accounts.
    pub(super) fn set_sightings(&mut self, sightings: &[VisibleSighting], origin: &HubId, this_hub: &HubId) {
        let seen = sightings.iter().filter(|visible| visible.reported.sighting.kind == SightingKind::Seen);
        let consumers = seen.filter_map(|visible| match &visible.reported.reporter {
            Reporter::Account { organisation, .. } => (origin != this_hub).then(|| hash(organisation)),
            Reporter::Hub { hub, is_passed_on, .. } => (hub != origin || *is_passed_on).then(|| hash(hub)),
        });
        self.consumers = distinct(consumers.collect());
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn distinct(mut hashes: Vec<u64>) -> Box<[u64]> {
    hashes.sort_unstable();
    hashes.dedup();
    hashes.into()
}
