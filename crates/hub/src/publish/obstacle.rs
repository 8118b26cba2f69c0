//! Explains why an event is not released to any hub, and suggests a command that would release it.

use std::collections::BTreeSet;

use cresset_interop::Warning;
use cresset_interop::intake::{IntakeSummary, StatedLabel};
use cresset_protocol::object::marking::Tlp;

use super::{PlannedPublish, ReleaseObstacle};
use crate::order::{PublishParameters, distribution_words};
use crate::review::open_signs;

/// Baseline rules that follow from the event's own label, distribution and addressing.
const HANDLING_RULES: [&str; 7] = [
    "unlabelled-not-addressed",
    "amber-not-addressed",
    "amber-strict-not-addressed",
    "red-not-named",
    "outside-group",
    "look-alike-label",
    "unknown-label",
];

/// Explains a plan that releases nothing.
pub(super) fn of(planned: &PlannedPublish, event: &IntakeSummary, order: &PublishParameters) -> ReleaseObstacle {
    let marking = &planned.parsed.object.marking;
    // A TLP colour inside another tag also counts. MISP distribution 1 implies TLP:AMBER+STRICT, but is not a label.
    let is_from_tags = !marking.tlp_is_default && (event.distribution != Some(1) || marking.tlp == Tlp::Red);
    let stated = match event.label {
        StatedLabel::Unreadable => None,
        _ if is_from_tags => Some(marking.tlp),
        StatedLabel::Tag(tlp) => Some(tlp),
        StatedLabel::Absent | StatedLabel::InText(_) => None,
    };
    let plain =
        |reason: String, command: Option<String>| ReleaseObstacle { reason, command, distribution: None, stated };
    if planned.plan.hubs.is_empty() {
        return plain("there is no other hub".to_owned(), None);
    }
    for warning in &planned.parsed.warnings {
        let (reason, command) = match warning {
            Warning::NotInspected { reason, is_accepted: false } => (
                format!("the hub could not scan the file for labels: {reason}"),
                "cresset publish --not-inspected FILE",
            ),
            Warning::UnclearSignInFile => (
                "a column or property may restrict it".to_owned(),
                "cresset review answer ID --label COLOUR --reason TEXT",
            ),
            _ => continue,
        };
        return plain(reason, Some(command.to_owned()));
    }
    if let Some(words) = policy_words(planned) {
        return plain(words, Some("cresset policy why-not FILE HUB".to_owned()));
    }
    if marking.held.is_some() && !open_signs(&planned.parsed).is_empty() {
        let command = "cresset review answer ID --label COLOUR --reason TEXT".to_owned();
        return plain("its text hints at a restriction that its label does not cover".to_owned(), Some(command));
    }
    let addressing = &order.addressing;
    let is_addressed = !addressing.to.is_empty() || (!addressing.groups.is_empty() && stated != Some(Tlp::Red));
    // MISP distribution 1 implies TLP:AMBER+STRICT, which is irrelevant if the label already requires named recipients.
    let distribution = event.distribution.filter(|level| match level {
        0 => true,
        1 => !is_addressed && stated <= Some(Tlp::Green),
        _ => false,
    });
    let mut reasons = Vec::new();
    let mut options = Vec::new();
    let mut label = stated;
    match event.label {
        StatedLabel::Unreadable => {
            reasons.push("it has a label that cannot be read".to_owned());
            // No colour is suggested: the label may well mean TLP:RED.
            options.push("--label COLOUR".to_owned());
        }
        StatedLabel::InText(tlp) if stated.is_none() && !is_addressed => {
            reasons.push(format!("it has no TLP tag, but its text says {tlp}"));
            options.push(format!("--label {}", tlp.label().trim_start_matches("TLP:").to_lowercase()));
            label = Some(tlp);
        }
        StatedLabel::Absent if stated.is_none() && !is_addressed && marking.tlp > Tlp::Green => {
            reasons.push("it has no TLP label".to_owned());
            options.push("--label green".to_owned());
        }
        _ => {}
    }
    if let Some(level) = distribution {
        reasons.push(distribution_words(level));
        options.push("--distribution connected".to_owned());
    } else if marking.groups.is_some() {
        let reason = "it is limited to a sharing group that has none of the recipients in it; choose another group or \
                      distribution in MISP and export it again";
        return plain(reason.to_owned(), None);
    }
    if let Some(label) = label.filter(|label| *label > Tlp::Green && !is_addressed) {
        reasons.push(format!("{label} goes only to hubs that you name"));
        options.push("--to HUB".to_owned());
    }
    let command = match (event.label, options.join(" ")) {
        (_, options) if options.is_empty() => {
            return plain(container_rules(planned).join("; "), Some("cresset policy why-not FILE HUB".to_owned()));
        }
        (StatedLabel::Unreadable, options) => format!("cresset review answer ID {options} --reason TEXT"),
        (_, options) => format!("cresset publish {options} FILE"),
    };
    let distribution = distribution.filter(|_| stated != Some(Tlp::Red));
    ReleaseObstacle { reason: reasons.join(", and "), command: Some(command), distribution, stated }
}

/// The text of the rules, if any, that would withhold the event from every hub regardless of its label.
fn policy_words(planned: &PlannedPublish) -> Option<String> {
    let mut words = BTreeSet::new();
    for hub in &planned.plan.hubs {
        let rules = &hub.held.first()?.rules;
        words.insert(rules.iter().find(|rule| !HANDLING_RULES.contains(&rule.id.as_str()))?.words.as_str());
    }
    Some(Vec::from_iter(words).join("; "))
}

fn container_rules(planned: &PlannedPublish) -> Vec<&str> {
    let rules = planned.plan.hubs.iter().filter_map(|hub| hub.held.first()?.rules.first());
    Vec::from_iter(rules.map(|rule| rule.words.as_str()).collect::<BTreeSet<_>>())
}
