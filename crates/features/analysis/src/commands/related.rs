//! `cresset object related`: lists the objects that share values, actors, campaigns or malware with a given object.

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::{escape_untrusted, format_origin_via_hub, format_utc_time, title_with_exercise_marker};

use crate::control::{RELATED, RelatedRequest};
use crate::related::{RelatedObject, RelatedObjects};
use crate::row::ObjectRow;

/// The arguments of `cresset object related`.
#[derive(Debug, Args)]
pub struct RelatedArguments {
    /// The object's UUID.
    uuid: String,
    /// Show only what this account may see [default: what a person in your own organisation may see].
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
}

/// Runs `cresset object related`.
pub fn run_related_command(client: &ControlClient, arguments: &RelatedArguments, output: Output) -> CommandResult {
    let request = RelatedRequest { uuid: arguments.uuid.clone() };
    let response = client.call(RELATED, &AccountScopedRequest { account: arguments.account.clone(), request })?;
    output.print_success(&response, format_related_objects)
}

fn format_related_objects(response: &RelatedObjects) -> String {
    let count = match (response.total, response.related.len()) {
        (0, _) => "no related object".to_owned(),
        (1, _) => "1 related object".to_owned(),
        (total, shown) if shown < total => format!("the best {shown} of {total} related objects"),
        (total, _) => format!("{total} related objects"),
    };
    let hits: String = response.related.iter().map(format_related_object).collect();
    format!(
        "{}: {count}\n{hits}\n{}\n",
        escape_untrusted(&format_object_title(&response.object)),
        response.coverage.describe()
    )
}

/// Formats one related object for the terminal: what it is, when it was reported, and what it shares.
fn format_related_object(hit: &RelatedObject) -> String {
    let object = &hit.object;
    let mut facts = Table::new(2);
    facts.add_row(["title", &format_object_title(object)]);
    facts.add_row(["object", &format!("{}  {}", object.uuid, object.tlp.label())]);
    facts.add_row(["from", &format_origin(object)]);

    if let Some(days) = object.format_observed_days() {
        facts.add_row(["observed", &days]);
    }
    facts.add_row(["reported", &object.format_reported_day()]);
    facts.add_row(["here since", &format_utc_time(object.stored_at)]);

    add_score_and_overlap_rows(&mut facts, hit);
    format!("\n{}", facts.render())
}

/// Adds the score of a related object, and what it shares.
fn add_score_and_overlap_rows(facts: &mut Table, hit: &RelatedObject) {
    facts.add_row(["score", &format!("{:.2}, for {}", hit.score, hit.describe_overlap())]);
    for (number, reason) in hit.iter_non_technique_reasons().enumerate() {
        let heading = if number == 0 { "shares" } else { "" };
        facts.add_row([heading, &format!("{} ({}, in {} objects)", reason.name, reason.kind, reason.objects)]);
    }

    // The response lists only the rarest shared values and names, and counts the rest.
    let unlisted = (hit.shared_values + hit.shared_names).saturating_sub(hit.iter_non_technique_reasons().count());
    if unlisted > 0 {
        facts.add_row(["", &format!("and {unlisted} more")]);
    }
    if hit.shared_techniques > 0 {
        facts.add_row(["also", &pluralise_count(hit.shared_techniques, "technique")]);
    }
}

pub(crate) fn format_object_title(object: &ObjectRow) -> String {
    title_with_exercise_marker(if object.title.is_empty() { "(no title)" } else { &object.title }, object.exercise)
}

/// Formats a reporter from its country, import origin and organisation. Policy may withhold any of them.
pub(crate) fn format_reporter(
    country: Option<&str>,
    imported_from: Option<&str>,
    organisation: Option<&str>,
) -> String {
    let country = format_origin_via_hub(imported_from, country.unwrap_or("unnamed hub"));
    match organisation {
        Some(organisation) if imported_from.is_some() => format!("{organisation}, {country}"),
        Some(organisation) => format!("{country}, {organisation}"),
        None => country,
    }
}

pub(crate) fn format_origin(object: &ObjectRow) -> String {
    format_reporter(object.country.as_deref(), object.imported_from.as_deref(), object.organisation.as_deref())
}
