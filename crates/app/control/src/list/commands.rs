//! `cresset list`: what arrived and what this hub published.

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output};
use cresset_cli::period;
use cresset_hub::text::{escape_untrusted, format_utc_time, title_with_exercise_marker};
use jiff::Timestamp;

use super::{LIMIT, LIMIT_MAX, LIST, ListQuery, ListResponse, ListedObject, ObjectChange, parse_tlps};

pub(crate) const EXAMPLES: &[&str] = &["cresset list --since 24h --from others --tlp amber,red"];

/// How long each `--follow` request waits for a change. Short, because a hub waits for open requests when it shuts down.
const FOLLOW_WAIT_S: u64 = 2;

#[derive(Clone, Debug, Args)]
pub struct ListArguments {
    /// Only objects stored since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "WHEN", value_parser = parse_since)]
    since: Option<u64>,
    /// Only objects from these hubs: country codes, domains, `self` or `others`, such as `EE,LU`.
    #[arg(long, value_name = "HUB,..")]
    from: Option<String>,
    /// Only objects whose strictest label is one of these, such as `amber,red`.
    #[arg(long, value_name = "TLP", value_parser = validate_tlps)]
    tlp: Option<String>,
    /// Only objects with this tag, on the object or on anything in it. Case is ignored.
    #[arg(long)]
    tag: Option<String>,
    /// Only objects of this format: `misp`, `alert`, `sightings` or a media type. Messages are listed only with `message`.
    #[arg(long)]
    format: Option<String>,
    /// Objects on a page.
    #[arg(long, default_value_t = LIMIT as u64, value_parser = clap::value_parser!(u64).range(1..=LIMIT_MAX as u64))]
    limit: u64,
    /// Continue at a cursor that an earlier call printed: with older objects, or under --follow with newer ones.
    #[arg(long)]
    cursor: Option<String>,
    /// Print the newest objects, then each change as it happens. With --json, one JSON object on each line.
    #[arg(long, short)]
    follow: bool,
}

pub fn list_or_follow_objects(client: &ControlClient, arguments: &ListArguments, output: Output) -> CommandResult {
    if arguments.follow {
        return follow_changes(client, arguments, output);
    }
    let page = client.call(LIST, &ListQuery { cursor: arguments.cursor.clone(), ..arguments.to_query() })?;
    output.print_success(&page, |page| render_page(page, arguments))
}

/// Prints the newest objects, and then each change as it happens, like `tail -f`. It polls the hub with a cursor
/// (`after`), the position reached in the hub's list of changes. Runs until the output is closed or a request
/// fails.
fn follow_changes(client: &ControlClient, arguments: &ListArguments, output: Output) -> CommandResult {
    let (mut objects, mut after) = fetch_initial_objects_and_cursor(client, arguments)?;
    let mut lines = if output.json { String::new() } else { render_heading() };

    // The first request does not wait, so that an invalid cursor fails before anything is printed.
    let mut wait_s = 0;
    loop {
        let page =
            client.call(LIST, &ListQuery { after: Some(after), wait_s: Some(wait_s), ..arguments.to_query() })?;
        objects.extend(page.objects);

        // In the first round, this also covers the objects from the starting point.
        for object in objects.drain(..) {
            if output.json {
                lines += &(serde_json::to_string(&object).map_err(CommandError::Json)? + "\n");
            } else {
                lines += &render_row(&object);
            }
        }

        if !cresset_cli::print_or_exit(lines.as_bytes()) {
            // The reader closed the pipe, as `head` does.
            return Ok(ExitCode::Ok);
        }

        // Continue after this page. From now on, the hub holds each request open for a while if nothing has
        // changed.
        lines.clear();
        after = page.next.unwrap_or(page.latest);
        wait_s = FOLLOW_WAIT_S;
    }
}

/// Returns the objects to print first, and the cursor from which to follow changes.
fn fetch_initial_objects_and_cursor(
    client: &ControlClient,
    arguments: &ListArguments,
) -> Result<(Vec<ListedObject>, String), CommandError> {
    if let Some(cursor) = &arguments.cursor {
        return Ok((Vec::new(), cursor.clone()));
    }

    let page = client.call(LIST, &arguments.to_query())?;
    if page.next.is_some() {
        eprintln!("Older objects are left out; `cresset list` pages through them.");
    }

    // The page has the newest object first, but the output runs from old to new.
    Ok((page.objects.into_iter().rev().collect(), page.latest))
}

impl ListArguments {
    fn to_query(&self) -> ListQuery {
        let Self { since, from, tlp, tag, format, limit, .. } = self.clone();
        ListQuery { since, from, tlp, tag, format, limit: Some(limit as usize), ..ListQuery::default() }
    }
}

fn parse_since(text: &str) -> Result<u64, String> {
    period::parse_start(text).map(|time| time.0)
}

fn validate_tlps(text: &str) -> Result<String, String> {
    parse_tlps(text).map(|_| text.to_owned())
}

fn render_page(page: &ListResponse, arguments: &ListArguments) -> String {
    let mut text = match page.objects.as_slice() {
        [] => render_empty_page(arguments),
        objects => render_heading() + &objects.iter().map(render_row).collect::<String>(),
    };
    if let Some(cursor) = &page.next {
        text += &format!("\nFor older objects, repeat the command with --cursor {}\n", escape_untrusted(cursor));
    }
    text
}

fn render_empty_page(arguments: &ListArguments) -> String {
    let ListArguments { from, tlp, tag, format, .. } = arguments;
    let given = [("from", from), ("tlp", tlp), ("tag", tag), ("format", format)]
        .into_iter()
        .filter_map(|(name, value)| Some(format!("--{name} {}", escape_untrusted(value.as_ref()?))));
    let since = arguments.since.map(|since| format!("--since {}", format_utc_time(since)));
    let filters = since.into_iter().chain(given).collect::<Vec<_>>().join(" ");
    let held = "Objects that wait for review are not listed here: see `cresset review held`.";
    match (&arguments.cursor, filters.is_empty()) {
        (Some(_), _) => "No older objects.\n".to_owned(),
        (None, false) => format!("No object matches {filters}.\n{held}\n"),
        (None, true) => format!(
            "This hub has no objects yet. `cresset publish FILE` publishes one; `cresset peer list` shows whether other hubs are \
             connected.\n{held}\n"
        ),
    }
}

pub(crate) fn render_heading() -> String {
    align_columns(["STORED (UTC)", "FROM", "TLP", "OBJECT", "TITLE"])
}

/// One line for each object, however long its title, so that `grep` and `--follow` work on lines.
fn render_row(object: &ListedObject) -> String {
    let stored = format_to_minute(object.stored_at);
    let title = match (object.change, object.title.as_deref()) {
        (ObjectChange::Withdrawn, _) => "(withdrawn)".to_owned(),
        (ObjectChange::Erased, _) => "(erased)".to_owned(),
        (ObjectChange::Stored, None) => "(unreadable: see `cresset doctor`)".to_owned(),
        (ObjectChange::Stored, Some("")) => format!("({}, no title)", object.format),
        (ObjectChange::Stored, Some(title)) if object.format == "misp" => title.to_owned(),
        (ObjectChange::Stored, Some(title)) => format!("{title} ({})", object.format),
    };
    let from = if object.own { "self" } else { &object.country };
    let (from, title) = format_origin_and_title_cells(
        from,
        object.imported_from.as_deref(),
        &title_with_exercise_marker(&title, object.exercise),
    );
    align_columns([&stored, &from, object.tlp.strip_prefix("TLP:").unwrap_or(&object.tlp), &object.uuid, &title])
}

/// The FROM and TITLE cells. An imported object's origin is too wide for FROM, which gets a `*`, so it prefixes the title.
pub(crate) fn format_origin_and_title_cells(from: &str, imported_from: Option<&str>, title: &str) -> (String, String) {
    match imported_from {
        Some(origin) => (format!("{from}*"), format!("[from {origin}] {title}")),
        None => (from.to_owned(), title.to_owned()),
    }
}

/// POSIX seconds to the minute, in UTC.
pub(crate) fn format_to_minute(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or_default().strftime("%Y-%m-%d %H:%M").to_string()
}

/// Column widths are fixed, because `--follow` cannot measure future rows.
pub(crate) fn align_columns(cells: [&str; 5]) -> String {
    let [stored, from, tlp, uuid, title] = cells.map(escape_untrusted);
    format!("{stored:<16}  {from:<4}  {tlp:<12}  {uuid:<36}  {title}\n")
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Parser)]
    struct List {
        #[command(flatten)]
        arguments: ListArguments,
    }

    fn parse(arguments: &[&str]) -> Result<ListArguments, String> {
        List::try_parse_from(["list"].iter().chain(arguments)).map(|list| list.arguments).map_err(|e| e.to_string())
    }

    fn page(objects: serde_json::Value, next: Option<&str>) -> ListResponse {
        serde_json::from_value(json!({ "objects": objects, "next": next, "latest": "l" })).unwrap()
    }

    #[test]
    fn a_title_stays_one_line_of_text() {
        let object = json!({
            "change": "stored", "cursor": "c", "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "version": 3, "own": false,
            "country": "LU", "domain": "lu.hub.example", "tlp": "TLP:AMBER+STRICT", "format": "misp", "media_type": "m",
            "stored_at": 1_790_000_000, "units": 4, "title": "Bea\u{1b}[2J\ncons\u{202e}", "source": "", "tags": [],
        });
        let expected = "\
STORED (UTC)      FROM  TLP           OBJECT                                TITLE
2026-09-21 14:13  LU    AMBER+STRICT  5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e  Bea\\u{1b}[2J\\u{a}cons\\u{202e}

For older objects, repeat the command with --cursor abc
";
        assert_eq!(render_page(&page(json!([object]), Some("abc")), &parse(&[]).unwrap()), expected);
    }

    #[test]
    fn an_import_is_marked_and_names_its_origin() {
        let object = json!({
            "change": "stored", "cursor": "c", "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "version": 3, "own": false,
            "country": "LU", "domain": "lu.hub.example", "imported_from": "FI in north", "tlp": "TLP:GREEN", "format": "misp",
            "media_type": "m", "stored_at": 1_790_000_000, "units": 4, "title": "Beacons", "source": "", "tags": [],
        });
        assert_eq!(
            render_row(&serde_json::from_value(object).unwrap()),
            "2026-09-21 14:13  LU*   GREEN         5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e  [from FI in north] Beacons\n"
        );
    }

    #[test]
    fn an_empty_list_says_why_and_what_to_try() {
        let empty = |arguments: &[&str]| render_page(&page(json!([]), None), &parse(arguments).unwrap());
        assert!(empty(&[]).contains("`cresset publish FILE`"));
        let filtered = empty(&["--tlp", "red", "--since", "2026-12-01"]);
        assert!(filtered.starts_with("No object matches --since 2026-12-01T00:00:00Z --tlp red.\n"), "{filtered}");
    }

    #[test]
    fn since_takes_durations_and_dates_and_errors_name_what_is_expected() {
        let [day, week] = ["24h", "7d"].map(|text| parse_since(text).unwrap());
        assert_eq!((day + 30 - week) / 3_600, 6 * 24);
        assert_eq!(parse_since("2026-09-21T14:13:20Z"), Ok(1_790_000_000));
        assert!(parse(&["--since", "yesterday"]).unwrap_err().contains("expected a duration (24h, 7d)"));
        assert!(parse(&["--tlp", "purple"]).unwrap_err().contains("amber+strict"));
        assert!(parse(&["--limit", "0"]).is_err());
    }
}
