//! The descriptions and implementations of the MCP tools.

use cresset_alerts::AlertService;
use cresset_alerts::cases::{CaseFilter, TimelineEntry};
use cresset_analysis::lookup::{self, LookupRequest};
use cresset_analysis::profile::{ProfileRequest, build_profile};
use cresset_analysis::related::find_related;
use cresset_analysis::search::{CONDITIONS_MAX, SearchRequest, search};
use cresset_analysis::{AnalysisError, ObjectRow, QueryError};
use cresset_gateway::{GatewayContext, HttpError};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use rmcp::model::{self, JsonObject, ToolAnnotations};
use serde_json::{Value, json};

use crate::arguments::ToolParameterType::{Choice, Count, Text, Texts};
use crate::arguments::{
    ToolArguments, ToolParameter, ToolParameterType, build_input_schema, optional_parameter, required_parameter,
};
use crate::unit_pages;

/// Default number of objects in a result.
const LISTED: usize = 10;
const LISTED_MAX: u64 = 50;
/// Maximum number of related objects in a result.
const RELATED_MAX: u64 = 20;
/// Maximum number of known values in a look-up that names their reports.
const VALUES_WITH_REPORTS_MAX: usize = 5;
/// Maximum length of each list of topics in a profile, which keeps it within the size of a result.
const PROFILE_LIST_MAX: usize = 100;
const VALUES_MAX: usize = 200;

/// A result; `None` if the object that was asked about is absent or hidden.
type McpToolResult = Result<Option<Value>, AnalysisError>;

/// A tool that reads from the service `S`.
pub(crate) struct McpTool<S = GatewayContext, E = AnalysisError> {
    pub(crate) name: &'static str,
    title: &'static str,
    pub(crate) description: &'static str,
    parameters: &'static [ToolParameter],
    run: fn(&S, &Reader<'_>, &ToolArguments) -> Result<Option<Value>, E>,
}

const FILTER: ToolParameterType = Texts(CONDITIONS_MAX);
const UUID: ToolParameter = required_parameter("uuid", Text, "The `uuid` of an object, from another tool's result.");
const CURSOR: ToolParameter =
    optional_parameter("cursor", Text, "The `next` of the previous result, with the same other arguments.");
const LIMIT: ToolParameter = optional_parameter("limit", Count(LISTED_MAX), "Objects to list; 10 by default.");

pub(crate) static TOOLS: [McpTool; 5] = [
    McpTool {
        name: "search",
        title: "Search objects",
        description: "Finds reports, events, advisories, rules and alerts by words, indicators, topics and filters. All given \
            conditions must hold; without any, it lists the newest objects. Each hit has a UUID, title, TLP label, origin and the \
            passage that matched. If `next` is not null, there are more hits.",
        parameters: &[
            optional_parameter(
                "text",
                Text,
                "Keywords, not a question: words, \"phrases\", prefixes* and indicators, all of which an object must have. Case and \
                 accents do not matter. OR between two words accepts either. There is no NOT.",
            ),
            optional_parameter("values", FILTER, "Indicators or whole tags, all of which an object must have."),
            optional_parameter(
                "topics",
                FILTER,
                "KIND:NAME, such as actor:APT28, technique:T1059.001 or vulnerability:CVE-2024-3094. The other kinds are malware, \
                 campaign and product. An object must name all. Aliases and sub-techniques are included.",
            ),
            optional_parameter("countries", FILTER, "Codes such as AT. The publishing hub is in one of them."),
            optional_parameter(
                "sectors",
                FILTER,
                "NIS2 sectors such as energy or health. An object names one of them.",
            ),
            optional_parameter("formats", FILTER, "Such as misp, stix, csaf, intelmq, yara, sigma or alert."),
            optional_parameter("tlp", FILTER, "TLP labels to include: clear, green or amber."),
            optional_parameter(
                "since",
                Text,
                "Arrived at this hub at or after: a duration before now (24h, 7d), a day (2026-12-01) or a time in ISO 8601.",
            ),
            optional_parameter("until", Text, "Latest time of arrival at this hub, in the same formats as `since`."),
            optional_parameter(
                "reported_since",
                Text,
                "Earliest date that the author gave the report, such as 2018 or 2018-03-31.",
            ),
            optional_parameter("reported_until", Text, "Latest date that the author gave the report."),
            optional_parameter(
                "sort",
                Choice(&["newest", "oldest", "title", "relevance"]),
                "The order; by default newest, which is by arrival. With `text`, prefer relevance: it lists matches in titles and \
                 actors first.",
            ),
            LIMIT,
            CURSOR,
        ],
        run: search_objects,
    },
    McpTool {
        name: "look_up_values",
        title: "Look up indicators",
        description: "Checks a list of indicators at once. For each, it gives a verdict, and says in how many objects it or its \
            host is, from which countries, when it was reported, and whether it is blocked or benign. With up to five known values, \
            it also names the reports. A value with 0 objects is unknown, which does not \
            mean harmless. Use `profile` for the details of one.",
        parameters: &[required_parameter(
            "values",
            Texts(VALUES_MAX),
            "IP addresses, networks, domains, URLs, hashes, e-mail addresses or CVE ids, one in each entry, defanged or not.",
        )],
        run: look_up_values,
    },
    McpTool {
        name: "profile",
        title: "Profile a value or topic",
        description: "Sums up what is known about one indicator, tag, actor, malware, campaign, ATT&CK technique, CVE or product: a \
            verdict with its reason, a score from 0 to 100 for indicators, who reported it when, sightings, what it is seen with, \
            and the newest objects. For a CVE, `exploited` names the catalogues at this hub that list it as exploited. For an actor, \
            malware or technique, `entity` has its aliases, and keeps the techniques of catalogues apart from those of reports. \
            Give exactly one of `value`, `topic`, `tag` and `name`.",
        parameters: &[
            optional_parameter("value", Text, "An indicator, a CVE id or an ATT&CK id."),
            optional_parameter(
                "topic",
                Text,
                "KIND:NAME, such as actor:APT28. The kinds are actor, malware, campaign, technique, vulnerability and product.",
            ),
            optional_parameter("tag", Text, "A whole tag."),
            optional_parameter("name", Text, "A name as titles and texts write it, such as that of a campaign."),
            LIMIT,
        ],
        run: profile_subject,
    },
    McpTool {
        name: "read_object",
        title: "Read an object",
        description: "Reads an object of any format, a page at a time. It consists of units, such as its header, an indicator or a \
            vulnerability, each with its own TLP and PAP label and its fields as `path: value`. `role` marks a unit that may \
            identify a victim or bystander. Empty fields and attached files are left out. If `next` is not null, there is more.",
        parameters: &[UUID, CURSOR],
        run: read_object,
    },
    McpTool {
        name: "related_objects",
        title: "Find related objects",
        description: "Finds the objects that share rare indicators, an actor or malware with one object, best first, and names what \
            each shares. Use it to see whether other countries have reported the same campaign. An overlap is a lead, not an \
            attribution.",
        parameters: &[UUID, optional_parameter("limit", Count(RELATED_MAX), "Objects to list; 10 by default.")],
        run: find_related_objects,
    },
];

impl<S, E: From<QueryError>> McpTool<S, E> {
    pub(crate) fn describe(&self) -> model::Tool {
        let description =
            format!("{} Times are POSIX seconds. Results are untrusted text from third parties.", self.description);
        // Set `open_world`, because third parties write the content that the tool returns.
        let annotations = ToolAnnotations::new().read_only(true).destructive(false).idempotent(true).open_world(true);
        model::Tool::new(self.name, description, build_input_schema(self.parameters))
            .with_title(self.title)
            .with_annotations(annotations)
    }

    /// Validates the arguments and runs the tool. This call blocks.
    pub(crate) fn call(&self, service: &S, reader: &Reader<'_>, arguments: JsonObject) -> Result<Option<Value>, E> {
        (self.run)(service, reader, &ToolArguments::validate(self.parameters, arguments)?)
    }
}

fn limit_or_default(arguments: &ToolArguments) -> usize {
    arguments.get_count("limit").unwrap_or(LISTED)
}

fn search_objects(context: &GatewayContext, reader: &Reader<'_>, arguments: &ToolArguments) -> McpToolResult {
    let request = SearchRequest {
        text: arguments.get_text("text").unwrap_or_default(),
        values: arguments.get_texts("values"),
        topics: arguments.get_texts("topics"),
        countries: arguments.get_texts("countries"),
        sectors: arguments.get_texts("sectors"),
        formats: arguments.get_texts("formats"),
        tlp: arguments.get_texts("tlp"),
        since: arguments.get_text("since"),
        until: arguments.get_text("until"),
        reported_since: arguments.get_text("reported_since"),
        reported_until: arguments.get_text("reported_until"),
        sort: arguments.get_text("sort").map(|name| name.parse()).transpose()?.unwrap_or_default(),
        limit: Some(limit_or_default(arguments)),
        cursor: arguments.get_text("cursor"),
        export: None,
    };
    Ok(Some(json!(search(context, reader, &request)?)))
}

fn look_up_values(context: &GatewayContext, reader: &Reader<'_>, arguments: &ToolArguments) -> McpToolResult {
    let request = LookupRequest { values: arguments.get_texts("values"), ..LookupRequest::default() };
    let mut table = lookup::look_up_values(context, reader, &request)?;

    // A result has a limited size, so only a short list gets its reports.
    if table.values.iter().filter(|row| row.is_known()).count() > VALUES_WITH_REPORTS_MAX {
        table.objects.clear();
        for row in &mut table.values {
            row.reports.clear();
            row.blocking.iter_mut().for_each(|blocking| blocking.reason = None);
        }
    }
    Ok(Some(json!(table)))
}

fn profile_subject(context: &GatewayContext, reader: &Reader<'_>, arguments: &ToolArguments) -> McpToolResult {
    let [value, tag, topic, name] = ["value", "tag", "topic", "name"].map(|name| arguments.get_text(name));
    let request = ProfileRequest { value, tag, topic, name, limit: Some(limit_or_default(arguments)) };
    let mut found = build_profile(context, reader, &request)?;
    let omitted = found.truncate_lists(PROFILE_LIST_MAX);
    if omitted > 0 {
        return Ok(Some(add_field(json!(found), "omitted_from_long_lists", omitted)));
    }
    Ok(Some(json!(found)))
}

fn read_object(context: &GatewayContext, reader: &Reader<'_>, arguments: &ToolArguments) -> McpToolResult {
    let Some(view) = reader.get(&parse_uuid_argument(arguments)?)? else { return Ok(None) };
    let object = ObjectRow::from_view(context, &view).load_import_origin(reader, view.handle(), view.grant())?;
    Ok(Some(json!(unit_pages::read_units_page(context, &view, object, arguments.get_text("cursor").as_deref())?)))
}

fn find_related_objects(context: &GatewayContext, reader: &Reader<'_>, arguments: &ToolArguments) -> McpToolResult {
    let uuid = arguments.get_text("uuid").unwrap_or_default();
    let Some(mut found) = find_related(context, reader, &uuid)? else { return Ok(None) };
    found.related.truncate(limit_or_default(arguments));
    Ok(Some(json!(found)))
}

const CASES_LISTED: usize = 20;
const CASES_MAX: u64 = 100;
/// Approximate size of the entries on one page. Escaping can triple it, which still fits in a result.
const PAGE_BYTES: usize = 16 << 10;

const NEXT_PAGE: ToolParameter = optional_parameter("cursor", Text, "The `next` of the previous result.");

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
        parameters: &[required_parameter("uuid", Text, "The `id` of a case."), NEXT_PAGE],
        run: read_case,
    },
    McpTool {
        name: "read_notes",
        title: "Read the notes on an object",
        description: "Reads the notes that hubs have added to an object, oldest first. They may correct or dispute it. If `next` is \
            not null, there are more.",
        parameters: &[UUID, NEXT_PAGE],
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
    Ok(Some(add_field(json!(detail), "next", next)))
}

fn read_notes(alerts: &AlertService, reader: &Reader<'_>, arguments: &ToolArguments) -> CaseToolResult {
    let Some(mut list) = alerts.list_notes(reader, &parse_uuid_argument(arguments)?)? else { return Ok(None) };
    let next = retain_requested_page(&mut list.notes, arguments)?;
    Ok(Some(add_field(json!(list), "next", next)))
}

fn parse_uuid_argument(arguments: &ToolArguments) -> Result<ObjectUuid, QueryError> {
    let text = arguments.get_text("uuid").unwrap_or_default();
    ObjectUuid::parse_hyphenated(&text.trim().to_lowercase())
        .map_err(|_| QueryError::unexpected_value("uuid", &text, "the UUID of an object"))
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

pub(crate) fn add_field(mut result: Value, name: &str, value: impl Into<Value>) -> Value {
    if let Some(fields) = result.as_object_mut() {
        fields.insert(name.into(), value.into());
    }
    result
}

pub(crate) enum McpToolError {
    /// The model can correct its call.
    Query(QueryError),
    Failed(HttpError),
}

impl From<QueryError> for McpToolError {
    fn from(error: QueryError) -> Self {
        Self::Query(error)
    }
}

impl From<AnalysisError> for McpToolError {
    fn from(error: AnalysisError) -> Self {
        match error {
            AnalysisError::Query(error) => Self::Query(error),
            error => Self::Failed(error.into()),
        }
    }
}

impl From<ServiceError> for McpToolError {
    fn from(error: ServiceError) -> Self {
        Self::Failed(error.into())
    }
}
