//! `cresset publish`.

use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use cresset_hub::duration;
use cresset_hub::publish::response::{HoldAnswer, PublishAnswer};
use cresset_policy::Source;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use data_encoding::BASE64;
use serde::Serialize;

use super::client::{Client, ClientError, Query};
use super::documents::Documents;
use super::exit_code::ExitCode;
use super::output::{self, Output};
use super::{CommandError, Outcome, block_on, files, policy};
use crate::control::holds::{HoldsAnswer, UndoRequest};

/// The smallest document that a hub can plan: what is refused with it too is no fault of a file.
const PROBE: &[u8] = br#"{"uuid":"00000000-0000-4000-8000-000000000000","timestamp":"1","info":"probe"}"#;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct PublishArguments {
    #[command(subcommand)]
    pub(crate) command: Option<PublishCommand>,
    /// MISP events as JSON or JSON Lines, optionally gzipped; a directory of such files; or `-` for standard input.
    #[arg(required = true)]
    pub(crate) file: Vec<PathBuf>,
    /// TLP for events that have none: clear, green, amber, amber+strict, red. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "TLP")]
    pub(crate) label: Option<String>,
    /// Replace a narrower MISP distribution of your own events: connected, all. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) distribution: Option<String>,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// Hubs by country, domain or id, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// Send TLP:GREEN and TLP:CLEAR only to the hubs named with --to or --group.
    #[arg(long)]
    pub(crate) only: bool,
    /// Priority.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
    /// Wait this long before sending (90s, 5m, 24h; 0 for no wait). `cresset publish undo` cancels it.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    pub(crate) hold: Option<u64>,
    /// Send only if the result still matches this plan file.
    #[arg(long, value_name = "PLAN", conflicts_with_all = ["group", "to", "only", "lane", "dry_run", "label", "distribution"])]
    pub(crate) plan: Option<PathBuf>,
    /// Show who would receive what, and send nothing.
    #[arg(long, conflicts_with = "hold")]
    pub(crate) dry_run: bool,
    /// Try these national policies in the dry run: a .cedar file or a directory of them.
    #[arg(long, value_name = "POLICIES", requires = "dry_run", conflicts_with = "plan_out")]
    pub(crate) policy: Option<PathBuf>,
    /// Save the plan to a file, for `cresset plan approve` and --plan.
    #[arg(long, value_name = "PLAN", requires = "dry_run")]
    pub(crate) plan_out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PublishCommand {
    /// List publishes that are on hold or were not sent.
    Waiting,
    /// Cancel a publish that is on hold.
    Undo(UndoArguments),
}

#[derive(Debug, Args)]
pub(crate) struct UndoArguments {
    /// Its number in `cresset publish waiting`.
    pub(crate) id: u64,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) reason: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LaneArgument {
    /// Signed at once.
    Urgent,
    /// Signed within about a second.
    Normal,
}

pub(crate) fn run(client: &Client, arguments: &PublishArguments, output: Output) -> Outcome {
    match &arguments.command {
        Some(PublishCommand::Waiting) => waiting(client, output),
        Some(PublishCommand::Undo(arguments)) => undo(client, arguments, output),
        None => publish(client, arguments, output),
    }
}

/// The answers to all requests of one command.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    answer: PublishAnswer,
    /// Each request is held by itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    further_holds: Vec<HoldAnswer>,
}

fn publish(client: &Client, arguments: &PublishArguments, output: Output) -> Outcome {
    let documents = Documents::check(&arguments.file)?;
    let plan = arguments.plan.as_ref().map(|plan| files::read(plan, PLAN_FILE_BYTES_MAX)).transpose()?;
    let policies = arguments.policy.as_deref().map(Source::read).transpose()?;
    let is_one_plan = plan.is_some() || arguments.plan_out.is_some();
    let batches = if is_one_plan { vec![documents.all()] } else { documents.batches() };
    let sender = Sender { client, arguments, documents: &documents, plan, policies };
    if batches.len() > 1 && !arguments.dry_run {
        // The hub checks a request as a whole; across requests it takes a dry run.
        batches.iter().try_for_each(|batch| sender.send(batch.clone(), true).map(drop))?;
    }
    let answer = PublishAnswer { objects: Vec::new(), plan: None, hold: None };
    let (mut report, mut failure) = (Report { answer, further_holds: Vec::new() }, None);
    for batch in batches {
        match sender.send(batch, arguments.dry_run) {
            Ok(answer) => report.add(answer),
            Err(error) if report.answer.objects.is_empty() => return Err(error),
            // What is out by now is still reported.
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    for (object, path) in report.answer.objects.iter_mut().zip(documents.paths_of_events()) {
        if let Some(command) = object.not_released.as_mut().and_then(|why| why.command.as_mut()) {
            *command = completed(command, arguments, path);
        }
    }
    if let Some(path) = &arguments.plan_out {
        let plan = report.answer.plan.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write(path, &BASE64.decode(plan.file.as_bytes()).map_err(|_| CommandError::BadAnswer)?)?;
    }
    output.print(&report, |report| {
        let holds = report.further_holds.iter().map(output::holds::on_hold);
        std::iter::once(output::publish::text(&report.answer)).chain(holds).collect()
    });
    failure.map_or_else(|| Ok(exit_code(&report.answer)), Err)
}

impl Report {
    fn add(&mut self, answer: PublishAnswer) {
        self.answer.objects.extend(answer.objects);
        self.answer.plan = answer.plan;
        match self.answer.hold {
            None => self.answer.hold = answer.hold,
            Some(_) => self.further_holds.extend(answer.hold),
        }
    }
}

/// Sends files under the options of one command.
struct Sender<'a> {
    client: &'a Client,
    arguments: &'a PublishArguments,
    documents: &'a Documents,
    plan: Option<Vec<u8>>,
    policies: Option<Source>,
}

impl Sender<'_> {
    fn send(&self, batch: Range<usize>, dry_run: bool) -> Result<PublishAnswer, CommandError> {
        let front = self.policies.as_ref().map(|policies| policies.text().into()).or_else(|| self.plan.clone());
        let query = self
            .query(dry_run)
            .with("hold_s", self.arguments.hold)
            .with("policy_bytes", self.policies.as_ref().map(|policies| policies.text().len()))
            .with("plan_out", Some(self.arguments.plan_out.is_some()))
            .with("plan_bytes", self.plan.as_ref().map(Vec::len));
        let body = self.documents.body(front.unwrap_or_default(), batch.clone())?;
        block_on(self.client.post("/v1/publish", query, body)).map_err(|error| {
            self.policies.iter().for_each(|source| policy::check::point_out(self.client, source));
            let is_refusal = matches!(&error, CommandError::Client(ClientError::Refused(no)) if no.code == "refused");
            (is_refusal && batch.len() > 1).then(|| self.refused_file(batch)).flatten().unwrap_or(error)
        })
    }

    /// The first of several files that the hub refuses by itself.
    fn refused_file(&self, mut batch: Range<usize>) -> Option<CommandError> {
        let try_out = |body| block_on(self.client.post::<PublishAnswer>("/v1/publish", self.query(true), body));
        try_out(PROBE.to_vec()).ok()?;
        batch.find_map(|file| match self.documents.body(Vec::new(), file..file + 1).and_then(try_out) {
            Err(CommandError::Client(ClientError::Refused(no))) => {
                Some(CommandError::Input { path: self.documents.path(file).to_owned(), cause: no.error, hint: no.hint })
            }
            _ => None,
        })
    }

    fn query(&self, dry_run: bool) -> Query {
        let arguments = self.arguments;
        let lane = match arguments.lane {
            LaneArgument::Urgent => "urgent",
            LaneArgument::Normal => "normal",
        };
        Query::default()
            .with("group", arguments.group.as_ref())
            .with("to", arguments.to.as_ref())
            .with("only", Some(arguments.only))
            .with("label", arguments.label.as_ref())
            .with("distribution", arguments.distribution.as_ref())
            .with("lane", Some(lane))
            .with("dry_run", Some(dry_run))
    }
}

/// The command that the hub suggests, with the file's name and the options that were given already.
fn completed(suggested: &str, arguments: &PublishArguments, path: &Path) -> String {
    let mut words = Vec::new();
    if suggested.starts_with("cresset publish ") {
        let given = [
            ("--label", &arguments.label),
            ("--distribution", &arguments.distribution),
            ("--group", &arguments.group),
            ("--to", &arguments.to),
        ];
        let given = given.into_iter().filter(|(option, _)| !suggested.contains(option));
        words.extend(given.filter_map(|(option, value)| Some(format!("{option} {}", quoted(value.as_ref()?)))));
        words.extend(arguments.only.then(|| "--only".to_owned()));
    }
    words.push(quoted(&path.to_string_lossy()));
    suggested.replacen("FILE", &words.join(" "), 1)
}

/// A word as a shell reads it back.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_alphanumeric() || "-_./+,:=@".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn waiting(client: &Client, output: Output) -> Outcome {
    let answer: HoldsAnswer = block_on(client.get("/v1/holds", Query::default()))?;
    output.print(&answer, output::holds::holds);
    Ok(ExitCode::Ok)
}

fn undo(client: &Client, arguments: &UndoArguments, output: Output) -> Outcome {
    let request = UndoRequest { id: arguments.id, reason: arguments.reason.clone() };
    let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
    let answer: HoldAnswer = block_on(client.post("/v1/holds/undo", Query::default(), body))?;
    output.print(&answer, output::holds::undone);
    Ok(ExitCode::Ok)
}

/// Something refused comes before nothing for anybody, and that before not yet signed or on hold.
pub(super) fn exit_code(answer: &PublishAnswer) -> ExitCode {
    if answer.objects.iter().any(|object| object.refused.is_some()) {
        return ExitCode::Failure;
    }
    if answer.objects.iter().all(|object| object.hubs.iter().all(|hub| hub.released.is_empty())) {
        return ExitCode::NothingReleased;
    }
    if answer.hold.is_some() {
        return ExitCode::Pending;
    }
    let mut leaves =
        answer.objects.iter().flat_map(|object| object.views.iter().map(|view| &view.leaf).chain(&object.release));
    if leaves.any(|leaf| leaf.state == "pending") { ExitCode::Pending } else { ExitCode::Ok }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_hub::publish::response::{HubRelease, LeafPosition, PublishedObject, UnitLabel};

    fn answer(released: usize, state: &str) -> PublishAnswer {
        let unit = |position| UnitLabel { position, label: "attribute url".into(), tlp: "GREEN".into() };
        let hub = HubRelease {
            country: "EE".into(),
            domain: "ee.hub.example".into(),
            released: (0..released).map(unit).collect(),
            held: [].into(),
            carrier: "audience".into(),
        };
        let release =
            LeafPosition { state: state.into(), origin: "o".into(), index: None, size: None, leaf_hash: None };
        PublishAnswer {
            objects: vec![PublishedObject {
                uuid: "u".into(),
                version: 1,
                units: 1,
                hubs: vec![hub],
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
            }],
            plan: None,
            hold: None,
        }
    }

    #[test]
    fn the_exit_code_tells_signed_pending_and_nothing_apart() {
        assert_eq!(exit_code(&answer(1, "signed")), ExitCode::Ok);
        assert_eq!(exit_code(&answer(1, "pending")), ExitCode::Pending);
        assert_eq!(exit_code(&answer(0, "signed")), ExitCode::NothingReleased);
        let mut refused = answer(1, "signed");
        refused.objects[0].refused = Some("it belongs to another hub".into());
        assert_eq!(exit_code(&refused), ExitCode::Failure);
    }
}
