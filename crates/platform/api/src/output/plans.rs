//! Plans in words.

use cresset_hub::text::time;

use super::publish;
use super::table::Table;
use crate::plans::PlanAnswer;

/// A plan: how it stands, then what it would release.
pub fn plan(answer: &PlanAnswer) -> String {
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
        facts.row(["to approve", "by somebody else than who publishes: `cresset plan approve PLAN FILE`"]);
    }
    if answer.fits {
        facts.row(["document", "is the one that it was made for, and would go out like this now"]);
    }
    if let Some(outdated) = &answer.outdated {
        facts.row(["OUTDATED", outdated]);
    }
    format!("{}\n{}", facts.render(), answer.objects.iter().map(publish::object).collect::<Vec<_>>().join("\n"))
}
