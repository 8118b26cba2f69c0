//! `cresset search`: one value, a list of them, or words and filters.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use cresset_analysis::control::{LOOK_UP_VALUES, SEARCH_OBJECTS};
use cresset_analysis::export::ResultExportFormat;
use cresset_analysis::lookup::{
    LIST_BYTES_MAX, LookupRequest, LookupRow, LookupTable, RED_NOT_SEARCHED, is_plain_text_value,
};
use cresset_analysis::search::{ObjectSearchHit, SearchPage, SearchRequest, SearchSortOrder};
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::output::publish::normalise_tlp_label;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table, files};
use cresset_hub::access::SourceGroups;
use cresset_hub::catalog::unreadable;
use cresset_hub::detection;
use cresset_hub::text::{
    UNDATED, escape_untrusted, format_day_range, format_hubs_with_imports, format_origin_via_hub, format_utc_day,
    format_utc_time, title_with_exercise_marker,
};
use cresset_interop::passage::PassageKind;
use cresset_provenance::unreadable::UnreadableCounts;
use serde::Serialize;

use super::{
    BlockListExplainRequest, BlockListExplanation, FoundObject, SearchResponse, VALUES_MAX, ValueSearchRequest,
    ValueSearchResult, ValueSearchResults,
};
use crate::list::commands::{align_columns, format_origin_and_title_cells, format_to_minute, render_heading};
use crate::log::describe_log_witness_status;

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset search 198.51.100.0/24 evil.example",
    "cresset search 203.0.113.7 --explain",
    "cresset search --text 'ransom* hospital' --from EE,LU --since 7d",
    "cresset search --file indicators.txt --csv",
];

const VALUE_FILE_BYTES_MAX: usize = 16 << 20;

#[derive(Serialize)]
struct SearchOutput {
    #[serde(flatten)]
    response: SearchResponse,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explanations: Vec<BlockListExplanation>,
}

/// Runs `cresset search`: by words and filters, as a table of values, or value by value.
pub fn run_search_command(client: &ControlClient, arguments: &SearchArguments, output: Output) -> CommandResult {
    if arguments.conditions != SearchFilterArguments::default() {
        return search_and_print_objects(client, arguments, output);
    }
    if arguments.table || arguments.csv || (arguments.account.is_some() && !arguments.explain) {
        return show_value_lookup_table(client, arguments, output);
    }

    let mut values = arguments.values.clone();
    if let Some(file) = &arguments.file {
        let list = files::read_and_decode_text(file, VALUE_FILE_BYTES_MAX)?;
        values.extend(list.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned));
    }

    let result = search_values(client, &values, arguments)?;
    if result.response.found.indexing {
        eprintln!("{INDEXING}");
    }
    output.print(&result, render_output);

    if result.response.found.values.iter().any(|value| !value.objects.is_empty()) {
        return Ok(ExitCode::Ok);
    }

    if !output.json && arguments.values.iter().any(|value| is_plain_text_value(value)) {
        eprintln!("hint: to find a name in titles and texts, use `cresset search --text WORDS`");
    }

    // An unreadable object may hold a value, so the hub cannot say that it has none.
    Ok(if result.response.unreadable_objects > 0 { ExitCode::Integrity } else { ExitCode::NotFound })
}

/// Searches for the values in as many requests as the hub's limit requires, and joins the results.
fn search_values(
    client: &ControlClient,
    values: &[String],
    arguments: &SearchArguments,
) -> Result<SearchOutput, CommandError> {
    let mut found = ValueSearchResults { values: Vec::new(), indexing: false };
    let mut unreadable_objects = 0;
    let mut explanations = Vec::new();

    for chunk in values.chunks(VALUES_MAX) {
        let request = ValueSearchRequest { values: chunk.to_vec(), limit: arguments.limit };
        let response = client.call(super::SEARCH, &request)?;
        found.values.extend(response.found.values);
        found.indexing |= response.found.indexing;
        // Every response counts the whole store, so the counts are not added up.
        unreadable_objects = response.unreadable_objects;

        if arguments.explain {
            let explain_request = BlockListExplainRequest {
                values: request.values,
                limit: request.limit,
                account: arguments.account.clone(),
                min_score: arguments.min_score,
            };
            explanations.extend(client.call(super::listing::EXPLAIN, &explain_request)?.explanations);
        }
    }

    Ok(SearchOutput { response: SearchResponse { found, unreadable_objects }, explanations })
}

fn render_output(result: &SearchOutput) -> String {
    let mut rendered = render_results(&result.response.found);
    rendered.extend(result.explanations.iter().map(render_explanation));

    let counts = UnreadableCounts { objects: result.response.unreadable_objects, documents: 0 };
    if let Some(loss) = unreadable::describe_unreadable_counts(counts) {
        rendered += &format!("INCOMPLETE: {loss}; `cresset doctor` says what to do\n");
    }
    rendered
}

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// Values to find. `198.51.100.0/24` matches the addresses in it, `*.evil.example` the subdomains. With
    /// --text or a filter, an object must have all of them.
    #[arg(value_name = "VALUE", required_unless_present_any = ["file", "conditions"])]
    values: Vec<String>,
    /// Read more values from this file, one per line; `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "conditions")]
    file: Option<PathBuf>,
    #[command(flatten)]
    conditions: SearchFilterArguments,
    /// Maximum number of objects per value, or per page with --text or a filter.
    #[arg(long)]
    limit: Option<usize>,
    /// Print a table of known and unknown values. --file may then also contain free text, from which the values are extracted.
    #[arg(long, conflicts_with_all = ["conditions", "explain", "limit"])]
    table: bool,
    /// Print the objects, or the table of values, as CSV.
    #[arg(long, conflicts_with = "explain")]
    csv: bool,
    /// Explain why each value is or is not in the block lists.
    #[arg(long, conflicts_with = "conditions")]
    explain: bool,
    /// Search as this account, or explain its block lists [default: your own organisation].
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Explain the block lists as requested with this `min_score`.
    #[arg(long, value_name = "SCORE", requires = "explain", value_parser = detection::parse_min_score)]
    min_score: Option<u8>,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[group(id = "conditions", multiple = true)]
struct SearchFilterArguments {
    /// Words that an object has in its title, tags, names or descriptions: `heron`, `ransom*`, `"cozy bear"`, `heron OR egret`.
    /// Case and accents are ignored.
    #[arg(long, value_name = "WORDS")]
    text: Option<String>,
    /// Only objects that name this actor, malware, campaign, technique, vulnerability or product, such as `actor:APT28`.
    /// Aliases, sub-techniques and former ids count too.
    #[arg(long, value_name = "KIND:NAME")]
    topic: Vec<String>,
    /// Only objects from these hubs: country codes, domains, `self` or `others`, such as `EE,LU`.
    #[arg(long, value_name = "HUB,..", value_delimiter = ',')]
    from: Vec<String>,
    /// Only objects that name one of these sectors, such as `energy,health`.
    #[arg(long, value_delimiter = ',')]
    sector: Vec<String>,
    /// Only objects of one of these formats, such as `misp,csaf`.
    #[arg(long, value_delimiter = ',')]
    format: Vec<String>,
    /// Only objects whose strictest label is one of these, such as `green,amber`.
    #[arg(long, value_delimiter = ',')]
    tlp: Vec<String>,
    /// Only objects stored since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Only objects stored until then. A year, month or day counts in full.
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// Only objects that their author dated then or later, in the forms of --since. One without a date counts as reported on arrival.
    #[arg(long, value_name = "WHEN")]
    reported_since: Option<String>,
    /// Only objects that their author dated then or earlier.
    #[arg(long, value_name = "WHEN")]
    reported_until: Option<String>,
    /// The order of the objects: `relevance` (matches in titles and actors first), `newest`, `oldest` or `title` [default: newest].
    #[arg(long, value_name = "ORDER")]
    sort: Option<SearchSortOrder>,
    /// Continue at a cursor that an earlier call printed.
    #[arg(long)]
    cursor: Option<String>,
}

/// Searches objects by words and filters, and prints one page of hits as text, JSON or CSV.
fn search_and_print_objects(client: &ControlClient, arguments: &SearchArguments, output: Output) -> CommandResult {
    let conditions = &arguments.conditions;
    let request = SearchRequest {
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
    };
    let page = client.call(SEARCH_OBJECTS, &AccountScopedRequest { account: arguments.account.clone(), request })?;

    if page.indexing {
        eprintln!("{INDEXING}");
    }
    for note in &page.ambiguous {
        eprintln!("note: {}", escape_untrusted(note));
    }

    if arguments.csv {
        // Notes go to standard error, so that standard output is valid CSV.
        eprint!("{}{}", describe_search_fallback(&page), render_paging_hints(&page));
        Output::TEXT.print(&page, SearchPage::to_csv);
    } else {
        output.print(&page, render_page);
        if !output.json && conditions.text.is_some() && conditions.sort.is_none() && page.hits.len() > 1 {
            eprintln!("hint: the latest to arrive come first; `--sort relevance` lists the best matches first");
        }
    }
    Ok(report_search_outcome(!page.hits.is_empty(), page.incomplete))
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
    let object = &hit.object;
    let title = match (object.title.as_str(), object.format.as_str()) {
        ("", format) => format!("({format}, no title)"),
        (title, "misp") => title.to_owned(),
        (title, format) => format!("{title} ({format})"),
    };
    let title = title_with_exercise_marker(&title, object.exercise);

    let country = object.country.as_deref().unwrap_or("-");
    let (from, title) = format_origin_and_title_cells(country, object.imported_from.as_deref(), &title);
    let tlp = object.tlp.label().trim_start_matches("TLP:");
    let first_line = align_columns([&format_to_minute(object.stored_at), &from, tlp, &object.uuid, &title]);

    let observed = object.format_observed_days().map_or_default(|days| format!(", observed {days}"));
    format!("{first_line}  reported {}{observed}\n{}", object.format_reported_day(), render_snippet_line(hit))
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
    page.ranked_in_groups_of.map_or_default(groups) + &page.next.as_deref().map_or_default(line)
}

const INDEXING: &str =
    "this hub is still indexing its objects after an upgrade: the result is complete, but searches are slow";

/// Returns the exit code of a search made as an account, and warns if the result may be incomplete.
fn report_search_outcome(is_found: bool, is_incomplete: bool) -> ExitCode {
    if is_incomplete {
        eprintln!("INCOMPLETE: this hub cannot read some of its objects; `cresset doctor` says what to do");
    }
    match (is_found, is_incomplete) {
        (true, _) => ExitCode::Ok,
        (false, false) => ExitCode::NotFound,
        (false, true) => ExitCode::Integrity,
    }
}

fn show_value_lookup_table(client: &ControlClient, arguments: &SearchArguments, output: Output) -> CommandResult {
    let list = arguments.file.as_deref().map(|file| files::read_and_decode_text(file, LIST_BYTES_MAX)).transpose()?;
    let request = LookupRequest {
        values: arguments.values.clone(),
        text: list.unwrap_or_default(),
        export: arguments.csv.then_some(ResultExportFormat::Csv),
        known_only: false,
    };
    let table = client.call(LOOK_UP_VALUES, &AccountScopedRequest { account: arguments.account.clone(), request })?;
    if arguments.csv {
        Output::TEXT.print(&table, LookupTable::to_csv);
    } else {
        output.print(&table, render_table);
    }
    if !output.json && !table.values.iter().any(LookupRow::is_known) {
        eprintln!("{RED_NOT_SEARCHED}");
    }
    Ok(report_search_outcome(table.values.iter().any(LookupRow::is_known), table.incomplete))
}

fn render_table(found: &LookupTable) -> String {
    let mut table = Table::with_heading(
        0,
        &["value", "read as", "objects", "from", "first (UTC)", "last (UTC)", "benign", "verdict"],
    );
    for row in &found.values {
        let objects = format!("{}{}", row.objects, if row.more { "+" } else { "" });
        let [first, last] = [row.first_report, row.last_report].map(|time| time.map_or_default(format_to_minute));
        let benign = row.benign.as_deref().unwrap_or_default();
        let from = format_hubs_with_imports(&row.countries.join(" "), &row.imported_from);
        table.add_row([&row.value, &row.kind, &objects, &from, &first, &last, benign, &row.describe()]);
    }
    let known = found.values.iter().filter(|row| row.is_known()).count();
    format!("{}\nKnown: {known} of {}\n", table.render(), pluralise_count(found.values.len(), "value"))
}

fn render_results(answer: &ValueSearchResults) -> String {
    match answer.values.as_slice() {
        [one] => render_value_details(one),
        many => render_overview(many),
    }
}

/// Whether a value is in the block lists, with a line for each report.
fn render_explanation(explanation: &BlockListExplanation) -> String {
    let verdict = match (&explanation.guard, explanation.listed, explanation.reports.is_empty()) {
        (Some(reason), ..) => format!("is kept out of the block lists: it is {}", escape_untrusted(reason)),
        (None, true, _) => match &explanation.entry {
            Some(entry) => format!("is in the block lists as {}", escape_untrusted(entry)),
            None => "is in the block lists".to_owned(),
        },
        (None, false, true) => "is not in the block lists: no object has it as an indicator to block".to_owned(),
        (None, false, false) => "is not in the block lists".to_owned(),
    };
    let mut table = Table::new(2);
    for report in &explanation.reports {
        let listed = if report.listed { "listed" } else { "not listed" };
        table.add_row([&report.country, &format!("{} in {}", report.value, report.object)]);
        table.add_row(["", &format!("{listed}: {}", report.reason)]);
    }
    format!("\n{} {verdict}\n{}", escape_untrusted(&explanation.value), table.render())
}

fn render_value_details(value: &ValueSearchResult) -> String {
    let count = match value.objects.len() {
        0 => "not found in any stored object".to_owned(),
        1 => "in 1 object".to_owned(),
        count => format!("in {count} objects"),
    };
    let more = if value.more { "; there may be more (--limit)" } else { "" };
    let objects: String = value.objects.iter().map(render_object).collect();
    let hubs = match value.reported_by.as_slice() {
        [] | [_] => String::new(),
        hubs => {
            let sources = value.sources.map(|sources| SourceGroups::describe_counts(sources, hubs.len()));
            let sources = sources.unwrap_or_else(|| format!("{} hubs", hubs.len()));
            format!(", reported by {sources} ({})", escape_untrusted(&hubs.join(", ")))
        }
    };
    format!("{} ({}): {count}{hubs}{more}\n{objects}", escape_untrusted(&value.value), value.kind)
}

fn render_object(found: &FoundObject) -> String {
    let summary = &found.summary;
    let mut facts = Table::new(2);
    let title = if found.title.is_empty() { "(none)" } else { &found.title };
    facts.add_row(["title", &title_with_exercise_marker(title, found.exercise)]);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    let hub = format!("{} ({})", summary.country, summary.origin);
    facts.add_row(["from", &format_origin_via_hub(found.imported_from.as_deref(), hub)]);
    if let Some(period) = found.observed {
        facts.add_row(["observed", &format_day_range(period.first, period.last)]);
    }
    facts.add_row(["reported", &(format_utc_day(found.reported_at) + if found.undated { UNDATED } else { "" })]);
    facts.add_row(["here since", &format_utc_time(summary.stored_at)]);
    facts.add_row(["anchored", &describe_log_witness_status(&found.anchoring)]);
    for unit in &found.units {
        let label = format!("{}  {}  {}", unit.unit.label, normalise_tlp_label(&unit.unit.tlp), unit.value);
        facts.add_row([&format!("#{}", unit.unit.position), &label]);
    }
    format!("\n{}", facts.render())
}

fn render_overview(values: &[ValueSearchResult]) -> String {
    let mut table = Table::with_heading(0, &["value", "objects", "from", "since", "newest title"]);
    for value in values {
        let count = format!("{}{}", value.objects.len(), if value.more { "+" } else { "" });
        let listed = value.objects.iter().map(|found| &found.summary.country);
        let countries: BTreeSet<&str> = listed.chain(&value.reported_by).map(String::as_str).collect();
        let origins = BTreeSet::from_iter(value.objects.iter().filter_map(|found| found.imported_from.clone()));
        let countries = format_hubs_with_imports(&Vec::from_iter(countries).join(" "), &Vec::from_iter(origins));
        let first = value.objects.iter().map(|found| found.summary.stored_at).min().map_or_default(format_utc_time);
        let title =
            value.objects.first().map_or_default(|found| title_with_exercise_marker(&found.title, found.exercise));
        table.add_row([&value.value, &count, &countries, &first, &title]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use cresset_hub::log::anchoring::AnchoringLevel;
    use cresset_hub::publish::response::{LeafPosition, LeafState, UnitLabel};
    use serde_json::json;

    use super::*;
    use crate::log::Anchoring;
    use crate::objects::ObjectSummary;
    use crate::search::FoundUnit;

    #[derive(Debug, Parser)]
    struct Search {
        #[command(flatten)]
        arguments: SearchArguments,
    }

    /// Whether the arguments are a search for objects; `None` if they are refused.
    fn has_conditions(arguments: &str) -> Option<bool> {
        let parsed = Search::try_parse_from(std::iter::once("search").chain(arguments.split_whitespace())).ok()?;
        Some(parsed.arguments.conditions != SearchFilterArguments::default())
    }

    #[test]
    fn words_or_filters_make_it_a_search_for_objects() {
        for arguments in ["--text heron", "--since 12h", "192.0.2.1 --from EE,LU --csv", "--sort title"] {
            assert_eq!(has_conditions(arguments), Some(true), "{arguments}");
        }
        for arguments in ["192.0.2.1", "--file list --table", "192.0.2.1 --explain --account grid"] {
            assert_eq!(has_conditions(arguments), Some(false), "{arguments}");
        }
        for arguments in ["", "--csv", "--text heron --explain", "--text heron --file list", "--sort size"] {
            assert_eq!(has_conditions(arguments), None, "{arguments}");
        }
    }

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

    fn value(objects: Vec<FoundObject>) -> ValueSearchResult {
        let value = "198[.]51.100.7".into();
        let kind = "IPv4 address".into();
        ValueSearchResult { value, kind, objects, reported_by: Vec::new(), sources: Some(1), more: false }
    }

    fn found() -> FoundObject {
        let leaf =
            LeafPosition { state: LeafState::Signed, origin: "o".into(), index: Some(7), size: None, leaf_hash: None };
        FoundObject {
            summary: ObjectSummary {
                uuid: "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e".into(),
                version: 3,
                origin: "at.hub.example/prov/1".into(),
                country: "AT".into(),
                units: 4,
                tlp: "GREEN".into(),
                media_type: "m".into(),
                stored_at: 1_790_000_000,
                leaf,
            },
            hub: None,
            imported_from: None,
            title: "Beacons".into(),
            exercise: false,
            reported_at: 1_492_473_600,
            undated: false,
            observed: None,
            anchoring: Anchoring { level: AnchoringLevel::Confirmed, confirmed_by: vec!["LU".into()], of: 2 },
            units: vec![FoundUnit {
                unit: UnitLabel { position: 2, label: "attribute ip-dst".into(), tlp: "GREEN".into() },
                value: "198.51.100.7".into(),
            }],
        }
    }

    #[test]
    fn an_import_names_its_origin_beside_the_importing_hub() {
        let imported = value(vec![FoundObject { imported_from: Some("FI in north".into()), ..found() }]);
        assert!(render_value_details(&imported).contains("FI in north, through AT (at.hub.example/prov/1)"));
        assert!(render_overview(&[imported]).contains("AT; imported from FI in north"));
    }

    #[test]
    fn several_hubs_that_report_a_value_are_named() {
        let line = |hubs: &[&str]| {
            let reported_by = hubs.iter().map(|hub| (*hub).to_owned()).collect();
            render_value_details(&ValueSearchResult { reported_by, ..value(vec![found(), found()]) })
        };
        assert!(line(&["AT", "EE"]).contains("in 2 objects, reported by one source, held by two hubs (AT, EE)\n"));
        assert!(line(&["AT"]).contains("in 2 objects\n"));
    }

    #[test]
    fn one_value_is_told_in_full_and_many_in_a_line_each() {
        let one = render_results(&ValueSearchResults { values: vec![value(vec![found()])], indexing: false });
        for part in [
            "198[.]51.100.7 (IPv4 address): in 1 object",
            "AT (at.hub.example/prov/1)",
            "2026-09-21T14:13:20Z",
            "reported    2017-04-18\n",
            "log entry witnessed by 1 hub (LU)",
            "#2          attribute ip-dst  TLP:GREEN  198.51.100.7",
        ] {
            assert!(one.contains(part), "no `{part}` in\n{one}");
        }
        let many = render_results(&ValueSearchResults {
            values: vec![value(vec![found()]), value(Vec::new())],
            indexing: false,
        });
        assert_eq!(many.lines().count(), 3, "{many}");
        assert!(many.contains("AT    2026-09-21T14:13:20Z  Beacons"), "{many}");
    }
}
