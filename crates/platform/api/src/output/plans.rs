//! Text output of release plans.

use cresset_hub::text::format_utc_time;

use super::Output;
use super::publish::PublishText;
use super::table::Table;
use crate::plans::PlanResponse;

/// Renders a plan's status and what it would release.
pub fn format_plan_response(response: &PlanResponse, output: Output) -> String {
    let mut facts = Table::new(0);
    facts.add_row(["plan", &response.digest]);
    facts.add_row([
        "made",
        &format!("{} under roster version {}", format_utc_time(response.made), response.roster_version),
    ]);
    facts.add_row(["usable until", &format_utc_time(response.until)]);

    add_approval_rows(&mut facts, response);

    if response.fits {
        facts.add_row(["document", "matches the plan, and would be released as shown"]);
    }
    if let Some(outdated) = &response.outdated {
        facts.add_row(["OUTDATED", outdated]);
    }

    let text = PublishText::new(output);
    let objects: Vec<_> = response.objects.iter().map(|object| text.format_object(object)).collect();
    format!("{}\n{}", facts.render(), objects.join("\n"))
}

/// Adds who has approved the plan, or how to get the approval that it still needs.
fn add_approval_rows(facts: &mut Table, response: &PlanResponse) {
    for approval in &response.approved_by {
        let reason = if approval.reason.is_empty() { String::new() } else { format!(": {}", approval.reason) };
        facts.add_row(["approved", &format!("by user {} at {}{reason}", approval.uid, format_utc_time(approval.at))]);
    }

    let needs_second = response.objects.iter().any(|object| !object.second_person.is_empty());
    if needs_second && response.approved_by.is_empty() {
        facts.add_row([
            "to approve",
            "a user other than the publisher must run `cresset review plan approve PLAN FILE`",
        ]);
    }
}
