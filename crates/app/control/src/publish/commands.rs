//! `cresset publish` and `cresset review waiting`.

use std::ops::Range;
use std::path::Path;

use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::output::publish::{FileOutcome, PublishText, choose_pending_or_ok_code, exit_code};
use cresset_api::publish::PUBLISH;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files, inputs, output};
use cresset_hub::inputs::DerivationInputs;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{HoldResponse, PublishResponse, PublishedObject};
use cresset_policy::PolicySourceText;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use data_encoding::BASE64;
use serde::Serialize;

use super::suggestion::complete_suggested_command;
use super::{holds, text, unread};
use crate::documents::{ValidatedFile, ValidatedFiles};
use crate::policy::commands::check;

pub use super::arguments::{PublishArguments, PublishCommand};

/// A minimal valid document. If the hub rejects it too, the error lies in the options and not in a file.
const PROBE: &[u8] = br#"{"uuid":"00000000-0000-4000-8000-000000000000","timestamp":"1","info":"probe"}"#;

pub fn run_publish_command(client: &ControlClient, arguments: &PublishArguments, output: Output) -> CommandResult {
    match &arguments.command {
        Some(PublishCommand::Undo(request)) => {
            output.print_success(&client.call(holds::UNDO, request)?, text::render_cancellation)
        }
        Some(PublishCommand::Confirm(request)) => {
            output.print_success(&client.call(super::CONFIRM, request)?, text::render_confirmed_withdrawals)
        }
        Some(PublishCommand::Reassess(request)) => {
            let result = client.call(super::REASSESS, request)?;
            output.print(&result, text::render_reassessment);
            Ok(if result.failed.is_empty() { ExitCode::Ok } else { ExitCode::Failure })
        }
        None => publish_files(client, arguments, output),
    }
}

pub fn list_waiting_publishes(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(holds::LIST, &())?, text::render_holds)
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
    let is_all_or_nothing = is_one_plan || documents.files.iter().any(|document| document.is_misp());

    let inputs = inputs::parse_derived_from(&arguments.derived_from)?;
    if unread::decide_or_prompt_for_hold(&documents.files, arguments) {
        documents.hold_lists_with_unrecognised_text();
    }

    let sender = BatchSender { client, arguments, documents: &documents, plan, policies, inputs, is_all_or_nothing };
    send_batches_and_print_report(&sender, batches, output)
}

/// Sends the batches of files to the hub, prints what was published, and saves the plan of a dry run if asked to.
fn send_batches_and_print_report(
    sender: &BatchSender<'_>,
    batches: Vec<Range<usize>>,
    output: Output,
) -> CommandResult {
    let BatchSender { documents, arguments, .. } = sender;
    let mut report = PublishCommandReport {
        answer: PublishResponse { objects: Vec::new(), plan: None, hold: None },
        further_holds: Vec::new(),
        files: documents.failed.iter().map(FileOutcome::from_error).collect(),
        uuids_by_file: Vec::new(),
    };
    let outcome = match sender.send_batches(batches, &mut report) {
        Err(error) if report.answer.objects.is_empty() => return Err(error),
        // After a later error, still report what has already been published.
        outcome => outcome,
    };

    if documents.failed.is_empty() && documents.files.iter().all(|document| document.is_misp()) {
        report.files.clear();
    }
    if let Some(path) = &arguments.plan_out {
        report.write_plan(path)?;
    }

    output.print(&report, |report| report.render(documents, output));
    outcome?;
    Ok(report.choose_exit_code(arguments))
}

impl PublishCommandReport {
    /// Writes the plan that a dry run has returned to a file.
    fn write_plan(&self, path: &Path) -> Result<(), CommandError> {
        let plan = self.answer.plan.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write(path, &BASE64.decode(plan.file.as_bytes()).map_err(|_| CommandError::BadAnswer)?)
    }

    /// Returns a failure if any file was rejected, and otherwise the code for what was released.
    fn choose_exit_code(&self, arguments: &PublishArguments) -> ExitCode {
        if self.files.iter().any(|file| file.error.is_some()) {
            return ExitCode::Failure;
        }
        match exit_code(&self.answer) {
            // With `--matchable`, storing the objects without releasing them is a success.
            ExitCode::NothingReleased if arguments.matchable => choose_pending_or_ok_code(&self.answer),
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
    fn merge_batch_response(&mut self, mut answer: PublishResponse, sender: &BatchSender<'_>, batch: Range<usize>) {
        // The response lists the objects in the order of the files.
        let mut objects = answer.objects.iter_mut();
        for (file, document) in batch.clone().zip(sender.documents.files.get(batch).unwrap_or_default()) {
            let mut uuids = Vec::new();
            for object in objects.by_ref().take(document.objects) {
                sender.add_file_details(object, document);
                uuids.push(object.uuid.clone());
            }

            let layout = if sender.arguments.dry_run { document.layout.clone() } else { None };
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
    arguments: &'a PublishArguments,
    documents: &'a ValidatedFiles,
    plan: Option<Vec<u8>>,
    policies: Option<PolicySourceText>,
    /// The `--derived-from` inputs, which apply to every file.
    inputs: Option<DerivationInputs>,
    /// Whether one rejected file stops all others.
    is_all_or_nothing: bool,
}

impl BatchSender<'_> {
    /// Sends the files of `cresset publish` to the hub, and adds each response to `report`. Each batch is a range
    /// of file indices that goes in one request, in order. A file that the hub rejects is skipped, unless all files
    /// must be published together. Any other error ends the sending.
    fn send_batches(&self, batches: Vec<Range<usize>>, report: &mut PublishCommandReport) -> Result<(), CommandError> {
        if self.is_all_or_nothing {
            return self.validate_then_send_all_batches(batches, report);
        }
        for batch in batches {
            self.send_skipping_rejected_files(batch, report)?;
        }
        Ok(())
    }

    /// Sends one batch. If the hub rejects a file in it, halves the batch until that file is alone, so that the
    /// others are published.
    fn send_skipping_rejected_files(
        &self,
        batch: Range<usize>,
        report: &mut PublishCommandReport,
    ) -> Result<(), CommandError> {
        let is_only_file = self.documents.files.len() == 1 && self.documents.failed.is_empty();
        match self.send_batch(batch.clone(), self.arguments.dry_run) {
            Ok(answer) => report.merge_batch_response(answer, self, batch),

            // Skipping a file would not help: there is no other, or the files are not to blame.
            Err(error) if is_only_file || !self.probe_whether_file_caused_error(&error) => return Err(error),

            // The rejected file is found. Report it and carry on.
            Err(error) if batch.len() == 1 => {
                report.files.push(FileOutcome::from_error(&self.attribute_error_to_file(batch.start, error)))
            }
            Err(_) => {
                let middle = batch.start + batch.len() / 2;
                self.send_skipping_rejected_files(batch.start..middle, report)?;
                self.send_skipping_rejected_files(middle..batch.end, report)?;
            }
        }
        Ok(())
    }

    /// Adds what the hub cannot know to an object's result: its file's notes, and its path in a suggested command.
    fn add_file_details(&self, object: &mut PublishedObject, file: &ValidatedFile) {
        if let Some(command) = object.not_released.as_mut().and_then(|why| why.command.as_mut()) {
            *command = complete_suggested_command(command, self.arguments, &file.path);
        }
        object.warnings.extend(file.notes.iter().cloned());
    }

    /// Sends batches that must be published together, and stops at the first error.
    fn validate_then_send_all_batches(
        &self,
        batches: Vec<Range<usize>>,
        report: &mut PublishCommandReport,
    ) -> Result<(), CommandError> {
        let dry_run = self.arguments.dry_run;

        // The hub validates only one request atomically, so validate all batches with a dry run first.
        if batches.len() > 1 && !dry_run {
            for batch in &batches {
                self.send_batch_identifying_rejected_file(batch.clone(), /* dry_run */ true)?;
            }
        }

        for batch in batches {
            let answer = self.send_batch_identifying_rejected_file(batch.clone(), dry_run)?;
            report.merge_batch_response(answer, self, batch);
        }
        Ok(())
    }

    fn send_batch(&self, batch: Range<usize>, dry_run: bool) -> Result<PublishResponse, CommandError> {
        let front = self.policies.as_ref().map(|policies| policies.text().into()).or_else(|| self.plan.clone());
        let inputs = self.collect_derivation_inputs(batch.start).map(String::from);
        let query = PublishQuery {
            derived_from_bytes: inputs.as_ref().map(|inputs| inputs.len() as u64),
            hold_s: self.arguments.hold,
            policy_bytes: self.policies.as_ref().map(|policies| policies.text().len() as u64),
            plan_out: self.arguments.plan_out.is_some(),
            plan_bytes: self.plan.as_ref().map(|plan| plan.len() as u64),
            ..self.build_query(self.documents.media_type(batch.start), dry_run)
        };
        let front = [inputs.unwrap_or_default().into_bytes(), front.unwrap_or_default()].concat();
        let body = self.documents.append_batch(front, batch)?;
        let sent = self.client.upload(PUBLISH, &query, body).map_err(CommandError::from);
        sent.inspect_err(|_| self.policies.iter().for_each(|source| check::print_policy_errors(self.client, source)))
    }

    /// The source objects that the batch starting with `file` is derived from. A plan file already contains them.
    fn collect_derivation_inputs(&self, file: usize) -> Option<DerivationInputs> {
        let own = if self.plan.is_none() { self.documents.derivation_inputs(file) } else { None };
        inputs::merge_input_lists(self.inputs.iter().chain(own).cloned())
    }

    /// Like [`Self::send_batch`], but on error tries the files individually to name the first rejected one.
    fn send_batch_identifying_rejected_file(
        &self,
        batch: Range<usize>,
        dry_run: bool,
    ) -> Result<PublishResponse, CommandError> {
        self.send_batch(batch.clone(), dry_run).map_err(|error| self.trace_error_to_file(batch, error))
    }

    /// Returns an error that names the batch's rejected file, or else `error` itself.
    fn trace_error_to_file(&self, batch: Range<usize>, error: CommandError) -> CommandError {
        let is_one_derived_file = batch.len() == 1 && self.documents.derivation_inputs(batch.start).is_some();
        if is_one_derived_file && self.probe_whether_file_caused_error(&error) {
            return self.attribute_error_to_file(batch.start, error);
        }
        if batch.len() > 1 && self.probe_whether_file_caused_error(&error) {
            return self.probe_for_first_rejection(batch).unwrap_or(error);
        }
        error
    }

    /// Tries each file in a dry run of its own, and returns the hub's first rejection, with that file's name.
    fn probe_for_first_rejection(&self, batch: Range<usize>) -> Option<CommandError> {
        for file in batch {
            let Ok(body) = self.documents.append_batch(Vec::new(), file..file + 1) else { continue };
            let result = self.send_dry_run(body, self.documents.media_type(file));
            if let Err(refusal @ CommandError::Client(ClientError::Refused(_))) = result {
                return Some(self.attribute_error_to_file(file, refusal));
            }
        }
        None
    }

    fn send_dry_run(&self, body: Vec<u8>, media_type: Option<&str>) -> Result<PublishResponse, CommandError> {
        Ok(self.client.upload(PUBLISH, &self.build_query(media_type, true), body)?)
    }

    fn probe_whether_file_caused_error(&self, error: &CommandError) -> bool {
        let is_refusal =
            matches!(error, CommandError::Client(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Refused);
        is_refusal && self.send_dry_run(PROBE.to_vec(), None).is_ok()
    }

    /// Attributes a rejection by the hub to one file.
    fn attribute_error_to_file(&self, file: usize, error: CommandError) -> CommandError {
        let CommandError::Client(ClientError::Refused(refusal)) = error else { return error };
        CommandError::Input { path: self.documents.path(file).to_owned(), cause: refusal.error, hint: refusal.hint }
    }

    fn build_query(&self, media_type: Option<&str>, dry_run: bool) -> PublishQuery {
        let arguments = self.arguments;
        PublishQuery {
            media_type: media_type.map(String::from),
            group: arguments.group.clone(),
            to: arguments.to.clone(),
            only: arguments.only,
            label: arguments.label.clone(),
            distribution: arguments.distribution.clone(),
            destroy_by: arguments.destroy_by.clone(),
            retention: arguments.retention.clone(),
            matchable: arguments.matchable,
            lane: arguments.lane.into(),
            confirm_withdrawals: arguments.confirm_withdrawals,
            max_drop: arguments.max_drop,
            confirm_edition: arguments.confirm_edition,
            dry_run,
            ..PublishQuery::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use cresset_hub::publish::response::LeafState;

    use super::*;
    use cresset_hub::publish::response::{DeliveryMethod, HubRelease, LeafPosition, PublishedObject, UnitLabel};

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
}
