//! Text output of release plans.

use cresset_hub::text::time;

use super::publish;
use super::table::Table;
use crate::plans::PlanResponse;

/// Renders a plan's status and what it would release.
pub fn plan(answer: &PlanResponse) -> String {
    let mut facts = Table::new(0);
    facts.row(["plan", &answer.digest]);
    facts.row(["made", &format!("{} under roster version {}", time(answer.made), answer.roster_version)]);
    facts.row(["usable until", &time(answer.until)]);
    for word in &answer.approved_by {
        let reason = if word.reason.is_empty() { String::new() } else { format!(": {}", word.reason) };
        facts.row(["approved", &format!("by user {} at {}{reason}", word.uid, time(word.at))]);
    }
    let needs_second = answer.objects.iter().any(|object| !object.second_person.is_empty());
    if needs_second && answer.approved_by.is_empty() {
        facts.row(["to approve", "a user other than the publisher must run `cresset plan approve PLAN FILE`"]);
    }
    if answer.fits {
        facts.row(["document", "matches the plan, and would be released as shown"]);
    }
    if let Some(outdated) = &answer.outdated {
        facts.row(["OUTDATED", outdated]);
    }
    format!("{}\n{}", facts.render(), answer.objects.iter().map(publish::object).collect::<Vec<_>>().join("\n"))
}
