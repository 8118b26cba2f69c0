//! What became of many objects, in a few lines.

use std::collections::BTreeMap;

use cresset_hub::publish::response::{Outcome, PublishedObject};
use cresset_hub::text::escape_untrusted;

use crate::output::table::Table;

/// How many different reasons are named.
const REASONS_MAX: usize = 12;

/// Counts the outcomes, as in `307 stored: 94 shared, 24 waiting, 189 kept, 0 refused`. A failed file counts as refused.
pub fn format_totals(objects: &[PublishedObject], failed_files: usize) -> String {
    let count = |outcome| objects.iter().filter(|object| object.outcome == outcome).count();
    let refused = count(Outcome::Refused);
    let unchanged = match count(Outcome::Unchanged) {
        0 => String::new(),
        count => format!("{count} unchanged, "),
    };
    format!(
        "{} stored: {} shared, {} waiting, {} kept, {unchanged}{} refused",
        objects.len() - refused,
        count(Outcome::Shared),
        count(Outcome::Waiting),
        count(Outcome::Kept),
        refused + failed_files
    )
}

/// Says why objects wait or are kept, and what else a reader of each object's details would have seen.
pub(super) fn format_reasons(objects: &[PublishedObject]) -> String {
    let mut counts = BTreeMap::<(&str, &str), usize>::new();
    let mut add = |what, why| *counts.entry((what, why)).or_default() += 1;
    for object in objects.iter().filter(|object| object.refused.is_none()) {
        let waits = if object.outcome == Outcome::Waiting { "waiting" } else { "partly waiting" };
        object.causes.iter().for_each(|cause| add(waits, cause.as_str()));

        if let (Outcome::Kept, Some(unreleased)) = (object.outcome, &object.not_released) {
            add("kept", unreleased.reason.as_str());
        }
        if !object.superseded_at.is_empty() || !object.earlier.is_empty() || !object.affected.is_empty() {
            add("replacing", "other hubs lose an earlier version, or other stored objects change");
        }
        if !object.warnings.is_empty() || !object.quality.is_empty() {
            add("with warnings", "`-v` shows them");
        }
    }

    let mut reasons = Vec::from_iter(counts);
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut table = Table::new(2);
    for ((what, why), count) in reasons.iter().take(REASONS_MAX) {
        table.add_row([&format!("{count} {what}"), *why]);
    }
    table.render() + "With `-v` or `--json`, the output has each object.\n"
}

/// Points to the inbox if something now waits there for a person.
pub(super) fn format_next_steps(objects: &[PublishedObject]) -> String {
    let in_inbox = objects.iter().filter(|object| object.waiting.is_some());
    let needs_person = |cause: &&String| !["hold", "embargo", "signing"].contains(&cause.as_str());
    let mut causes =
        Vec::from_iter(in_inbox.flat_map(|object| &object.causes).filter(needs_person).map(String::as_str));
    causes.sort_unstable();
    causes.dedup();

    if causes.is_empty() {
        return String::new();
    }
    format!(
        "\nNext: `cresset inbox` shows what waits, and how to answer it ({}).\n",
        escape_untrusted(&causes.join(", "))
    )
}
