//! `cresset report`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{ArgGroup, Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::files::{self, decode_to_utf8};
use cresset_api::output::{self, publish};
use cresset_api::publish::PUBLISH;
use cresset_api::{CommandError, CommandResult, Operation, Output, Table, inputs};
use cresset_hub::duration;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::text::{format_origin_via_hub, format_utc_time};
use cresset_messages::Locale;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::control::{
    CHANGE_DRAFT, COMPOSE, ControlDraftRequest, ControlReportRequest, LIST_OBJECTS, ReportObjectsRequest,
};
use crate::draft::{DraftChange, DraftView, EntryChange, EntryState, TextChange};
use crate::entries::split_and_sanitise_lines;
use crate::model::{Affected, KeyPoint, LabelOrigin, Report};
use crate::request::{ASSESSMENT_BYTES_MAX, DAYS_MAX, ReportRequest};
use crate::selection::ReportObjectPage;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset report --days 7 --account ministry --assessment week.txt --out week.html",
    "cresset report --assessment week.txt --publish --dry-run",
    "cresset report --draft --max-tlp green --out week.html",
    "cresset report --language de --out woche.html",
    "cresset report draft",
    "cresset report write --key-point \"Attacks on firewalls continue.\" --action \"Patch this week.\"",
    "cresset report pin CVE-2024-3400 --position 1",
    "cresset report comment CVE-2024-3400 \"Two hospitals have confirmed the update.\"",
    "cresset report remove CVE-2014-7169",
    "cresset report reset CVE-2014-7169",
    "cresset report clear",
];

/// The arguments of `cresset report`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, group(ArgGroup::new("sharing").args(["publish", "event_out"])))]
pub struct ReportArguments {
    #[command(subcommand)]
    command: Option<DraftCommand>,
    #[command(flatten)]
    scope: ReportScope,
    /// Use the draft: its texts, and its pinned, dropped and commented entries.
    #[arg(long)]
    draft: bool,
    /// A text file with your assessment; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    assessment: Option<PathBuf>,
    /// The TLP of the assessment [default: green].
    #[arg(long, value_name = "TLP")]
    label: Option<String>,
    /// The language: en, de, fr, or one that you have added [default: that of the account].
    #[arg(long, value_name = "TAG", conflicts_with_all = ["sharing", "objects"])]
    language: Option<String>,
    /// Write the report as one printable HTML file.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Share the report with other hubs, as a MISP event. It then uses only objects that every hub received.
    #[arg(long)]
    publish: bool,
    /// Write the MISP event to FILE and its list of inputs to FILE.inputs, for `cresset publish` with a plan.
    #[arg(long, value_name = "FILE")]
    event_out: Option<PathBuf>,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..", requires = "publish", conflicts_with = "event_out")]
    group: Option<String>,
    /// Hubs by country, domain or id, comma-separated.
    #[arg(long, value_name = "HUB,..", requires = "publish", conflicts_with = "event_out")]
    to: Option<String>,
    /// Send TLP:GREEN and TLP:CLEAR only to the hubs named with --to or --group.
    #[arg(long, requires = "publish", conflicts_with = "event_out")]
    only: bool,
    /// Wait this long before sending (90s, 5m, 24h; 0 for no wait). `cresset publish undo` cancels it.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds, requires = "publish", conflicts_with = "event_out")]
    hold: Option<u64>,
    /// Show who would receive the report, without sending it.
    #[arg(long, requires = "publish", conflicts_with_all = ["hold", "event_out"])]
    dry_run: bool,
    /// List the objects counted in one number of the report, given its `query` from the JSON output.
    #[arg(long, value_name = "QUERY", conflicts_with_all = ["sharing", "days", "until", "max_tlp", "assessment", "label", "out", "draft"])]
    objects: Option<String>,
    /// The page of the --objects list to show.
    #[arg(long, value_name = "NUMBER", requires = "objects")]
    cursor: Option<usize>,
}

#[derive(Serialize)]
struct ReportOutput {
    #[serde(flatten)]
    report: Report,
    #[serde(skip_serializing_if = "Option::is_none")]
    published: Option<PublishResponse>,
}

/// Runs `cresset report`: builds the report, writes the requested files and publishes it if asked to. A subcommand
/// or `--objects` does something else instead.
pub fn run_report_command(client: &ControlClient, arguments: &ReportArguments, output: Output) -> CommandResult {
    if let Some(command) = &arguments.command {
        return run_draft_command(client, command, output);
    }

    let account = arguments.scope.account.clone();
    if let Some(query) = arguments.objects.clone() {
        let request = ReportObjectsRequest { account, query, page: arguments.cursor.unwrap_or(1) };
        return output.print_success(&post_retrying_while_busy(client, LIST_OBJECTS, &request)?, format_object_page);
    }

    let request = build_request(arguments)?;
    let mut report: Report =
        post_retrying_while_busy(client, COMPOSE, &ControlReportRequest { account, report: request })?;
    report.restore_locale();
    write_files(&report, arguments)?;

    let published = if arguments.publish { Some(publish_report(client, arguments, &report)?) } else { None };
    let result = ReportOutput { report, published };
    let exit_code = output.print_success(&result, |result| format_report(result, arguments, output))?;
    match &result.published {
        Some(response) => Ok(publish::exit_code(response)),
        None => Ok(exit_code),
    }
}

/// Translates the command's arguments into a request, and reads the assessment's file.
fn build_request(arguments: &ReportArguments) -> Result<ReportRequest, CommandError> {
    let assessment = match &arguments.assessment {
        Some(path) => read_text(path)?,
        None => String::new(),
    };
    Ok(ReportRequest {
        shared: arguments.publish || arguments.event_out.is_some(),
        assessment,
        label: arguments.label.clone(),
        draft: arguments.draft,
        language: arguments.language.clone(),
        ..arguments.scope.to_request()
    })
}

/// Writes the report as HTML and as a MISP event, as far as the arguments ask for them.
fn write_files(report: &Report, arguments: &ReportArguments) -> Result<(), CommandError> {
    if let Some(path) = &arguments.out {
        files::write_private(path, report.render_html().map_err(|_| CommandError::BadAnswer)?.as_bytes())?;
    }
    if let Some(path) = &arguments.event_out {
        // Write the input list first, so that the event never exists without it.
        files::write_private(&inputs::sidecar_path(path), report.inputs.to_string().as_bytes())?;
        files::write_private(path, &encode_event(report)?)?;
    }
    Ok(())
}

fn encode_event(report: &Report) -> Result<Vec<u8>, CommandError> {
    let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_secs());
    report.to_misp_event(now).ok_or(CommandError::BadAnswer)
}

fn publish_report(
    client: &ControlClient,
    arguments: &ReportArguments,
    report: &Report,
) -> Result<PublishResponse, CommandError> {
    let inputs = report.inputs.to_string();
    let query = PublishQuery {
        derived_from_bytes: Some(inputs.len() as u64),
        group: arguments.group.clone(),
        to: arguments.to.clone(),
        only: arguments.only,
        hold_s: arguments.hold,
        dry_run: arguments.dry_run,
        ..PublishQuery::default()
    };
    Ok(client.upload(PUBLISH, &query, [inputs.into_bytes(), encode_event(report)?].concat())?)
}

/// Formats the report's first page for a terminal, followed by the files that were written and the result of
/// publishing.
fn format_report(
    ReportOutput { report, published }: &ReportOutput,
    arguments: &ReportArguments,
    output: Output,
) -> String {
    let mut lines = format_first_page(report);
    lines.push(String::new());
    for path in arguments.out.iter().chain(&arguments.event_out) {
        lines.push(format!("wrote {}", path.display()));
    }
    if arguments.out.is_none() && !report.shared {
        lines.push("for the whole report, add --out week.html or --json".to_owned());
    }

    let publication = published.as_ref().map(|response| publish::PublishText::new(output).format_response(response));
    format!("{}\n{}", lines.join("\n"), publication.unwrap_or_default())
}

/// Formats a report's title and the sections of its first page as lines.
fn format_first_page(report: &Report) -> Vec<String> {
    let locale = &report.locale;
    let mut lines = vec![format!("{}  {}", report.title(), report.tlp)];

    let key_points = Vec::from_iter(report.key_points.iter().map(format_key_point));
    push_section(&mut lines, &report.key_points_heading(), &key_points);
    push_section(
        &mut lines,
        &locale.text("report-affected"),
        &describe_affected_constituents_and_sectors(&report.affected, locale),
    );
    push_section(&mut lines, &report.actions_heading(), &report.actions);

    let mut brief = report.summarise_in_sentences();
    if report.bursts.found.is_empty() {
        brief.push(report.bursts.explain_empty_result_in(locale));
    }
    brief.extend_from_slice(&report.notes);
    brief.extend(locale.translation_note());
    push_section(&mut lines, &locale.text("report-brief"), &brief);

    if let Some(origin) = &report.label_origin {
        let heading = locale.message("report-label-heading").with("tlp", report.tlp).to_string();
        push_section(&mut lines, &heading, &explain_label(origin, locale));
    }
    lines
}

/// Adds a bulleted list under `title`, unless it is empty.
fn push_section(lines: &mut Vec<String>, title: &str, items: &[String]) {
    if items.is_empty() {
        return;
    }

    let mut table = Table::new(4);
    for item in items {
        table.add_row(["-", item]);
    }
    lines.push(table.render_section(title).trim_end().to_owned());
}

fn format_key_point(point: &KeyPoint) -> String {
    match &point.comment {
        Some(comment) => format!("{}: {}", point.text, comment.replace('\n', " ")),
        None => point.text.clone(),
    }
}

fn describe_affected_constituents_and_sectors(affected: &Affected, locale: &Locale) -> Vec<String> {
    let mut items = Vec::new();
    if let Some(constituents) = &affected.constituents {
        items.push(constituents.to_sentences(locale));
    }

    let sectors = Vec::from_iter(
        affected.sectors.iter().map(|sector| format!("{} ({})", sector.name, sector.format_mentions(locale))),
    );
    if !sectors.is_empty() {
        items.push(locale.message("report-sectors-named").with("sectors", sectors.join(", ")).to_string());
    }
    items
}

/// Says which parts and objects give the report its label, and how to leave them out.
fn explain_label(origin: &LabelOrigin, locale: &Locale) -> Vec<String> {
    let mut items = vec![locale.message("report-label-parts").with("parts", origin.describe_parts(locale)).to_string()];

    let examples = origin.parts.iter().flat_map(|part| &part.examples);
    items.extend(BTreeSet::from_iter(examples.map(|object| format!("{} ({})", object.title, object.uuid))));

    if let Some(ceiling) = &origin.left_out_by {
        items.push(locale.message("report-label-leave-out").with("option", format!("--max-tlp {ceiling}")).to_string());
    }
    items
}

fn format_object_page(listing: &ReportObjectPage) -> String {
    let mut table = Table::with_heading(0, &["uuid", "time", "from", "label", "title"]);
    for object in &listing.objects {
        let country = object.country.as_deref().unwrap_or("-");
        let title = object.title.as_deref().unwrap_or("-");
        let from = format_origin_via_hub(object.imported_from.as_deref(), country);
        table.add_row([&object.uuid, &format_utc_time(object.time), &from, object.tlp.label(), title]);
    }
    let total = output::pluralise_count(listing.total, "object");
    format!("{}{total}, page {} of {}\n", table.render(), listing.page, listing.pages)
}

#[derive(Debug, Subcommand)]
enum DraftCommand {
    /// Show the draft, and the entries that you can pin, drop or comment on.
    Draft(ReportScope),
    /// Write the draft's key points, actions or assessment.
    Write(WriteArguments),
    /// Make an entry or any object a key point, or move one.
    Pin {
        #[command(flatten)]
        entry: EntryArguments,
        /// Its place among the pinned entries, starting at 1 [default: last].
        #[arg(long, value_name = "NUMBER")]
        position: Option<usize>,
    },
    /// Leave an entry out of the report.
    Remove(EntryArguments),
    /// Comment on an entry.
    Comment {
        #[command(flatten)]
        entry: EntryArguments,
        /// The comment; an empty one deletes it.
        text: String,
    },
    /// Unpin an entry, or bring back a dropped one.
    Reset(EntryArguments),
    /// Delete the draft's texts, pins and comments, to start the next report.
    Clear(ReportScope),
}

#[derive(Debug, Args)]
struct EntryArguments {
    /// An id from `cresset report draft`, such as an object's UUID or a CVE id.
    entry: String,
    #[command(flatten)]
    scope: ReportScope,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("texts").args(["key_point", "action", "assessment", "label"]).required(true).multiple(true)))]
struct WriteArguments {
    /// A key point. Repeat the option for more; together they replace the earlier ones.
    #[arg(long, value_name = "TEXT")]
    key_point: Vec<String>,
    /// Something that readers should do. Repeat the option for more; together they replace the earlier ones.
    #[arg(long, value_name = "TEXT")]
    action: Vec<String>,
    /// A text file with your assessment; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    assessment: Option<PathBuf>,
    /// The TLP of the draft's texts and comments [default: as before; green in a new draft].
    #[arg(long, value_name = "TLP")]
    label: Option<String>,
    #[command(flatten)]
    scope: ReportScope,
}

/// Sends the subcommand's change to the hub, and prints the resulting draft.
fn run_draft_command(client: &ControlClient, command: &DraftCommand, output: Output) -> CommandResult {
    let scope = command.scope();
    let change = DraftChange { report: scope.to_request(), ..command.to_change()? };
    let request = ControlDraftRequest { account: scope.account.clone(), change };

    let lists_all = matches!(command, DraftCommand::Draft(_));
    output.print_success(&post_retrying_while_busy(client, CHANGE_DRAFT, &request)?, |draft| {
        let listed = if lists_all { format_entries(draft, EntryState::Listed, "Other entries") } else { String::new() };
        let warnings: String = draft.warnings.iter().map(|warning| format!("\n{warning}")).collect();
        format!(
            "{}{listed}{warnings}\nfor the report, run `cresset report --draft --out week.html`\n",
            format_texts_and_decisions(draft)
        )
    })
}

impl DraftCommand {
    fn scope(&self) -> &ReportScope {
        match self {
            Self::Draft(scope) | Self::Clear(scope) => scope,
            Self::Pin { entry, .. } | Self::Remove(entry) | Self::Reset(entry) | Self::Comment { entry, .. } => {
                &entry.scope
            }
            Self::Write(texts) => &texts.scope,
        }
    }

    /// Returns the change that the subcommand asks for, without its period and audience.
    fn to_change(&self) -> Result<DraftChange, CommandError> {
        let mut change = DraftChange::default();
        match self {
            Self::Draft(_) => {}
            Self::Pin { entry, position } => {
                change.entry = Some(EntryChange { position: *position, ..entry.to_change(Some(EntryState::Pinned)) });
            }
            Self::Remove(entry) => change.entry = Some(entry.to_change(Some(EntryState::Dropped))),
            Self::Reset(entry) => change.entry = Some(entry.to_change(Some(EntryState::Listed))),
            Self::Comment { entry, text } => {
                change.entry = Some(EntryChange { comment: Some(text.clone()), ..entry.to_change(None) });
            }
            Self::Write(texts) => change.texts = Some(texts.to_change()?),
            Self::Clear(_) => change.clear = true,
        }
        Ok(change)
    }
}

impl EntryArguments {
    fn to_change(&self, state: Option<EntryState>) -> EntryChange {
        EntryChange { id: self.entry.clone(), state, position: None, comment: None }
    }
}

impl WriteArguments {
    fn to_change(&self) -> Result<TextChange, CommandError> {
        let join_lines = |items: &[String]| if items.is_empty() { None } else { Some(items.join("\n")) };
        Ok(TextChange {
            key_points: join_lines(&self.key_point),
            actions: join_lines(&self.action),
            assessment: self.assessment.as_deref().map(read_text).transpose()?,
            label: self.label.clone(),
            revision: None,
        })
    }
}

fn format_texts_and_decisions(draft: &DraftView) -> String {
    let mut out = format!("Draft of the situation report; its texts are {}\n", draft.label);
    for (title, text) in
        [("Key points", &draft.key_points), ("What to do", &draft.actions), ("Assessment", &draft.assessment)]
    {
        let mut table = Table::new(4);
        split_and_sanitise_lines(text).iter().for_each(|line| table.add_row([line]));
        out += &table.render_section(title);
    }
    out + &format_entries(draft, EntryState::Pinned, "Pinned") + &format_entries(draft, EntryState::Dropped, "Dropped")
}

fn format_entries(draft: &DraftView, state: EntryState, title: &str) -> String {
    let mut table = Table::new(4);
    for entry in draft.entries.iter().filter(|entry| entry.state == state) {
        table.add_row([&entry.id, &entry.headline]);
        if let Some(comment) = &entry.comment {
            table.add_row(["", &format!("comment: {}", comment.replace('\n', " "))]);
        }
    }
    table.render_section(title)
}

/// Delay between retries while the hub is still counting. The hub also waits before it reports that it is busy.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
struct ReportScope {
    /// The length of the period in days, today included.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u64).range(1..=DAYS_MAX))]
    days: u64,
    /// The last day of the period in UTC, such as 2027-03-07 [default: today].
    #[arg(long, value_name = "DATE")]
    until: Option<String>,
    /// Report on the data that this account may see [default: that of a person in your organisation].
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Exclude data above this label: clear, green, amber, amber+strict. TLP:RED is always excluded.
    #[arg(long, value_name = "TLP")]
    max_tlp: Option<String>,
}

impl ReportScope {
    fn to_request(&self) -> ReportRequest {
        ReportRequest {
            days: self.days,
            until: self.until.clone(),
            max_tlp: self.max_tlp.clone(),
            ..Default::default()
        }
    }
}

/// Retries until the hub has finished counting, which can take minutes the first time on a large hub.
fn post_retrying_while_busy<Request: Serialize, T: DeserializeOwned>(
    client: &ControlClient,
    operation: Operation<Request, T>,
    request: &Request,
) -> Result<T, CommandError> {
    let mut is_first = true;
    loop {
        match client.call(operation.clone(), request) {
            Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Busy => {
                if std::mem::take(&mut is_first) {
                    eprintln!("{}; waiting", refusal.error);
                }
                std::thread::sleep(RETRY_PAUSE);
            }
            answer => return Ok(answer?),
        }
    }
}

fn read_text(path: &Path) -> Result<String, CommandError> {
    let text = String::from_utf8(decode_to_utf8(path, files::read_file_or_stdin(path, ASSESSMENT_BYTES_MAX)?)?).ok();
    let invalid = || CommandError::input_error(path, "it is not plain text", "save it as a text file in UTF-8");
    text.filter(|text| !text.contains('\0')).ok_or_else(invalid)
}
