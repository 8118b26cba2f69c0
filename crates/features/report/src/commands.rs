//! `cresset report`.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{ArgGroup, Args};
use cresset_api::client::{ClientError, ControlClient, QueryStringBuilder};
use cresset_api::error::ErrorCode;
use cresset_api::files::{self, decode};
use cresset_api::output::{self, publish};
use cresset_api::{CommandError, CommandResult, Output, Table, inputs};
use cresset_hub::duration;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::text::{through, time};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::control::{ControlReportRequest, OBJECTS_ROUTE, REPORT_ROUTE, ReportObjectsRequest};
use crate::listing::ReportObjectPage;
use crate::model::Report;
use crate::request::{ASSESSMENT_BYTES_MAX, DAYS_MAX, ReportRequest};

/// Delay between retries while the hub is still counting. The hub also waits before it reports that it is busy.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset report --days 7 --account ministry --assessment week.txt --out week.html",
    "cresset report --assessment week.txt --publish --dry-run",
];

/// The arguments of `cresset report`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("sharing").args(["publish", "event_out"])))]
pub struct ReportArguments {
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
    /// A text file with your assessment; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    assessment: Option<PathBuf>,
    /// The TLP of the assessment [default: green].
    #[arg(long, value_name = "TLP")]
    label: Option<String>,
    /// Write the report as one printable HTML file.
    #[arg(long, value_name = "FILE")]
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
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds, requires = "publish", conflicts_with = "event_out")]
    hold: Option<u64>,
    /// Show who would receive the report, without sending it.
    #[arg(long, requires = "publish", conflicts_with_all = ["hold", "event_out"])]
    dry_run: bool,
    /// List the objects counted in one number of the report, given its `query` from the JSON output.
    #[arg(long, value_name = "QUERY", conflicts_with_all = ["sharing", "days", "until", "max_tlp", "assessment", "label", "out"])]
    objects: Option<String>,
    /// The page of the --objects list to show.
    #[arg(long, value_name = "NUMBER", requires = "objects")]
    page: Option<usize>,
}

#[derive(Serialize)]
struct ReportOutput {
    #[serde(flatten)]
    report: Report,
    #[serde(skip_serializing_if = "Option::is_none")]
    published: Option<PublishResponse>,
}

/// Runs `cresset report`.
pub fn run(client: &ControlClient, arguments: &ReportArguments, output: Output) -> CommandResult {
    let account = arguments.account.clone();
    if let Some(query) = arguments.objects.clone() {
        let order = ReportObjectsRequest { account, query, page: arguments.page.unwrap_or(1) };
        return output.finish(&once_counted(client, OBJECTS_ROUTE, &order)?, listing);
    }
    let request = ReportRequest {
        days: arguments.days,
        until: arguments.until.clone(),
        max_tlp: arguments.max_tlp.clone(),
        shared: arguments.publish || arguments.event_out.is_some(),
        assessment: arguments.assessment.as_deref().map(assessment).transpose()?.unwrap_or_default(),
        label: arguments.label.clone(),
    };
    let report: Report = once_counted(client, REPORT_ROUTE, &ControlReportRequest { account, report: request })?;
    if let Some(path) = &arguments.out {
        files::write_private(path, report.html().map_err(|_| CommandError::BadAnswer)?.as_bytes())?;
    }
    if let Some(path) = &arguments.event_out {
        // Write the input list first, so that the event never exists without it.
        files::write_private(&inputs::list_of(path), report.inputs.to_string().as_bytes())?;
        files::write_private(path, &event(&report)?)?;
    }
    let published = arguments.publish.then(|| share(client, arguments, &report)).transpose()?;
    let printed = ReportOutput { report, published };
    let done = output.finish(&printed, |printed| text(printed, arguments))?;
    Ok(printed.published.as_ref().map_or(done, publish::exit_code))
}

/// Retries until the hub has finished counting, which can take minutes the first time on a large hub.
fn once_counted<T: DeserializeOwned>(
    client: &ControlClient,
    route: &str,
    order: &impl Serialize,
) -> Result<T, CommandError> {
    let mut is_first = true;
    loop {
        match client.post(route, order) {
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

fn assessment(path: &Path) -> Result<String, CommandError> {
    let text = String::from_utf8(decode(path, files::read(path, ASSESSMENT_BYTES_MAX)?)?).ok();
    let invalid = || CommandError::input(path, "it is not plain text", "save the assessment as a text file in UTF-8");
    text.filter(|text| !text.contains('\0')).ok_or_else(invalid)
}

fn event(report: &Report) -> Result<Vec<u8>, CommandError> {
    let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_secs());
    report.event(now).ok_or(CommandError::BadAnswer)
}

fn share(
    client: &ControlClient,
    arguments: &ReportArguments,
    report: &Report,
) -> Result<PublishResponse, CommandError> {
    let inputs = report.inputs.to_string();
    let query = QueryStringBuilder::default()
        .with("derived_from_bytes", Some(inputs.len()))
        .with("group", arguments.group.as_ref())
        .with("to", arguments.to.as_ref())
        .with("only", Some(arguments.only))
        .with("hold_s", arguments.hold)
        .with("dry_run", Some(arguments.dry_run));
    Ok(client.upload("/v1/publish", query, [inputs.into_bytes(), event(report)?].concat())?)
}

fn text(ReportOutput { report, published }: &ReportOutput, arguments: &ReportArguments) -> String {
    let mut lines = vec![format!("{}  {}", report.title(), report.tlp)];
    let absence = report.bursts.found.is_empty().then(|| report.bursts.absence());
    let sentences = report.summary().into_iter().chain(absence).chain(report.notes.iter().cloned());
    lines.extend(sentences.map(|sentence| format!("  {sentence}")));
    let written = [&arguments.out, &arguments.event_out].into_iter().flatten();
    lines.extend(written.map(|path| format!("wrote {}", path.display())));
    if arguments.out.is_none() && !report.shared {
        lines.push("for the whole report, add --out week.html or --json".to_owned());
    }
    format!("{}\n{}", lines.join("\n"), published.as_ref().map(output::publish::text).unwrap_or_default())
}

fn listing(listing: &ReportObjectPage) -> String {
    let mut table = Table::headed(0, &["uuid", "time", "from", "label", "title"]);
    for object in &listing.objects {
        let country = object.country.as_deref().unwrap_or("-");
        let title = object.title.as_deref().unwrap_or("-");
        let from = through(object.imported_from.as_deref(), country);
        table.row([&object.uuid, &time(object.time), &from, object.tlp.label(), title]);
    }
    let total = output::counted(listing.total, "object");
    format!("{}{total}, page {} of {}\n", table.render(), listing.page, listing.pages)
}
