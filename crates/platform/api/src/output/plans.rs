//! Text output of release plans.

use cresset_hub::text::time;

use super::publish;
use super::table::Table;
use crate::plans::PlanResponse;

/// Renders a plan's status and what it would release.
pub fn plan(response: &PlanResponse) -> String {
    let mut facts = Table::new(0);
    facts.row(["plan", &response.digest]);
    facts.row(["made", &format!("{} under roster version {}", time(response.made), response.roster_version)]);
    facts.row(["usable until", &time(response.until)]);

    for approval in &response.approved_by {
        let reason = if approval.reason.is_empty() { String::new() } else { format!(": {}", approval.reason) };
        facts.row(["approved", &format!("by user {} at {}{reason}", approval.uid, time(approval.at))]);
    }
    let needs_second = response.objects.iter().any(|object| !object.second_person.is_empty());
    if needs_second && response.approved_by.is_empty() {
        facts.row(["to approve", "a user other than the publisher must run `cresset plan approve PLAN FILE`"]);
    }

    if response.fits {
        facts.row(["document", "matches the plan, and would be released as shown"]);
    }
    if let Some(outdated) = &response.outdated {
        facts.row(["OUTDATED", outdated]);
    }

    format!("{}\n{}", facts.render(), response.objects.iter().map(publish::object).collect::<Vec<_>>().join("\n"))
}
