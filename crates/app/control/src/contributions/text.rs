//! Text output of `cresset review contribution`.

use cresset_api::Table;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_misp::contributions::{ContributionList, ContributionSummary};

use super::types::ContributionResponse;

const REPLACED_MAX: usize = 20;

/// Renders the pending contributions.
pub fn render_list(answer: &ContributionList) -> String {
    if answer.contributions.is_empty() {
        return "No contributions are pending.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "since", "organisation", "account", "event"]);
    for line in &answer.contributions {
        let title = if line.taken { format!("{} (UUID taken)", line.title) } else { line.title.clone() };
        table.add_row([&line.id.to_string(), &format_utc_time(line.since), &line.organisation, &line.account, &title]);
    }
    format!("{}\n`cresset review contribution show ID` shows the details.\n", table.render())
}

/// Renders a contribution's content and the possible next steps.
pub fn render_contribution(answer: &ContributionResponse) -> String {
    let ContributionSummary { id, media_type, .. } = &answer.summary;

    // Only MISP events have no media type, and only their authors can read why they were refused.
    let refusal = if media_type.is_some() { "deletes it" } else { "rejects it and tells its author why" };
    format!(
        "{}\n{}\nWhat you can do\n\
             * `cresset review contribution approve {id} --dry-run` says who would get what\n\
             * `cresset review contribution approve {id}` publishes it\n\
             * `cresset review contribution reject {id} --reason ...` {refusal}\n",
        render_metadata_table(answer),
        render_units(answer)
    )
}

/// Renders who contributed what, and which stored objects it would replace.
fn render_metadata_table(answer: &ContributionResponse) -> String {
    let ContributionSummary { event, version, title, account, organisation, since, taken, .. } = &answer.summary;

    let mut facts = Table::new(0);
    facts.add_row(["event", &format!("{event} version {version}")]);
    facts.add_row(["title", title]);
    facts.add_row(["from", &format!("{account}, {organisation}")]);
    facts.add_row(["since", &format_utc_time(*since)]);

    for replaced in answer.replaces.iter().take(REPLACED_MAX) {
        facts.add_row(["replaces", &format!("{} of {}", replaced.id, replaced.owner)]);
    }
    if answer.replaces.len() > REPLACED_MAX {
        facts.add_row(["", &format!("and {} more; --json lists all", answer.replaces.len() - REPLACED_MAX)]);
    }
    if *taken {
        facts.add_row(["UUID", "already used by another owner's object: reject this contribution. Do not mention that object to the author, who may not be allowed to see it"]);
    }
    facts.render()
}

/// Renders a row for each unit of a contribution.
fn render_units(answer: &ContributionResponse) -> String {
    let mut units = Table::with_heading(0, &["unit", "tlp", "what", "value"]);
    for contributed in &answer.units {
        units.add_row([
            &format!("#{}", contributed.unit.position),
            &contributed.unit.tlp,
            &contributed.unit.label,
            &contributed.value,
        ]);
    }
    units.render()
}

pub(crate) fn render_refusal(line: &ContributionSummary) -> String {
    let event = escape_untrusted(&line.event);
    let account = escape_untrusted(&line.account);
    match line.media_type {
        None => format!("{event}: refused. {account} can read the reason.\n"),
        Some(_) => {
            format!("{event}: refused and deleted. Tell {account} why: only MISP clients can read the reason.\n")
        }
    }
}
