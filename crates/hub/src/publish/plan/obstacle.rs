//! Explains why an event is not released to any hub, and suggests a command that would release it.

use std::collections::BTreeSet;

use cresset_interop::Warning;
use cresset_interop::intake::{IntakeSummary, StatedLabel};
use cresset_protocol::object::marking::Tlp;

use crate::order::{PublishParameters, describe_misp_distribution};
use crate::publish::{PlannedPublish, ReleaseObstacle};
use crate::review::unresolved_restriction_fingerprints;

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

const REVIEW_COMMAND: &str = "cresset review answer ID --label COLOUR --reason TEXT";
const WHY_NOT_COMMAND: &str = "cresset policy why-not FILE HUB";

/// Explains a plan that releases nothing.
pub(in crate::publish) fn explain_unreleased(
    planned: &PlannedPublish,
    event: &IntakeSummary,
    parameters: &PublishParameters,
) -> ReleaseObstacle {
    let stated = find_stated_tlp(planned, event);
    let obstacle = find_obstacle_options_cannot_fix(planned)
        .unwrap_or_else(|| explain_obstacle_with_remedies(planned, event, parameters, stated));
    ReleaseObstacle { stated, ..obstacle }
}

fn new_obstacle(reason: &str, command: Option<&str>) -> ReleaseObstacle {
    ReleaseObstacle { reason: reason.to_owned(), command: command.map(str::to_owned), distribution: None, stated: None }
}

/// The TLP that an event's tags state.
fn find_stated_tlp(planned: &PlannedPublish, event: &IntakeSummary) -> Option<Tlp> {
    let marking = &planned.parsed.object.marking;
    // A TLP colour inside another tag also counts. MISP distribution 1 implies TLP:AMBER+STRICT, but is not a label.
    let is_from_tags = !marking.tlp_is_default && (event.distribution != Some(1) || marking.tlp == Tlp::Red);
    match event.label {
        StatedLabel::Unreadable => None,
        _ if is_from_tags => Some(marking.tlp),
        StatedLabel::Tag(tlp) => Some(tlp),
        StatedLabel::Absent | StatedLabel::InText(_) => None,
    }
}

/// Finds a reason for releasing nothing that the options `--label`, `--distribution` and `--to` would not remove.
fn find_obstacle_options_cannot_fix(planned: &PlannedPublish) -> Option<ReleaseObstacle> {
    if planned.plan.hubs.is_empty() {
        return Some(new_obstacle("there is no other hub", None));
    }

    if let Some(obstacle) = planned.parsed.warnings.iter().find_map(explain_warning) {
        return Some(obstacle);
    }

    if let Some(explanation) = describe_blocking_rules(planned) {
        return Some(new_obstacle(&explanation, Some(WHY_NOT_COMMAND)));
    }

    if planned.parsed.object.marking.held.is_some() && !unresolved_restriction_fingerprints(&planned.parsed).is_empty()
    {
        let reason = "its text hints at a restriction that its label does not cover";
        return Some(new_obstacle(reason, Some(REVIEW_COMMAND)));
    }
    None
}

/// The obstacle that a parser's warning stands for, if any.
fn explain_warning(warning: &Warning) -> Option<ReleaseObstacle> {
    match warning {
        Warning::NotInspected { reason, is_accepted: false } => {
            let reason = format!("the hub could not scan the file for labels: {reason}");
            Some(new_obstacle(&reason, Some("cresset publish --not-inspected FILE")))
        }
        Warning::UnclearSignInFile => Some(new_obstacle("a column or property may restrict it", Some(REVIEW_COMMAND))),
        _ => None,
    }
}

/// The reasons for which an event is withheld, and the command-line option that removes each.
#[derive(Default)]
struct Remedies {
    reasons: Vec<String>,
    options: Vec<String>,
}

impl Remedies {
    fn add_remedy(&mut self, reason: &str, option: &str) {
        self.reasons.push(reason.to_owned());
        self.options.push(option.to_owned());
    }

    fn format_command(&self, event: &IntakeSummary) -> String {
        let options = self.options.join(" ");
        match event.label {
            StatedLabel::Unreadable => format!("cresset review answer ID {options} --reason TEXT"),
            _ => format!("cresset publish {options} FILE"),
        }
    }

    /// Suggests `--label` if that would help. Returns the TLP that it takes from the event's text, if it does.
    fn suggest_label(&mut self, event: &IntakeSummary, needs_label: bool, assumed: Tlp) -> Option<Tlp> {
        match event.label {
            // No colour is suggested: the label may well mean TLP:RED.
            StatedLabel::Unreadable => self.add_remedy("it has a label that cannot be read", "--label COLOUR"),
            StatedLabel::InText(tlp) if needs_label => {
                let option = format!("--label {}", tlp.label().trim_start_matches("TLP:").to_lowercase());
                self.add_remedy(&format!("it has no TLP tag, but its text says {tlp}"), &option);
                return Some(tlp);
            }
            StatedLabel::Absent if needs_label && assumed > Tlp::Green => {
                self.add_remedy("it has no TLP label", "--label green")
            }
            _ => {}
        }
        None
    }

    /// Suggests `--to` if an event with this label goes only to named hubs.
    fn suggest_recipients(&mut self, label: Option<Tlp>) {
        if let Some(label) = label
            && label > Tlp::Green
        {
            self.add_remedy(&format!("{label} goes only to hubs that you name"), "--to HUB");
        }
    }
}

/// Explains to a publisher why no hub would get their event, and suggests a command that would share it. For
/// example, a TLP:AMBER event needs `--to HUB`. It looks at the label, the MISP distribution and the recipients in
/// turn. `stated` is the TLP in the event's own tags.
fn explain_obstacle_with_remedies(
    planned: &PlannedPublish,
    event: &IntakeSummary,
    parameters: &PublishParameters,
    stated: Option<Tlp>,
) -> ReleaseObstacle {
    let marking = &planned.parsed.object.marking;
    let is_addressed = has_eligible_recipients(parameters, stated);
    let needs_label = stated.is_none() && !is_addressed;

    // Would a label help?
    let mut remedies = Remedies::default();
    let label = remedies.suggest_label(event, needs_label, marking.tlp).or(stated);

    // Would a wider MISP distribution help? No option overrides a sharing group, so for that just give the reason.
    let blocking_distribution = find_blocking_distribution(event, stated, is_addressed);
    if let Some(level) = blocking_distribution {
        remedies.add_remedy(&describe_misp_distribution(level), "--distribution connected");
    } else if marking.groups.is_some() {
        let reason = "it is limited to a sharing group that has none of the recipients in it; choose another group or \
                      distribution in MISP and export it again";
        return new_obstacle(reason, None);
    }

    // Would naming the recipients?
    if !is_addressed {
        remedies.suggest_recipients(label);
    }

    // If no option would help, quote the rules that withheld it.
    if remedies.options.is_empty() {
        return new_obstacle(&list_container_rules(planned).join("; "), Some(WHY_NOT_COMMAND));
    }

    ReleaseObstacle {
        reason: remedies.reasons.join(", and "),
        command: Some(remedies.format_command(event)),

        // For TLP:RED, the distribution is not reported as something that the operator can override.
        distribution: if stated == Some(Tlp::Red) { None } else { blocking_distribution },
        stated,
    }
}

/// Whether a request names hubs or groups. TLP:RED goes only to named hubs, so a group does not count for it.
fn has_eligible_recipients(parameters: &PublishParameters, stated: Option<Tlp>) -> bool {
    let addressing = &parameters.addressing;
    !addressing.to.is_empty() || (!addressing.groups.is_empty() && stated != Some(Tlp::Red))
}

/// The MISP distribution of an event, if that keeps it at this hub.
fn find_blocking_distribution(event: &IntakeSummary, stated: Option<Tlp>, is_addressed: bool) -> Option<u8> {
    const OWN_ORGANISATION: u8 = 0;
    const THIS_COMMUNITY: u8 = 1;

    match event.distribution? {
        OWN_ORGANISATION => Some(OWN_ORGANISATION),
        // This implies TLP:AMBER+STRICT, which is irrelevant if the label already requires named recipients.
        THIS_COMMUNITY if !is_addressed && stated <= Some(Tlp::Green) => Some(THIS_COMMUNITY),
        _ => None,
    }
}

/// The text of the rules, if any, that would withhold the event from every hub regardless of its label.
fn describe_blocking_rules(planned: &PlannedPublish) -> Option<String> {
    let mut explanations = BTreeSet::new();
    for hub in &planned.plan.hubs {
        let rules = &hub.held.first()?.rules;
        explanations.insert(rules.iter().find(|rule| !HANDLING_RULES.contains(&rule.id.as_str()))?.words.as_str());
    }
    Some(Vec::from_iter(explanations).join("; "))
}

fn list_container_rules(planned: &PlannedPublish) -> Vec<&str> {
    let rules = planned.plan.hubs.iter().filter_map(|hub| hub.held.first()?.rules.first());
    Vec::from_iter(rules.map(|rule| rule.words.as_str()).collect::<BTreeSet<_>>())
}
