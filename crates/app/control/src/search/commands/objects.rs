//! `cresset search --text WORDS`, and its filters.

use cresset_analysis::control::SEARCH_OBJECTS;
use cresset_analysis::export::ResultExportFormat;
use cresset_analysis::lookup::RED_NOT_SEARCHED;
use cresset_analysis::search::{ObjectSearchHit, SearchPage, SearchRequest};
use cresset_api::client::ControlClient;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::{escape_untrusted, title_with_exercise_marker};
use cresset_interop::passage::PassageKind;

use super::arguments::SearchArguments;
use super::outcome::{INDEXING, report_search_outcome};
use crate::list::commands::{align_columns, format_origin_and_title_cells, format_to_minute, render_heading};

/// Searches objects by words and filters, and prints one page of hits as text, JSON or CSV.
pub(super) fn search_and_print_objects(
    client: &ControlClient,
    arguments: &SearchArguments,
    output: Output,
) -> CommandResult {
    let request = build_request(arguments);
    let page = client.call(SEARCH_OBJECTS, &AccountScopedRequest { account: arguments.account.clone(), request })?;

    if page.indexing {
        eprintln!("{INDEXING}");
    }
    for note in &page.ambiguous {
        eprintln!("note: {}", escape_untrusted(note));
    }

    print_page(&page, arguments, output);
    Ok(report_search_outcome(!page.hits.is_empty(), page.incomplete))
}

/// Translates the command's arguments into a search request.
fn build_request(arguments: &SearchArguments) -> SearchRequest {
    let conditions = &arguments.conditions;
    SearchRequest {
        text: conditions.text.clone().unwrap_or_default(),
        values: arguments.values.clone(),
        topics: conditions.topic.clone(),
        countries: conditions.from.clone(),
        sectors: conditions.sector.clone(),
        formats: conditions.format.clone(),
        tlp: conditions.tlp.clone(),
        since: conditions.since.clone(),
        until: conditions.until.clone(),
        reported_since: conditions.reported_since.clone(),
        reported_until: conditions.reported_until.clone(),
        sort: conditions.sort.unwrap_or_default(),
        limit: arguments.limit,
        cursor: conditions.cursor.clone(),
        export: arguments.csv.then_some(ResultExportFormat::Csv),
    }
}

/// Prints the hits as CSV, text or JSON.
fn print_page(page: &SearchPage, arguments: &SearchArguments, output: Output) {
    let conditions = &arguments.conditions;
    if arguments.csv {
        // Notes go to standard error, so that standard output is valid CSV.
        eprint!("{}{}", describe_search_fallback(page), render_paging_hints(page));
        Output::TEXT.print(page, SearchPage::to_csv);
    } else {
        output.print(page, render_page);
        if !output.json && conditions.text.is_some() && conditions.sort.is_none() && page.hits.len() > 1 {
            eprintln!("hint: the latest to arrive come first; `--sort relevance` lists the best matches first");
        }
    }
}

fn render_page(page: &SearchPage) -> String {
    if page.hits.is_empty() {
        return format!("No object matches. {RED_NOT_SEARCHED}\n");
    }
    let rows: String = page.hits.iter().map(render_hit).collect();
    format!("{}{}{rows}{}", describe_search_fallback(page), render_heading(), render_paging_hints(page))
}

/// As in `cresset list`, with a line for the author's date, and one for the match if the title does not show it.
fn render_hit(hit: &ObjectSearchHit) -> String {
    let observed = hit.object.format_observed_days().map(|days| format!(", observed {days}")).unwrap_or_default();
    let first_line = render_hit_columns(hit);
    format!("{first_line}  reported {}{observed}\n{}", hit.object.format_reported_day(), render_snippet_line(hit))
}

/// Renders a hit in the columns of `cresset list`.
fn render_hit_columns(ObjectSearchHit { object, .. }: &ObjectSearchHit) -> String {
    let title = match (object.title.as_str(), object.format.as_str()) {
        ("", format) => format!("({format}, no title)"),
        (title, "misp") => title.to_owned(),
        (title, format) => format!("{title} ({format})"),
    };
    let title = title_with_exercise_marker(&title, object.exercise);

    let country = object.country.as_deref().unwrap_or("-");
    let (from, title) = format_origin_and_title_cells(country, object.imported_from.as_deref(), &title);
    let tlp = object.tlp.label().trim_start_matches("TLP:");
    align_columns([&format_to_minute(object.stored_at), &from, tlp, &object.uuid, &title])
}

/// Renders the text that matched. Empty if the title already shows it.
fn render_snippet_line(ObjectSearchHit { object, snippet }: &ObjectSearchHit) -> String {
    let Some(snippet) = snippet else { return String::new() };
    if snippet.field == PassageKind::Title.name() || snippet.format_line() == object.title {
        return String::new();
    }
    format!("  {}: {}\n", escape_untrusted(&snippet.field), escape_untrusted(&snippet.format_line()))
}

fn describe_search_fallback(page: &SearchPage) -> &'static str {
    if page.as_prefixes {
        "No object contains these exact words. These objects contain words that start with them, or names that end in them.\n\n"
    } else if page.only_catalogues {
        "No report contains these words. These objects are catalogues.\n\n"
    } else {
        ""
    }
}

fn render_paging_hints(page: &SearchPage) -> String {
    let line =
        |next: &str| format!("\nFor more objects, repeat the command with --cursor {}\n", escape_untrusted(next));
    let groups = |size: usize| {
        format!("\nHits are ranked {size} at a time, beginning with the latest matches in titles and names.\n")
    };
    page.ranked_in_groups_of.map(groups).unwrap_or_default() + &page.next.as_deref().map(line).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hit_says_where_it_matched_and_stays_text() {
        let object = json!({
            "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "title": "Beacons", "format": "stix", "tlp": "TLP:AMBER",
            "country": null, "organisation": null, "stored_at": 1_790_000_000, "reported_at": 1_500_000_000, "tags": [],
        });
        let snippet =
            json!({ "field": "description", "before": "…of the ", "text": "Heron", "after": " \u{202e}gang" });
        let page = json!({
            "hits": [{ "object": object, "snippet": snippet }], "next": "abc", "total": null, "as_prefixes": false,
            "indexing": false, "incomplete": false,
        });
        let expected = "\
STORED (UTC)      FROM  TLP           OBJECT                                TITLE
2026-09-21 14:13  -     AMBER         5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e  Beacons (stix)
  reported 2017-07-14
  description: …of the Heron \\u{202e}gang

For more objects, repeat the command with --cursor abc
";
        assert_eq!(render_page(&serde_json::from_value(page).unwrap()), expected);
    }
}
