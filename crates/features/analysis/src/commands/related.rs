//! `cresset related`: lists the objects that share values, actors, campaigns or malware with a given object.

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::output::counted;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::{clean, mark_exercise, through, time};

use crate::control::{RELATED_ROUTE, RelatedRequest};
use crate::related::{RelatedObject, RelatedObjects};
use crate::row::ObjectRow;

/// The arguments of `cresset related`.
#[derive(Debug, Args)]
pub struct RelatedArguments {
    /// The object's UUID.
    uuid: String,
    /// Show only what this account may see [default: what a person in your own organisation may see].
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
}

/// Runs `cresset related`.
pub fn run(client: &ControlClient, arguments: &RelatedArguments, output: Output) -> CommandResult {
    let request = RelatedRequest { uuid: arguments.uuid.clone() };
    let response: RelatedObjects =
        client.post(RELATED_ROUTE, &AccountScopedRequest { account: arguments.account.clone(), request })?;
    output.finish(&response, text)
}

fn text(response: &RelatedObjects) -> String {
    let count = match (response.total, response.related.len()) {
        (0, _) => "no related object".to_owned(),
        (1, _) => "1 related object".to_owned(),
        (total, shown) if shown < total => format!("the best {shown} of {total} related objects"),
        (total, _) => format!("{total} related objects"),
    };
    let hits: String = response.related.iter().map(hit).collect();
    format!("{}: {count}\n{hits}\n{}\n", clean(&title(&response.object)), response.coverage.describe())
}

/// Formats one related object for the terminal: what it is, when it was reported, and what it shares.
fn hit(hit: &RelatedObject) -> String {
    let object = &hit.object;
    let mut facts = Table::new(2);
    facts.row(["title", &title(object)]);
    facts.row(["object", &format!("{}  {}", object.uuid, object.tlp.label())]);
    let from = reporter(object.country.as_deref(), object.imported_from.as_deref(), object.organisation.as_deref());
    facts.row(["from", &from]);

    if let Some(days) = object.observed_text() {
        facts.row(["observed", &days]);
    }
    facts.row(["reported", &object.reported()]);
    facts.row(["here since", &time(object.stored_at)]);

    facts.row(["score", &format!("{:.2}, for {}", hit.score, hit.describe_overlap())]);
    for (number, reason) in hit.evidence().enumerate() {
        let heading = if number == 0 { "shares" } else { "" };
        facts.row([heading, &format!("{} ({}, in {} objects)", reason.name, reason.kind, reason.objects)]);
    }

    // The response lists only the rarest shared values and names, and counts the rest.
    let unlisted = (hit.shared_values + hit.shared_names).saturating_sub(hit.evidence().count());
    if unlisted > 0 {
        facts.row(["", &format!("and {unlisted} more")]);
    }
    if hit.shared_techniques > 0 {
        facts.row(["also", &counted(hit.shared_techniques, "technique")]);
    }

    format!("\n{}", facts.render())
}

pub(crate) fn title(object: &ObjectRow) -> String {
    mark_exercise(if object.title.is_empty() { "(no title)" } else { &object.title }, object.exercise)
}

/// Formats a reporter from its country, import origin and organisation. Policy may withhold any of them.
pub(crate) fn reporter(country: Option<&str>, imported_from: Option<&str>, organisation: Option<&str>) -> String {
    let country = through(imported_from, country.unwrap_or("unnamed hub"));
    match organisation {
        Some(organisation) if imported_from.is_some() => format!("{organisation}, {country}"),
        Some(organisation) => format!("{country}, {organisation}"),
        None => country,
    }
}
