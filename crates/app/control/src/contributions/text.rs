//! Text output of `cresset contribution`.

use cresset_api::Table;
use cresset_hub::text::{clean, time};
use cresset_misp::contributions::{ContributionList, ContributionSummary};

use super::types::ContributionResponse;

const REPLACED_MAX: usize = 20;

/// Renders the pending contributions.
pub fn list(answer: &ContributionList) -> String {
    if answer.contributions.is_empty() {
        return "No contributions are pending.\n".to_owned();
    }
    let mut table = Table::headed(0, &["id", "since", "organisation", "account", "event"]);
    for line in &answer.contributions {
        let title = if line.taken { format!("{} (UUID taken)", line.title) } else { line.title.clone() };
        table.row([&line.id.to_string(), &time(line.since), &line.organisation, &line.account, &title]);
    }
    format!("{}\n`cresset contribution show ID` shows the details.\n", table.render())
}

/// Renders a contribution's content and the possible next steps.
pub fn one(answer: &ContributionResponse) -> String {
    let ContributionSummary { id, event, version, title, account, organisation, since, taken, media_type } =
        &answer.summary;

    let mut facts = Table::new(0);
    facts.row(["event", &format!("{event} version {version}")]);
    facts.row(["title", title]);
    facts.row(["from", &format!("{account}, {organisation}")]);
    facts.row(["since", &time(*since)]);

    for replaced in answer.replaces.iter().take(REPLACED_MAX) {
        facts.row(["replaces", &format!("{} of {}", replaced.id, replaced.owner)]);
    }
    if answer.replaces.len() > REPLACED_MAX {
        facts.row(["", &format!("and {} more; --json lists all", answer.replaces.len() - REPLACED_MAX)]);
    }
    if *taken {
        facts.row(["UUID", "already used by another owner's object: reject this contribution. Do not mention that object to the author, who may not be allowed to see it"]);
    }

    let mut units = Table::headed(0, &["unit", "tlp", "what", "value"]);
    for contributed in &answer.units {
        units.row([
            &format!("#{}", contributed.unit.position),
            &contributed.unit.tlp,
            &contributed.unit.label,
            &contributed.value,
        ]);
    }

    // Only MISP events have no media type, and only their authors can read why they were refused.
    let refusal = if media_type.is_some() { "deletes it" } else { "rejects it and tells its author why" };
    format!(
        "{}\n{}\nWhat you can do\n\
         * `cresset contribution publish {id} --dry-run` says who would get what\n\
         * `cresset contribution publish {id}` publishes it\n\
         * `cresset contribution refuse {id} --reason ...` {refusal}\n",
        facts.render(),
        units.render()
    )
}

pub(crate) fn refused(line: &ContributionSummary) -> String {
    let event = clean(&line.event);
    let account = clean(&line.account);
    match line.media_type {
        None => format!("{event}: refused. {account} can read the reason.\n"),
        Some(_) => {
            format!("{event}: refused and deleted. Tell {account} why: only MISP clients can read the reason.\n")
        }
    }
}
