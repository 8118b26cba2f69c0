//! A plan in one sentence, and the exceptions to that sentence.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::GatewayContext;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};

use crate::objects::units;
use crate::operations::{HubPlan, PlannedObject, UnitGroupDecision};

/// An exception names this many of the objects that it concerns.
const TITLES_MAX: usize = 3;

/// What a person must know before they release a plan.
pub(super) struct PlanSummary {
    /// The title of its object, or the number of its objects.
    pub(super) subject: String,
    /// The strictest label of the parts that leave.
    pub(super) tlp: Option<Tlp>,
    /// Each with the titles of the objects that it concerns, if the plan has several.
    pub(super) exceptions: Vec<(String, String)>,
}

impl PlanSummary {
    pub(super) fn new(context: &GatewayContext, objects: &[PlannedObject]) -> Self {
        let hubs = objects.iter().flat_map(|object| &object.hubs);
        let recipients = hubs.filter(|hub| hub.outcomes.iter().any(|outcome| outcome.is_released));
        let recipients = BTreeSet::from_iter(recipients.map(|hub| hub.domain.as_str()));

        // An exception that several objects share is listed once.
        let mut exceptions = Vec::new();
        let mut titles = BTreeMap::<String, Vec<String>>::new();
        for object in objects {
            let title = units::format_heading(context, &object.view);
            for text in list_exceptions(object, &recipients) {
                if !titles.contains_key(&text) {
                    exceptions.push(text.clone());
                }
                titles.entry(text).or_default().push(title.clone());
            }
        }

        let with_titles = |text: String| {
            let concerned = titles.get(&text).filter(|_| objects.len() > 1);
            (capitalise_first_letter(text), concerned.map(|titles| abridge(titles)).unwrap_or_default())
        };
        let subject = match objects {
            [object] => units::format_heading(context, &object.view),
            several => format!("A file with {}", format_count_with_noun(several.len(), "object")),
        };
        let tlp = objects.iter().filter_map(find_strictest_released_tlp).max();
        Self { subject, tlp, exceptions: exceptions.into_iter().map(with_titles).collect() }
    }
}

fn abridge(titles: &[String]) -> String {
    match titles.get(..TITLES_MAX) {
        Some(first) if titles.len() > TITLES_MAX => {
            format!("{} and {} more", first.join("; "), titles.len() - TITLES_MAX)
        }
        _ => titles.join("; "),
    }
}

fn find_strictest_released_tlp(object: &PlannedObject) -> Option<Tlp> {
    // The units of one decision have the same marking, so the first stands for all.
    let released = object.hubs.iter().flat_map(|hub| &hub.outcomes).filter(|outcome| outcome.is_released);
    let positions = BTreeSet::from_iter(released.filter_map(|outcome| Some(*outcome.units.first()? as usize)));
    object.view.view().units().at(positions.iter().copied()).map(|unit| unit.marking.tlp).max()
}

/// Says what the plan's recipients do not get of an object, or get changed, and adds the warnings of the dry run.
fn list_exceptions(object: &PlannedObject, recipients: &BTreeSet<&str>) -> Vec<String> {
    if let Some(reason) = &object.not_released {
        return std::iter::once(format!("stays here: {reason}")).chain(object.warnings.iter().cloned()).collect();
    }

    let mut countries = BTreeMap::<_, Vec<String>>::new();
    for hub in object.hubs.iter().filter(|hub| recipients.contains(hub.domain.as_str())) {
        for exception in count_exceptional_units(hub) {
            countries.entry(exception).or_default().push(look_up_country_name(&hub.country));
        }
    }

    let mut sentences = Vec::new();
    for (((fate, reason), count), countries) in countries {
        sentences.push(format!("{} {fate} {}: {reason}", format_count_with_noun(count, "part"), countries.join(", ")));
    }
    sentences.extend(object.warnings.iter().cloned());
    sentences
}

/// Counts the units that a hub does not get as they are, by their fate and its reason.
fn count_exceptional_units(hub: &HubPlan) -> BTreeMap<(&'static str, String), usize> {
    let is_exceptional = |outcome: &&UnitGroupDecision| !outcome.is_released || !outcome.changes.is_empty();
    let mut counts = BTreeMap::new();
    for outcome in hub.outcomes.iter().filter(is_exceptional) {
        let key = if outcome.is_released {
            ("will be changed for", outcome.changes.join(", "))
        } else {
            ("will be withheld from", outcome.describe_rule())
        };
        *counts.entry(key).or_default() += outcome.units.len();
    }
    counts
}
