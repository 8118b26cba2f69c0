//! The tools that read joint cases and notes.

use cresset_alerts::AlertService;
use cresset_alerts::cases::{CaseFilter, TimelineEntry};
use cresset_analysis::QueryError;
use cresset_hub::access::Reader;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::arguments::ToolParameterType::{Choice, Count, Text};
use crate::arguments::{ToolArguments, ToolParameter, optional_parameter, required_parameter};
use crate::error::McpToolError;
use crate::tools::McpTool;

const CASES_LISTED: usize = 20;
const CASES_MAX: u64 = 100;
/// Approximate size of the entries on one page. Escaping can triple it, which still fits in a result.
const PAGE_BYTES: usize = 16 << 10;

const CURSOR: ToolParameter = optional_parameter("cursor", Text, "The `next` of the previous result.");

type CaseToolResult = Result<Option<Value>, McpToolError>;

pub(crate) static CASE_TOOLS: [McpTool<AlertService, McpToolError>; 3] = [
    McpTool {
        name: "list_cases",
        title: "List joint cases",
        description: "Lists the joint cases in which this hub works with other hubs, the most recently changed first.",
        parameters: &[
            optional_parameter("state", Choice(&["open", "all"]), "Whether to list closed cases too; all by default."),
            optional_parameter("limit", Count(CASES_MAX), "Cases to list; 20 by default."),
        ],
        run: list_cases,
    },
    McpTool {
        name: "read_case",
        title: "Read a joint case",
        description: "Reads a joint case: its description, and a time line of the objects, notes, requests and answers that hubs \
            have added, oldest first. Each entry has its own TLP label and hub. If `next` is not null, there are more entries.",
        parameters: &[required_parameter("uuid", Text, "The `id` of a case."), CURSOR],
        run: read_case,
    },
    McpTool {
        name: "read_notes",
        title: "Read the notes on an object",
        description: "Reads the notes that hubs have added to an object, oldest first. They may correct or dispute it. If `next` is \
            not null, there are more.",
        parameters: &[required_parameter("uuid", Text, "The `uuid` of an object, from another tool's result."), CURSOR],
        run: read_notes,
    },
];

fn list_cases(alerts: &AlertService, reader: &Reader<'_>, arguments: &ToolArguments) -> CaseToolResult {
    let open = arguments.get_text("state").is_some_and(|state| state == "open");
    let filter = CaseFilter { open, limit: arguments.get_count("limit").unwrap_or(CASES_LISTED) };
    Ok(Some(json!(alerts.list_cases(reader, &filter)?)))
}

fn read_case(alerts: &AlertService, reader: &Reader<'_>, arguments: &ToolArguments) -> CaseToolResult {
    let Some(mut detail) = alerts.read_case(reader, &parse_uuid_argument(arguments)?)? else { return Ok(None) };
    let next = retain_requested_page(&mut detail.timeline, arguments)?;
    Ok(Some(add_next_cursor(json!(detail), next)))
}

fn read_notes(alerts: &AlertService, reader: &Reader<'_>, arguments: &ToolArguments) -> CaseToolResult {
    let Some(mut list) = alerts.list_notes(reader, &parse_uuid_argument(arguments)?)? else { return Ok(None) };
    let next = retain_requested_page(&mut list.notes, arguments)?;
    Ok(Some(add_next_cursor(json!(list), next)))
}

fn parse_uuid_argument(arguments: &ToolArguments) -> Result<ObjectUuid, QueryError> {
    let text = arguments.get_text("uuid").unwrap_or_default();
    ObjectUuid::parse_hyphenated(&text.trim().to_lowercase())
        .map_err(|_| QueryError::unexpected_value("uuid", &text, "a UUID"))
}

/// Keeps the entries of the page that the cursor names, and returns the cursor of the next one.
fn retain_requested_page(
    entries: &mut Vec<TimelineEntry>,
    arguments: &ToolArguments,
) -> Result<Option<String>, QueryError> {
    let start = parse_page_start(arguments, entries.len())?;
    entries.drain(..start);

    let Some(end) = find_page_end(entries) else { return Ok(None) };
    entries.truncate(end);
    Ok(Some((start + end).to_string()))
}

/// Returns the index of the entry that the `cursor` argument names, or 0 without one.
fn parse_page_start(arguments: &ToolArguments, entry_count: usize) -> Result<usize, QueryError> {
    let Some(cursor) = arguments.get_text("cursor") else { return Ok(0) };
    match cursor.parse::<usize>() {
        Ok(index) if index <= entry_count => Ok(index),
        _ => Err(QueryError::new("cursor", "it names no entry; start again without it")),
    }
}

/// Returns the index of the first entry that finds the page full, or `None` if all fit.
fn find_page_end(entries: &[TimelineEntry]) -> Option<usize> {
    let mut bytes = 0;
    for (index, entry) in entries.iter().enumerate() {
        if bytes >= PAGE_BYTES {
            return Some(index);
        }
        bytes += json!(entry).to_string().len();
    }
    None
}

fn add_next_cursor(mut result: Value, next: Option<String>) -> Value {
    if let Some(fields) = result.as_object_mut() {
        fields.insert("next".into(), next.into());
    }
    result
}
