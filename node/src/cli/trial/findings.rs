//! The trial's page: the hub's decisions, grouped by their reasons.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use askama::Template;
use cresset_api::CommandError;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::pluralise_count;
use cresset_control::explain::{ExplainQuery, WHY_NOT_OBJECT};
use cresset_hub::publish::response::{Outcome, PublishedObject};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_ui::text::{look_up_country_name, tlp_colour};
use serde::Serialize;

use super::arguments::TrialArguments;

const EXAMPLES_MAX: usize = 3;
/// Reasons in one section. Errors name the place in their file, so a folder of bad files can have thousands.
const REASONS_MAX: usize = 40;

#[derive(Template)]
#[template(path = "trial.html")]
pub(super) struct Findings<'a> {
    arguments: &'a TrialArguments,
    pub(super) misp_section: Option<String>,
    pub(super) totals: Totals,
    /// The strictest label of all objects, which the page bears.
    tlp: Tlp,
    /// How many objects each partner gets whole, and how many in part.
    received: BTreeMap<String, (usize, usize)>,
    reasons: BTreeMap<(&'static str, String, String), Reason>,
}

/// The number of objects with each outcome.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Totals {
    shared: usize,
    waiting: usize,
    kept: usize,
    unchanged: usize,
    refused: usize,
}

/// What holds back some objects, or parts of them.
#[derive(Default)]
struct Reason {
    /// The rule, or the group in the inbox.
    id: String,
    words: String,
    objects: usize,
    examples: Vec<(Tlp, String)>,
    /// What the hub suggests for the first example.
    command: Option<String>,
    /// The UUID of the first example, and a hub from which the rule keeps it.
    withheld: Option<(String, String)>,
    /// What would let that hub get it.
    ways: Vec<String>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(arguments: &'a TrialArguments) -> Self {
        Self {
            arguments,
            misp_section: None,
            totals: Totals::default(),
            tlp: Tlp::Clear,
            received: BTreeMap::new(),
            reasons: BTreeMap::new(),
        }
    }

    pub(super) fn add_object(&mut self, title: &str, object: &PublishedObject) {
        *self.totals.count_of(object.outcome) += 1;
        if object.outcome == Outcome::Shared {
            for hub in object.hubs.iter().filter(|hub| !hub.released.is_empty()) {
                let (whole, in_part) = self.received.entry(hub.country.clone()).or_default();
                *(if hub.held.is_empty() { whole } else { in_part }) += 1;
            }
        }

        let tlp = find_strictest_label(object);
        self.tlp = self.tlp.max(tlp);
        for found in list_reasons(object) {
            let key = (object.outcome.name(), found.id.clone(), found.words.clone());
            let reason = self.reasons.entry(key).or_insert(found);
            reason.objects += 1;
            if reason.examples.len() < EXAMPLES_MAX {
                reason.examples.push((tlp, if title.is_empty() { &object.uuid } else { title }.to_owned()));
            }
        }
    }

    pub(super) fn add_refused_file(&mut self, error: &CommandError) {
        let (path, cause) = match error {
            CommandError::Input { path, cause, .. } => (path.display().to_string(), cause.clone()),
            CommandError::File { path, source } => (path.display().to_string(), source.to_string()),
            _ => (String::new(), error.to_string()),
        };
        let refused = Some(Vec::from_iter([cause].into_iter().chain(error.hint())).join("\nhint: "));
        self.add_object(&path, &PublishedObject { outcome: Outcome::Refused, refused, ..PublishedObject::default() });
    }

    /// Asks the hub what would release the first example of each rule.
    pub(super) fn ask_for_remedies(&mut self, client: &ControlClient) -> Result<(), ClientError> {
        for reason in self.reasons.values_mut() {
            let Some((object, hub)) = reason.withheld.take() else { continue };
            let query = ExplainQuery { hub, object: Some(object), ..ExplainQuery::default() };
            let explained = match client.call(WHY_NOT_OBJECT, &query) {
                // A later file may have replaced the example. The rule's own words remain.
                Err(ClientError::Refused(_)) => continue,
                explained => explained?,
            };

            let mut answers = explained.objects.into_iter().flat_map(|object| object.answers);
            let answer = answers.find(|answer| answer.reasons.iter().any(|rule| rule.id == reason.id));
            reason.ways = answer.into_iter().flat_map(|answer| answer.ways).map(|way| way.join(", and ")).collect();
        }
        Ok(())
    }

    /// The commonest first.
    fn list_reasons_for(&self, outcome: &str) -> Vec<&Reason> {
        let of_outcome = self.reasons.iter().filter(|((name, ..), _)| *name == outcome);
        let mut reasons = Vec::from_iter(of_outcome.map(|(_, reason)| reason));
        reasons.sort_by_key(|reason| Reverse(reason.objects));
        reasons
    }
}

fn list_reasons(object: &PublishedObject) -> Vec<Reason> {
    match (object.outcome, &object.not_released) {
        (Outcome::Waiting, _) => object.causes.iter().map(|cause| describe_cause(object, cause)).collect(),
        (Outcome::Kept, Some(unreleased)) => {
            let rule = list_withholding_rules(object).into_iter().next().unwrap_or_default();
            vec![Reason { words: unreleased.reason.clone(), command: unreleased.command.clone(), ..rule }]
        }
        (Outcome::Refused, _) => {
            vec![Reason { words: object.refused.clone().unwrap_or_default(), ..Reason::default() }]
        }
        (Outcome::Unchanged, _) => vec![Reason { words: "read before".to_owned(), ..Reason::default() }],
        (Outcome::Shared, _) if object.hubs.iter().all(|hub| hub.held.is_empty()) => {
            vec![Reason { words: "every partner gets all of it".to_owned(), ..Reason::default() }]
        }
        (Outcome::Shared | Outcome::Kept, _) => list_withholding_rules(object),
    }
}

/// In the order of the units, so the rule that holds the object itself is the first.
fn list_withholding_rules(object: &PublishedObject) -> Vec<Reason> {
    let mut seen = BTreeSet::new();
    let held = object.hubs.iter().flat_map(|hub| hub.held.iter().map(move |held| (hub, held)));
    let rules = held.filter(|(_, held)| seen.insert(&held.rule)).map(|(hub, held)| Reason {
        id: held.rule.to_string(),
        words: held.words.to_string(),
        withheld: Some((object.uuid.clone(), hub.country.clone())),
        ..Reason::default()
    });
    rules.collect()
}

fn describe_cause(object: &PublishedObject, cause: &str) -> Reason {
    let rule = cause.split_once(':').map(|(_, rule)| rule);
    let questions = object.unclear.iter().map(|question| (&question.rule, &question.words));
    let mut rules = questions.chain(object.second_person.iter().map(|rule| (&rule.rule, &rule.words)));
    let words = rules.find(|(id, _)| Some(id.as_str()) == rule).map(|(_, words)| words);

    // A question about the MISP distribution comes from no rule.
    let unreleased = object.not_released.as_ref();
    let words = words.or(unreleased.map(|unreleased| &unreleased.reason)).map_or(cause, String::as_str);
    let command = unreleased.and_then(|unreleased| unreleased.command.clone());
    Reason { id: cause.to_owned(), words: words.to_owned(), command, ..Reason::default() }
}

/// What the hub could not read counts as unlabelled.
fn find_strictest_label(object: &PublishedObject) -> Tlp {
    let hub = object.hubs.iter().take(1);
    let units = hub.flat_map(|hub| hub.released.iter().chain(hub.held.iter().map(|held| &held.unit)));
    let labels = units.map(|unit| Tlp::from_user_input(&unit.tlp).unwrap_or(Tlp::Red));
    labels.max().unwrap_or_else(|| Marking::unlabelled().tlp)
}

impl Totals {
    fn count_of(&mut self, outcome: Outcome) -> &mut usize {
        match outcome {
            Outcome::Shared => &mut self.shared,
            Outcome::Waiting => &mut self.waiting,
            Outcome::Kept => &mut self.kept,
            Outcome::Unchanged => &mut self.unchanged,
            Outcome::Refused => &mut self.refused,
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shared, waiting, kept, unchanged, refused } = *self;
        let all = pluralise_count(shared + waiting + kept + unchanged + refused, "object");
        write!(f, "{all}: {shared} would leave, {waiting} would wait, {kept} would stay")?;
        for (count, what) in [(unchanged, "repeated"), (refused, "refused")].iter().filter(|(count, _)| *count > 0) {
            write!(f, ", {count} {what}")?;
        }
        f.write_str(".")
    }
}
