//! The one decision on whether a value is blocked or detected.
//!
//! Two obstacles keep a report from counting: the growth limit, and a PAP that its author has stated. The PAP:AMBER
//! that is assumed without a label is no obstacle.

use std::collections::{BTreeSet, HashSet};
use std::fmt::{self, Display, Formatter};

use cresset_interop::benign::BenignReason;
use cresset_interop::blocklist;
use cresset_interop::indicator::Indicator;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::signs::unit_states_pap_amber;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::marking::Pap;
use cresset_provenance::StoreError;

use super::assessment::{ExclusionReason, IndicatorReport, ValueAssessment, assess_reports};
use crate::access::{AuthorisedView, HeldBackObjects, Reader, Reporter};

/// What an output's receiver does with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Stops traffic. A wrong value does harm, so stale values and those that wait for an operator stay out.
    Block,
    /// Raises alerts, also about old campaigns.
    Detect,
}

/// One report of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedReport {
    /// `None` if it is anonymous, or if sources are not counted.
    pub reporter: Option<Reporter>,
    /// Its times and sightings.
    pub report: IndicatorReport,
    /// What keeps this report out whatever the others say: policy, PAP, the guard or the growth limit.
    pub obstacle: Option<ExclusionReason>,
}

impl CheckedReport {
    /// Whether no obstacle keeps it from this use.
    pub fn counts_for(&self, usage: Use) -> bool {
        match self.obstacle {
            None => true,
            Some(ExclusionReason::Waiting) => usage == Use::Detect,
            Some(_) => false,
        }
    }
}

/// Whether a value is used, and why not.
#[derive(Clone, Copy, Debug)]
pub struct Verdict {
    /// `None` if it is used.
    pub exclusion: Option<ExclusionReason>,
    /// Of the reports that count, or of all if none does.
    pub assessment: ValueAssessment,
    /// When the clock alone may change `exclusion`, in POSIX seconds.
    pub changes_at: Option<u64>,
}

/// Decides from all reports of a value whether it is blocked or detected at `now`. One report without an obstacle is
/// enough. A `min_score` that the receiver asks for replaces the rule that stale values are not blocked.
pub fn verdict(
    reports: impl Iterator<Item = CheckedReport> + Clone,
    usage: Use,
    min_score: Option<u8>,
    now: u64,
) -> Verdict {
    let to_pair = |checked: CheckedReport| (checked.reporter, checked.report);
    let counted = reports.clone().filter(|checked| checked.counts_for(usage));
    if counted.clone().next().is_none() {
        let obstacle = reports.clone().filter_map(|checked| checked.obstacle).min();
        let exclusion = obstacle.or(Some(ExclusionReason::NotForDetection));
        return Verdict { exclusion, assessment: assess_reports(reports.map(to_pair), now), changes_at: None };
    }

    let assessment = assess_reports(counted.map(to_pair), now);
    let stale_from = if usage == Use::Block && min_score.is_none() { assessment.find_stale_time() } else { None };
    let min_score = min_score.unwrap_or(0);
    let changes_at = assessment.next_change_time(min_score);

    match stale_from {
        None => Verdict { exclusion: assessment.exclusion_reason(min_score), assessment, changes_at },
        Some(time) if time <= now => {
            Verdict { exclusion: Some(ExclusionReason::Stale(assessment.seen)), assessment, changes_at }
        }
        Some(time) => Verdict { exclusion: None, assessment, changes_at: Some(time.min(changes_at.unwrap_or(time))) },
    }
}

/// Whether an indicator may be used for detection, and its score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetectionDecision {
    /// Why it is left out; `None` if it is fit for detection.
    pub exclusion: Option<ExclusionReason>,
    /// The score of `assessment`.
    pub score: u8,
    /// When the clock alone may change `exclusion`, in POSIX seconds.
    pub changes_at: Option<u64>,
    /// The assessment of its value. Other objects are fully considered only [with scores](super::IndicatorAssessor::with_scores).
    pub assessment: ValueAssessment,
    /// Why the value is known as benign, if it is.
    pub benign: Option<BenignReason>,
}

impl DetectionDecision {
    /// Whether detection systems may act on the indicator.
    pub fn is_fit_for_detection(&self) -> bool {
        self.exclusion.is_none()
    }
}

impl Display for DetectionDecision {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match (self.exclusion, &self.benign) {
            (_, Some(reason)) => write!(out, "{}: {reason}", ExclusionReason::Benign),
            (Some(exclusion), None) => write!(out, "{exclusion}"),
            (None, None) => write!(out, "{}", self.assessment),
        }
    }
}

/// What the growth limit holds back at one time, as far as it matters for one use.
pub struct GrowthCheck(HeldBackObjects);

impl GrowthCheck {
    /// Asks the block lists. Blocks.
    pub fn load(reader: &Reader<'_>, usage: Use) -> Result<Self, StoreError> {
        Ok(Self(reader.list_held_back(usage == Use::Block)?))
    }

    /// Why an object's value, in canonical form, is held back, if it is.
    pub fn find_obstacle(&self, object: &ObjectUuid, value: &str) -> Option<ExclusionReason> {
        let held = self.0.get(object).filter(|held| (held.has_value)(value))?;
        Some(if held.is_rejected { ExclusionReason::Rejected } else { ExclusionReason::Waiting })
    }

    /// Like [`Self::find_obstacle`], for any value of an indicator.
    pub(super) fn check_indicator(&self, object: &ObjectUuid, indicator: &Indicator) -> Option<ExclusionReason> {
        if !self.0.contains_key(object) {
            return None;
        }
        blocklist::values(indicator).iter().find_map(|value| self.find_obstacle(object, &value.text))
    }

    /// Whether some values of an object wait for an operator.
    pub fn is_waiting(&self, object: &ObjectUuid) -> bool {
        self.0.get(object).is_some_and(|held| !held.is_rejected)
    }

    /// Whether an operator has rejected some values of an object.
    pub(super) fn is_rejected(&self, object: &ObjectUuid) -> bool {
        self.0.get(object).is_some_and(|held| held.is_rejected)
    }

    /// The objects with rejected values, hidden ones included. Never to be served.
    pub fn list_rejected(&self) -> BTreeSet<ObjectUuid> {
        self.0.keys().copied().filter(|object| self.is_rejected(object)).collect()
    }
}

/// The indicators of an object whose PAP:AMBER is stated.
pub(super) enum StatedAmber {
    Nowhere,
    /// The events of an IntelMQ batch are unrelated, so each speaks only for itself.
    InEvents(HashSet<ObjectUuid>),
    Everywhere,
}

impl StatedAmber {
    pub(super) fn from_view(authorised: &AuthorisedView) -> Self {
        if !authorised.grant().states_pap_amber() {
            return Self::Nowhere;
        }
        let view = authorised.view();
        if view.share().media_type != INTELMQ_MEDIA_TYPE {
            return Self::Everywhere;
        }

        let stating = view.units().iter().filter(|unit| unit_states_pap_amber(unit));
        match stating.map(|unit| find_event_id(&unit)).collect::<Option<HashSet<_>>>() {
            Some(events) if !events.is_empty() => Self::InEvents(events),
            _ => Self::Everywhere,
        }
    }

    /// The indicator's PAP, if it is stated and forbids blocking.
    pub(super) fn find_forbidding_pap(&self, indicator: &Indicator) -> Option<Pap> {
        let pap = indicator.marking.pap;
        let is_amber_stated = match self {
            Self::Nowhere => false,
            Self::InEvents(events) => events.contains(&indicator.uuid),
            Self::Everywhere => true,
        };
        (pap == Pap::Red || (pap == Pap::Amber && is_amber_stated)).then_some(pap)
    }
}

/// The IntelMQ event that a unit belongs to, which is the second step of its fields' paths.
fn find_event_id(unit: &Unit) -> Option<ObjectUuid> {
    let PathStep::Uuid(id) = unit.attributes.first()?.path.get(1)? else { return None };
    Some(ObjectUuid(*id))
}
