//! `cresset publish` and `cresset review waiting`.

use std::io::{self, BufRead, IsTerminal, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::output::publish::{FileOutcome, PublishText, exit_code, format_affected_objects};
use cresset_api::output::{self, join_abridged, pluralise_count};
use cresset_api::publish::{LaneArgument, PUBLISH};
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table, files, inputs};
use cresset_hub::duration;
use cresset_hub::inputs::DerivationInputs;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{HeldObject, HoldResponse, PublishResponse, PublishedObject, Reassessment};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_policy::PolicySourceText;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use data_encoding::BASE64;
use serde::Serialize;

use super::{
    CancelPublishRequest, ConfirmWithdrawalsRequest, ConfirmWithdrawalsResponse, HeldPublishList, ReassessRequest,
};
use crate::documents::{FileOptions, ValidatedFile, ValidatedFiles};
use crate::policy::commands;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct PublishArguments {
    #[command(subcommand)]
    pub command: Option<PublishCommand>,
    /// MISP, STIX, CSAF, IntelMQ, Sigma or YARA files, or indicator lists as text, CSV or Markdown, optionally gzipped; spreadsheets (.xlsx, .ods); a directory of JSON or rule files; or `-` for standard input.
    #[arg(required = true)]
    pub file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// TLP for objects that have none: clear, green, amber, amber+strict, red. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "TLP")]
    pub(crate) label: Option<String>,
    /// Replace a narrower MISP distribution of your own events: connected, all. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "LEVEL")]
    distribution: Option<String>,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// Hubs by country, domain or id, or `constituents`, comma-separated. Later versions keep them until `--to all`.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// Send TLP:GREEN and TLP:CLEAR only to the hubs named with --to or --group.
    #[arg(long)]
    pub(crate) only: bool,
    /// Delivery priority. `urgent` overtakes bulk traffic, but never overrides a label.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
    /// Wait this long before sending (90s, 5m, 24h; 0 for no wait). `cresset publish undo` cancels it.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    pub(crate) hold: Option<u64>,
    /// Have all hubs, including this one, destroy the objects at this time (2027-06-30, 2027-06-30T12:00:00Z). Later versions keep it until `none`.
    #[arg(long, value_name = "TIME", conflicts_with = "plan")]
    pub(crate) destroy_by: Option<String>,
    /// Have all hubs destroy the objects after a duration (90d, 12h), or as a configured retention class says.
    #[arg(long, value_name = "CLASS", conflicts_with = "plan")]
    retention: Option<String>,
    /// Let other hubs learn by private matching that this hub has these values.
    #[arg(long, conflicts_with = "plan")]
    matchable: bool,
    /// A source object, as UUID or UUID@VERSION, or a file that lists sources. Repeatable. When a source is withdrawn, the hub also
    /// withdraws the derived object. FILE.inputs beside a file adds sources for that file. A new version keeps its sources, unless
    /// you name others or `none`.
    #[arg(long, value_name = "UUID|LIST", conflicts_with = "plan")]
    pub(crate) derived_from: Vec<String>,
    /// Publish a list, a rule file or a file shared unchanged as the next version of this object.
    #[arg(long, value_name = "UUID", conflicts_with_all = ["plan", "feed"])]
    replaces: Option<String>,
    /// Publish such a file as a new object, even if it has the title and half of the values of a stored one.
    #[arg(long, conflicts_with_all = ["plan", "feed", "replaces"])]
    new: bool,
    /// If this publish restricts more than five stored STIX files, withdraw their earlier versions without waiting for `cresset
    /// publish confirm`.
    #[arg(long)]
    confirm_withdrawals: bool,
    /// With --feed: how much shorter than the last an edition may be without --confirm-edition [default: 50].
    #[arg(long, value_name = "PERCENT", requires = "feed", value_parser = clap::value_parser!(u8).range(0..=100))]
    max_drop: Option<u8>,
    /// With --feed: publish the edition although it is empty, looks cut off, has another layout, or has lost its label.
    #[arg(long, requires = "feed")]
    confirm_edition: bool,
    /// Send only if the result still matches this plan file.
    #[arg(long, value_name = "PLAN", conflicts_with_all = ["group", "to", "only", "lane", "dry_run", "label", "distribution"])]
    plan: Option<PathBuf>,
    /// Show who would receive what, and send nothing.
    #[arg(long, conflicts_with = "hold")]
    pub(crate) dry_run: bool,
    /// Try these national policies in the dry run: a .cedar file or a directory of them.
    #[arg(long, value_name = "POLICIES", requires = "dry_run", conflicts_with = "plan_out")]
    pub(crate) policy: Option<PathBuf>,
    /// Save the plan to a file, for `cresset review plan approve` and --plan.
    #[arg(long, value_name = "PLAN", requires = "dry_run")]
    plan_out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum PublishCommand {
    /// Cancel a publish that is on hold.
    Undo(CancelPublishRequest),
    /// Confirm the withdrawals that are pending because one publish restricted many stored STIX files.
    Confirm(ConfirmWithdrawalsRequest),
    /// Republish stored STIX files without the restrictions that no stored object imposes any more.
    Reassess(ReassessRequest),
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset publish event.json --dry-run",
    "cresset publish event.json --group energy --hold 5m",
    "cresset publish red.json --to EE,FI --lane urgent",
    "cresset publish indicators.csv --label green --title \"Phishing wave\"",
    "cresset publish indicators.csv --label green --replaces 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset publish events/",
    "cresset publish --feed c2-servers c2.txt --label green --pap green",
    "cresset publish playbook.pdf --format file --label green",
    "cresset publish event.json --retention 90d",
    "cresset publish seen.csv --label amber+strict --matchable",
    "cresset review waiting",
    "cresset publish undo 7",
    "cresset publish confirm",
    "cresset publish reassess --all --dry-run",
];

/// A minimal valid document. If the hub rejects it too, the error lies in the options and not in a file.
const PROBE: &[u8] = br#"{"uuid":"00000000-0000-4000-8000-000000000000","timestamp":"1","info":"probe"}"#;

pub fn run_publish_command(client: &ControlClient, arguments: &PublishArguments, output: Output) -> CommandResult {
    match &arguments.command {
        Some(PublishCommand::Undo(request)) => {
            output.print_success(&client.call(super::UNDO, request)?, render_cancellation)
        }
        Some(PublishCommand::Confirm(request)) => {
            output.print_success(&client.call(super::CONFIRM, request)?, render_confirmed_withdrawals)
        }
        Some(PublishCommand::Reassess(request)) => {
            let result = client.call(super::REASSESS, request)?;
            output.print(&result, render_reassessment);
            Ok(if result.failed.is_empty() { ExitCode::Ok } else { ExitCode::Failure })
        }
        None => publish_files(client, arguments, output),
    }
}

pub fn list_waiting_publishes(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::LIST, &())?, render_holds)
}

/// The combined responses to all requests of one command.
#[derive(Serialize)]
struct PublishCommandReport {
    #[serde(flatten)]
    answer: PublishResponse,
    /// The delayed publishes of the second and later requests; each request is delayed separately.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    further_holds: Vec<HoldResponse>,
    /// The outcome per file. Empty if all files are valid MISP files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    files: Vec<FileOutcome>,
    /// The index of each file that the hub has answered, with the UUIDs of its objects.
    #[serde(skip)]
    uuids_by_file: Vec<(usize, Vec<String>)>,
}

/// Validates the files, sends them to the hub in batches, and prints the combined result.
fn publish_files(client: &ControlClient, arguments: &PublishArguments, output: Output) -> CommandResult {
    let options = arguments.options.fetch_earlier_columns(client)?;
    let mut documents = ValidatedFiles::read_and_validate(&arguments.file, &options)?;
    let plan = arguments.plan.as_ref().map(|plan| files::read_file_or_stdin(plan, PLAN_FILE_BYTES_MAX)).transpose()?;
    let policies = arguments.policy.as_deref().map(PolicySourceText::read).transpose()?;

    // A plan covers exactly one request, so all files must then fit in one batch.
    let is_one_plan = plan.is_some() || arguments.plan_out.is_some();
    let batches = if is_one_plan { vec![documents.require_single_batch()?] } else { documents.split_into_batches() };
    if arguments.replaces.is_some()
        && let Some(second) = documents.files.get(1)
    {
        return Err(CommandError::input_error(&second.path, "`--replaces` takes one file", "publish each by itself"));
    }

    let inputs = inputs::parse_derived_from(&arguments.derived_from)?;
    if decide_or_prompt_for_hold(&documents.files, arguments) {
        documents.hold_lists_with_unrecognised_text();
    }

    let query = arguments.build_query();
    let sender = BatchSender { client, query, documents: &documents, plan, policies, inputs, is_one_plan };
    let mut report = PublishCommandReport {
        answer: PublishResponse { objects: Vec::new(), plan: None, hold: None },
        further_holds: Vec::new(),
        files: documents.failed.iter().map(FileOutcome::from_error).collect(),
        uuids_by_file: Vec::new(),
    };
    let mut add_to_report = |batch, answer| match answer {
        Ok(answer) => report.merge_batch_response(answer, arguments, &documents, batch),
        Err(error) => report.files.push(FileOutcome::from_error(&error)),
    };
    let outcome = match batches
        .into_iter()
        .try_for_each(|batch| sender.send_skipping_rejected_files(batch, &mut add_to_report))
    {
        Err(error) if report.answer.objects.is_empty() => return Err(error),
        // After a later error, still report what has already been published.
        outcome => outcome,
    };

    if report.files.iter().all(|file| file.error.is_none()) && documents.files.iter().all(|document| document.is_misp())
    {
        report.files.clear();
    }
    if let Some(path) = &arguments.plan_out {
        let plan = report.answer.plan.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write(path, &BASE64.decode(plan.file.as_bytes()).map_err(|_| CommandError::BadAnswer)?)?;
    }

    output.print(&report, |report| report.render(&documents, output));
    outcome?;
    Ok(report.choose_exit_code(arguments))
}

/// Publishes files as a script would with `cresset publish --to TO`. `take` gets each object with its title, or the error
/// of a file.
pub fn publish_unattended(
    client: &ControlClient,
    mut documents: ValidatedFiles,
    to: Option<String>,
    mut take: impl FnMut(Result<(String, PublishedObject), &CommandError>),
) -> Result<(), CommandError> {
    documents.hold_lists_with_unrecognised_text();
    documents.failed.iter().for_each(|error| take(Err(error)));

    let mut take_batch = |batch: Range<usize>, answer: Result<PublishResponse, CommandError>| match answer {
        Ok(answer) => {
            batch.flat_map(|file| documents.read_titles(file)).zip(answer.objects).map(Ok).for_each(&mut take)
        }
        Err(error) => take(Err(&error)),
    };
    let query = PublishQuery { to, ..PublishQuery::default() };
    let sender = BatchSender {
        client,
        query,
        documents: &documents,
        plan: None,
        policies: None,
        inputs: None,
        is_one_plan: false,
    };
    documents
        .split_into_batches()
        .into_iter()
        .try_for_each(|batch| sender.send_skipping_rejected_files(batch, &mut take_batch))
}

impl PublishArguments {
    /// The options that all requests share.
    fn build_query(&self) -> PublishQuery {
        PublishQuery {
            group: self.group.clone(),
            to: self.to.clone(),
            only: self.only,
            label: self.label.clone(),
            distribution: self.distribution.clone(),
            destroy_by: self.destroy_by.clone(),
            retention: self.retention.clone(),
            matchable: self.matchable,
            new: self.new,
            lane: self.lane.into(),
            confirm_withdrawals: self.confirm_withdrawals,
            max_drop: self.max_drop,
            confirm_edition: self.confirm_edition,
            replaces: self.replaces.clone(),
            dry_run: self.dry_run,
            hold_s: self.hold,
            plan_out: self.plan_out.is_some(),
            ..PublishQuery::default()
        }
    }
}

impl PublishCommandReport {
    /// Returns a failure if any file was rejected, and otherwise the code for what was released.
    fn choose_exit_code(&self, arguments: &PublishArguments) -> ExitCode {
        if self.files.iter().any(|file| file.error.is_some()) {
            return ExitCode::Failure;
        }

        let releases = self.answer.objects.iter().flat_map(|object| &object.hubs).any(|hub| !hub.released.is_empty());
        match exit_code(&self.answer) {
            // With `--matchable`, storing the objects without releasing them is a success.
            ExitCode::NothingReleased if arguments.matchable => ExitCode::Ok,
            // A dry run leaves nothing waiting, and its plan is what an approval needs.
            ExitCode::Pending if arguments.dry_run && releases => ExitCode::Ok,
            code => code,
        }
    }

    fn render(&self, documents: &ValidatedFiles, output: Output) -> String {
        let mut renderer = PublishText::new(output);
        for (file, uuids) in &self.uuids_by_file {
            for (uuid, title) in uuids.iter().zip(documents.read_titles(*file)) {
                renderer.add_title(uuid, &title);
            }
        }

        let mut text = renderer.format_response_with_files(&self.answer, &self.files);
        text.extend(self.further_holds.iter().map(output::publish::format_hold_notice));
        text
    }

    /// Merges the hub's response to one batch into the report.
    fn merge_batch_response(
        &mut self,
        mut answer: PublishResponse,
        arguments: &PublishArguments,
        documents: &ValidatedFiles,
        batch: Range<usize>,
    ) {
        // The response lists the objects in the order of the files.
        let mut objects = answer.objects.iter_mut();
        for (file, document) in batch.clone().zip(documents.files.get(batch).unwrap_or_default()) {
            let mut uuids = Vec::new();
            for object in objects.by_ref().take(document.objects) {
                if let Some(command) = object.not_released.as_mut().and_then(|why| why.command.as_mut()) {
                    *command = complete_suggested_command(command, arguments, &document.path);
                }
                object.warnings.extend(document.notes.iter().cloned());
                uuids.push(object.uuid.clone());
            }

            let layout = if arguments.dry_run { document.layout.clone() } else { None };
            self.uuids_by_file.push((file, uuids.clone()));
            self.files.push(FileOutcome::from_success(&document.path, document.format, uuids, layout));
        }

        self.answer.objects.extend(answer.objects);
        self.answer.plan = answer.plan;
        match self.answer.hold {
            None => self.answer.hold = answer.hold,
            Some(_) => self.further_holds.extend(answer.hold),
        }
    }
}

struct BatchSender<'a> {
    client: &'a ControlClient,
    query: PublishQuery,
    documents: &'a ValidatedFiles,
    plan: Option<Vec<u8>>,
    policies: Option<PolicySourceText>,
    /// The `--derived-from` inputs, which apply to every file.
    inputs: Option<DerivationInputs>,
    /// Whether a plan covers all files, so that none can be left out.
    is_one_plan: bool,
}

impl BatchSender<'_> {
    /// Sends one batch. If the hub rejects a file in it, halves the batch until that file is alone, so that the
    /// others are published. `take` gets the response for each part, or the error of a rejected file.
    fn send_skipping_rejected_files(
        &self,
        batch: Range<usize>,
        take: &mut impl FnMut(Range<usize>, Result<PublishResponse, CommandError>),
    ) -> Result<(), CommandError> {
        let is_only_file = self.documents.files.len() == 1 && self.documents.failed.is_empty();
        match self.send_batch(batch.clone()) {
            Ok(answer) => take(batch, Ok(answer)),

            // Skipping a file would not help: there is no other, or the files are not to blame.
            Err(error) if is_only_file || self.is_one_plan || !self.probe_whether_file_caused_error(&error) => {
                return Err(error);
            }

            // The rejected file is found. Report it and carry on.
            Err(error) if batch.len() == 1 => {
                take(batch.clone(), Err(self.attribute_error_to_file(batch.start, error)))
            }
            Err(_) => {
                let middle = batch.start + batch.len() / 2;
                self.send_skipping_rejected_files(batch.start..middle, take)?;
                self.send_skipping_rejected_files(middle..batch.end, take)?;
            }
        }
        Ok(())
    }

    fn send_batch(&self, batch: Range<usize>) -> Result<PublishResponse, CommandError> {
        let front = self.policies.as_ref().map(|policies| policies.text().into()).or_else(|| self.plan.clone());
        let inputs = self.collect_derivation_inputs(batch.start).map(String::from);
        let query = PublishQuery {
            derived_from_bytes: inputs.as_ref().map(|inputs| inputs.len() as u64),
            media_type: self.documents.media_type(batch.start).map(String::from),
            policy_bytes: self.policies.as_ref().map(|policies| policies.text().len() as u64),
            plan_bytes: self.plan.as_ref().map(|plan| plan.len() as u64),
            ..self.query.clone()
        };
        let front = [inputs.unwrap_or_default().into_bytes(), front.unwrap_or_default()].concat();
        let body = self.documents.append_batch(front, batch)?;
        let sent = self.client.upload(PUBLISH, &query, body).map_err(CommandError::from);
        sent.inspect_err(|_| self.policies.iter().for_each(|source| commands::print_policy_errors(self.client, source)))
    }

    /// The source objects that the batch starting with `file` is derived from. A plan file already contains them.
    fn collect_derivation_inputs(&self, file: usize) -> Option<DerivationInputs> {
        let own = if self.plan.is_none() { self.documents.derivation_inputs(file) } else { None };
        inputs::merge_input_lists(self.inputs.iter().chain(own).cloned())
    }

    fn probe_whether_file_caused_error(&self, error: &CommandError) -> bool {
        let is_refusal =
            matches!(error, CommandError::Client(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Refused);
        let query = PublishQuery { dry_run: true, replaces: None, hold_s: None, plan_out: false, ..self.query.clone() };
        is_refusal && self.client.upload(PUBLISH, &query, PROBE.to_vec()).is_ok()
    }

    /// Attributes a rejection by the hub to one file.
    fn attribute_error_to_file(&self, file: usize, error: CommandError) -> CommandError {
        let CommandError::Client(ClientError::Refused(refusal)) = error else { return error };
        CommandError::Input { path: self.documents.path(file).to_owned(), cause: refusal.error, hint: refusal.hint }
    }
}

fn render_holds(answer: &HeldPublishList) -> String {
    if answer.holds.is_empty() {
        return "Nothing is on hold.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "goes out", "by user", "object", "to"]);
    for hold in &answer.holds {
        let due = if hold.refused.is_some() { "NOT SENT".to_owned() } else { format_utc_time(hold.due) };
        let id = hold.id.to_string();
        let by = hold.by.map_or_default(|uid| uid.to_string());
        table.add_row([
            &id,
            &due,
            &by,
            &join_abridged(hold.objects.iter().map(format_object_version), 1),
            &hold.recipients.join(" "),
        ]);
    }
    let refusals: String = answer.holds.iter().filter_map(describe_refused_publish).collect();
    format!("{}{}", table.render(), refusals)
}

/// Says why a held publish did not go out, and what to do. `None` unless it was refused.
fn describe_refused_publish(hold: &HoldResponse) -> Option<String> {
    let id = hold.id;
    let reason = escape_untrusted(&hold.refused.as_ref()?.replace('\n', "; "));
    Some(format!(
        "\n{id} did not go out: {reason}\n`cresset inbox approve --cause stopped` sends it, and `cresset publish undo {id}` cancels it.\n"
    ))
}

fn render_cancellation(answer: &HoldResponse) -> String {
    let names = Vec::from_iter(answer.objects.iter().map(format_object_version));
    format!("Cancelled before it was sent: {}.\n", names.join(", "))
}

fn format_object_version(object: &HeldObject) -> String {
    format!("{} version {}", escape_untrusted(&object.uuid), object.version)
}

fn render_confirmed_withdrawals(response: &ConfirmWithdrawalsResponse) -> String {
    if response.objects.is_empty() {
        return "No withdrawal waits for a confirmation.".to_owned();
    }
    let verb = if response.dry_run { "would be" } else { "are" };
    let count = pluralise_count(response.objects.len(), "object");
    format!("Earlier versions of {count} {verb} withdrawn:\n  {}", response.objects.join("\n  "))
}

fn render_reassessment(result: &Reassessment) -> String {
    let failed =
        result.failed.iter().map(|(uuid, cause)| format!("  {uuid}: NOT PUBLISHED: {}\n", escape_untrusted(cause)));
    let verb = if result.dry_run { "would be published again" } else { "published again" };
    let total =
        format!("{} examined, {} {verb}.", pluralise_count(result.examined, "STIX file"), result.affected.len());
    [format_affected_objects(&result.affected), failed.collect(), total].concat()
}

/// Whether to hold lists with unrecognised text for review. Only a person at a terminal can prevent that.
fn decide_or_prompt_for_hold(files: &[ValidatedFile], arguments: &PublishArguments) -> bool {
    if !files.iter().any(ValidatedFile::has_unrecognised_text) {
        return false;
    }
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return true;
    }

    // A dry run shows what a yes would release. It asks only if it saves a plan, which could be released as it is.
    let is_preview = arguments.dry_run && arguments.plan_out.is_none();
    !is_preview && !prompt_to_publish(files, &mut io::stdin().lock(), &mut io::stderr()).unwrap_or(false)
}

fn prompt_to_publish(files: &[ValidatedFile], input: &mut dyn BufRead, output: &mut dyn Write) -> io::Result<bool> {
    writeln!(output, "The hub does not understand this text. It is not shared, but it may restrict the values.")?;
    for file in files.iter().filter(|file| file.has_unrecognised_text()) {
        let Some(layout) = &file.layout else { continue };
        writeln!(output, "\n{}", escape_untrusted(&file.path.to_string_lossy()))?;
        for line in &layout.unread {
            writeln!(output, "  {}: {}", escape_untrusted(&line.place), line.text)?;
        }
        if layout.unread_omitted > 0 {
            writeln!(output, "  and {} more lines: read them in the file", layout.unread_omitted)?;
        }
    }
    write!(output, "\nPublish these files? Otherwise they wait for a review. [y/N] ")?;
    output.flush()?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Adds the file name and the user's options to a command that the hub suggests.
fn complete_suggested_command(suggested: &str, arguments: &PublishArguments, path: &Path) -> String {
    let FileOptions { format, title, encoding, feed, pap, columns, seen, .. } = &arguments.options;
    let file_options =
        [("--format", format), ("--title", title), ("--encoding", encoding), ("--feed", feed), ("--pap", pap)];

    let mut parts = Vec::new();
    for (option, value) in file_options {
        if let Some(value) = value {
            parts.push(format!("{option} {}", quote_for_shell(value)));
        }
    }
    parts.extend(columns.iter().map(|column| format!("--column {}", quote_for_shell(column))));
    parts.extend(seen.iter().map(|date| format!("--seen {}", quote_for_shell(date))));

    if suggested.starts_with("cresset publish ") {
        parts.extend(format_publish_options(suggested, arguments));
    }

    parts.push(quote_for_shell(&path.to_string_lossy()));
    suggested.replacen("FILE", &parts.join(" "), 1)
}

/// Formats the user's options that a suggested `cresset publish` command must repeat.
fn format_publish_options(suggested: &str, arguments: &PublishArguments) -> Vec<String> {
    // The hub may suggest its own value for any of these.
    let replaceable = [
        ("--label", &arguments.label),
        ("--distribution", &arguments.distribution),
        ("--group", &arguments.group),
        ("--to", &arguments.to),
        ("--destroy-by", &arguments.destroy_by),
        ("--retention", &arguments.retention),
        ("--replaces", &arguments.replaces),
    ];

    let mut options = Vec::new();
    for (option, value) in replaceable {
        if let Some(value) = value
            && !suggested.contains(option)
        {
            options.push(format!("{option} {}", quote_for_shell(value)));
        }
    }

    for input in &arguments.derived_from {
        options.push(format!("--derived-from {}", quote_for_shell(input)));
    }
    let flags = [
        ("--only", arguments.only),
        ("--new", arguments.new),
        ("--matchable", arguments.matchable),
        ("--not-inspected", arguments.options.not_inspected),
    ];
    options.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned()));
    options
}

fn quote_for_shell(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_alphanumeric() || "-_./+,:=@".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use cresset_api::output::publish::format_hold_notice;
    use cresset_hub::publish::response::{
        DeliveryMethod, HubRelease, LeafPosition, LeafState, PublishedObject, UnitLabel,
    };

    use super::*;
    use crate::documents::{FileOptions, ValidatedFiles};

    fn answer(released: usize, state: LeafState) -> PublishResponse {
        let unit = |position| UnitLabel { position, label: "attribute url".into(), tlp: "GREEN".into() };
        let hub = HubRelease {
            country: "EE".into(),
            domain: "ee.hub.example".into(),
            released: (0..released).map(unit).collect(),
            held: [].into(),
            carrier: DeliveryMethod::Audience,
        };
        let release = LeafPosition { state, origin: "o".into(), index: None, size: None, leaf_hash: None };
        PublishResponse {
            objects: vec![PublishedObject {
                uuid: "u".into(),
                version: 1,
                units: 1,
                hubs: vec![hub],
                queued: Vec::new(),
                views: Vec::new(),
                release: Some(release),
                refused: None,
                unclear: Vec::new(),
                second_person: Vec::new(),
                quality: Default::default(),
                warnings: Vec::new(),
                overridden: None,
                not_released: None,
                earlier: Vec::new(),
                superseded_at: Vec::new(),
                affected: Vec::new(),
                inputs: None,
                feed: None,
                ..PublishedObject::default()
            }],
            plan: None,
            hold: None,
        }
    }

    #[test]
    fn the_exit_code_tells_signed_pending_and_nothing_apart() {
        assert_eq!(exit_code(&answer(1, LeafState::Signed)), ExitCode::Ok);
        assert_eq!(exit_code(&answer(1, LeafState::Pending)), ExitCode::Pending);
        assert_eq!(exit_code(&answer(0, LeafState::Signed)), ExitCode::NothingReleased);
        let mut refused = answer(1, LeafState::Signed);
        refused.objects[0].refused = Some("it belongs to another hub".into());
        assert_eq!(exit_code(&refused), ExitCode::Failure);
    }

    fn hold(refused: Option<&str>) -> HoldResponse {
        let object = |uuid: &str, out| HeldObject { uuid: uuid.into(), version: 3, out };
        HoldResponse {
            id: 7,
            since: 1_790_000_000,
            due: 1_790_000_300,
            by: Some(1_001),
            objects: vec![object("5f1c2d8e", false), object("b3ac0e5e", refused.is_some())],
            recipients: vec!["EE".into(), "LU".into()],
            refused: refused.map(str::to_owned),
        }
    }

    #[test]
    fn what_is_on_hold_says_when_it_goes_and_how_to_take_it_back() {
        let text = format_hold_notice(&hold(None));
        assert!(text.contains("in 5 min") && text.contains("`cresset publish undo 7`"), "{text}");
        let list =
            render_holds(&HeldPublishList { holds: vec![hold(None), hold(Some("the policy changed\nhint: again"))] });
        for part in [
            "2026-09-21T14:18:20Z",
            "5f1c2d8e version 3 and 1 more",
            "EE LU",
            "NOT SENT",
            "7 did not go out: the policy changed; hint",
        ] {
            assert!(list.contains(part), "no `{part}` in\n{list}");
        }
    }

    #[test]
    fn a_cancellation_names_each_object() {
        let text = render_cancellation(&hold(None));
        assert_eq!(text, "Cancelled before it was sent: 5f1c2d8e version 3, b3ac0e5e version 3.\n");
    }

    #[test]
    fn one_question_covers_all_files_and_only_those_with_prose_are_held() {
        let folder = tempfile::tempdir().unwrap();
        let lists =
            [("a.txt", "Для службового користування"), ("b.txt", "Unntatt offentlighet"), ("c.txt", "Domains:")];
        let paths = lists.map(|(name, line)| {
            let path = folder.path().join(name);
            std::fs::write(&path, format!("{line}\nbad[.]example\n")).unwrap();
            path
        });
        let mut documents = ValidatedFiles::read_and_validate(&paths, &FileOptions::default()).unwrap();
        for (answer, agrees) in [("Y\n", true), ("\n", false), ("", false), ("maybe\n", false)] {
            let mut shown = Vec::new();
            assert_eq!(prompt_to_publish(&documents.files, &mut answer.as_bytes(), &mut shown).unwrap(), agrees);
            let shown = String::from_utf8(shown).unwrap();
            assert_eq!(lists.map(|(_, line)| shown.contains(line)), [true, true, false]);
            assert_eq!(shown.matches("[y/N]").count(), 1);
        }
        documents.hold_lists_with_unrecognised_text();
        let body = |at: usize| String::from_utf8(documents.append_batch(Vec::new(), at..at + 1).unwrap()).unwrap();
        assert_eq!([0, 1, 2].map(|at| body(at).contains("tlp:unreadable")), [true, true, false]);
    }
}
