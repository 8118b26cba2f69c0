//! Polls the directory of one `[[transfer_in]]`, and imports, retries or rejects each file.

use std::io::{self, BufReader};
use std::sync::Arc;
use std::time::Duration;

use cresset_federation::{CachingVerifier, FileError, FileErrorKind, ImportContext, ReceiverKeyPair, Transfer, verify};
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger,
};
use cresset_gateway::storage::GatewayStorage;
use cresset_gateway::{ConnectorDirection, GatewayContext, HubInfo};
use cresset_hub::error::ServiceError;
use cresset_hub::imports::ImportService;
use cresset_hub::log::LocalLog;
use cresset_hub::startup::HubServices;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{ConsortiumId, RosterVersion, UnixSeconds};
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::membership::{RosterChain, RosterFile};
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::KIND;
use super::apply::{ImportAgreement, Importer};
use super::directory::{EVIDENCE, FileChangeStamp, ImportDirectory, IncomingFiles, SET_ASIDE};
use super::state::{FileNumbering, ImportChanges, PartnerImportState, PartnerStore, SenderState, push_evicting_oldest};
use super::status::{ImportStatus, MissingFiles, PartnerLogFork, RejectedFile, ResumeDecision};
use crate::config::ImportConfig;
use crate::key::TransferKey;

const POLL_S: u64 = 1;
/// The longest pause while the directory or the roster's entry is missing.
const RETRY_MAX_S: u64 = 5;
/// How long an invalid file must stay unchanged before it is rejected. Some programs preallocate a file and then fill it.
const SETTLE_S: u64 = 10;
/// How long a truncated file must stay unchanged before it is rejected. A slow link can stall for minutes.
const GROW_S: u64 = 600;
/// How long a blocked file is retried and a rejected file is kept. Limited, because its content may have been withdrawn.
const KEEP_S: u64 = 72 * 3_600;
const SET_ASIDE_MAX: usize = 100;
/// Maximum number of remembered forks, and of waiting files in the status.
const LISTED_MAX: usize = 20;

pub(crate) struct ImportJob {
    pub(crate) config: ImportConfig,
    pub(crate) handle: ConnectorHandle,
    pub(super) hub: HubInfo,
    log: Arc<LocalLog>,
    imports: Arc<ImportService>,
    pub(super) storage: GatewayStorage,
    key: Arc<TransferKey>,
    verifier: CachingVerifier,
    started: UnixSeconds,
    /// Held during imports and operator actions.
    work: Mutex<ImportWorkState>,
    /// A copy updated after each file or listing, so that status requests do not wait for an import.
    status: Mutex<ImportStatus>,
}

struct ImportWorkState {
    directory: ImportDirectory,
    chain: Option<RosterChain>,
    /// The local roster version, whether this hub may release, and whether the sender is suspended. A change retries blocked files.
    retry_conditions: (RosterVersion, bool, bool),
}

pub(crate) struct ImportConnector {
    pub(crate) job: Arc<ImportJob>,
    pub(crate) stop: CancellationToken,
}

impl Connector for ImportConnector {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        Ok(block_in_place(|| self.job.poll_and_import_files(&self.stop))?)
    }
}

impl ImportJob {
    /// Creates the job for one `[[transfer_in]]` section. It does no I/O until it is polled.
    pub(crate) fn new(
        context: &GatewayContext,
        hub: &HubServices,
        key: &Arc<TransferKey>,
        config: &ImportConfig,
    ) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(POLL_S).with_retry_max(RETRY_MAX_S);
        let directory = ImportDirectory::new(config.directory.clone());

        Self {
            config: config.clone(),
            handle: ConnectorHandle::new(&context.hub, KIND, &config.partner, ConnectorDirection::Pull, schedule),
            hub: context.hub.clone(),
            log: hub.log.clone(),
            imports: hub.imports.clone(),
            storage: context.storage.clone(),
            key: key.clone(),
            verifier: CachingVerifier::default(),
            started: context.hub.now(),
            work: Mutex::new(ImportWorkState { directory, chain: None, retry_conditions: Default::default() }),
            status: Mutex::default(),
        }
    }

    pub(crate) fn status(&self) -> ImportStatus {
        let directory = self.config.directory.display().to_string();
        ImportStatus { target: self.handle.status(), directory, ..self.status.lock().clone() }
    }

    /// Lists the partner's directory, and imports the files that are due. Fails while a log fork has stopped the
    /// import. Blocks.
    pub(super) fn poll_and_import_files(&self, stop: &CancellationToken) -> Result<StepProgress, ServiceError> {
        let work = &mut *self.work.lock();
        let agreement = self.find_agreement()?;
        let store = PartnerStore::new(&self.storage, agreement.partner.consortium);
        let mut state = store.load_state()?;
        let now = self.hub.now().0;
        let membership = self.hub.membership();
        self.update_status(&store, &state, work)?;

        // Retry blocked files after a new roster, or a change of the emergency stop or the sender's suspension.
        let may_release = self.log.check_release_allowed().is_ok();
        let is_sender_suspended = self.status.lock().paused.is_some();
        let conditions = (membership.roster.version(), may_release, is_sender_suspended);
        if work.retry_conditions != conditions {
            work.retry_conditions = conditions;
            work.directory.mark_blocked_files_due();
        }

        let listing = self.list_and_prune_files(&mut work.directory, &store, &mut state, now)?;
        self.update_status(&store, &state, work)?;
        self.check_no_unresolved_log_fork(&state)?;
        if listing.due.is_empty() {
            // Report a missing key even before the first file arrives.
            self.key.check_exists()?;
            return Ok(StepProgress::Idle);
        }
        self.import_due_files(work, &store, &agreement, listing, stop)
    }

    /// Imports, in order, the files in a partner consortium's incoming directory that are due for an attempt.
    /// `agreement` holds the terms under which its files are accepted. Returns `More` to be called again at once,
    /// if a file was dealt with or the terms have changed, and `Idle` if nothing moved.
    fn import_due_files(
        &self,
        work: &mut ImportWorkState,
        store: &PartnerStore,
        agreement: &ImportAgreement,
        listing: IncomingFiles,
        stop: &CancellationToken,
    ) -> Result<StepProgress, ServiceError> {
        // The files are encrypted to this key. The backlog counts the waiting files, for the status.
        let key = self.key.load_key_pair()?;
        let mut backlog = listing.files;
        for (name, stamp) in listing.due {
            if stop.is_cancelled() {
                return Ok(StepProgress::Postponed(Duration::from_secs(POLL_S)));
            }
            // The terms may have changed during a long import. If so, start again with the new ones.
            if self.find_agreement()? != *agreement {
                return Ok(StepProgress::More);
            }

            let has_left_backlog = self.import_file(work, store, agreement, &key, (&name, stamp))?;
            backlog -= u64::from(has_left_backlog);
            self.handle.set_backlog(backlog);

            // The file may have revealed a fork, two conflicting histories of a partner's log, which stops the import.
            let state = store.load_state()?;
            self.update_status(store, &state, work)?;
            self.check_no_unresolved_log_fork(&state)?;
        }

        Ok(if backlog < listing.files { StepProgress::More } else { StepProgress::Idle })
    }

    /// Lists the directory, deletes the rejected files that have expired, and forgets those that are gone.
    fn list_and_prune_files(
        &self,
        directory: &mut ImportDirectory,
        store: &PartnerStore,
        state: &mut PartnerImportState,
        now: u64,
    ) -> Result<IncomingFiles, ServiceError> {
        let is_fresh = |refusal: &RejectedFile| refusal.time.is_some_and(|time| now.saturating_sub(time) < KEEP_S);
        let is_kept = |name: &str| state.set_aside.iter().any(|refusal| refusal.file == name && is_fresh(refusal));
        let listing =
            directory.list_due_and_prune_rejected(now, is_kept).map_err(|error| self.directory_error(&error))?;
        self.handle.set_backlog(listing.files);

        if listing.set_aside.len() != state.set_aside.len() {
            state.set_aside.retain(|refusal| listing.set_aside.contains(&refusal.file));
            store.save_state_and_changes(state, ImportChanges::default())?;
        }
        Ok(listing)
    }

    fn find_agreement(&self) -> Result<ImportAgreement, ServiceError> {
        ImportAgreement::find(&self.log.membership.chain(), &self.config.partner, self.hub.id(), &self.storage)
    }

    /// Decrypts, verifies and applies the file `name` from a partner consortium, and deletes it on success. A file
    /// that fails is retried for a while, and then set aside; `stamp` shows whether it changes meanwhile. Returns
    /// `true` if the file is dealt with, and `false` if it still waits.
    fn import_file(
        &self,
        work: &mut ImportWorkState,
        store: &PartnerStore,
        agreement: &ImportAgreement,
        key: &ReceiverKeyPair,
        (name, stamp): (&str, FileChangeStamp),
    ) -> Result<bool, ServiceError> {
        // Cache the partner's chain of rosters (signed member lists), because loading it verifies every
        // signature.
        if work.chain.as_ref().is_none_or(|chain| chain.founding().consortium() != store.partner) {
            work.chain = store.load_chain()?;
        }

        // Decrypt the file, and verify it against those rosters and the last signed states (heads) of their logs.
        let partner = &agreement.partner;
        let heads = store.load_heads()?;
        let now = self.hub.now();
        let context =
            ImportContext { partner, chain: work.chain.as_ref(), heads: &heads, now, verifier: &self.verifier };
        let verified = match work.directory.open(name) {
            Ok(file) => verify(BufReader::new(file), key, &context),
            Err(error) => Err(FileError::Unreadable(error)),
        };

        // Each failure yields a message for the operator, and the number of seconds for which to keep retrying.
        let (problem, max_wait) = match verified {
            Ok(transfer) => match self.apply_and_delete_file(work, store, agreement, name, transfer) {
                Ok(()) => return Ok(true),
                Err(error) => (error.problem(), KEEP_S),
            },
            // The partner has signed two conflicting histories of a log. Recording that stops the import, and the file
            // is kept as evidence.
            Err(FileError::TwoHistories { log, origin, size }) => {
                let known_head = heads.all().iter().find(|head| head.log == log);
                let root = known_head.map_or_default(|head| head.root.to_string());
                let log = log.to_string();
                let file = format!("{name}{EVIDENCE}");
                let fork =
                    PartnerLogFork { origin, log, size: size.0, root, file: file.clone(), time: now.0, resumed: None };
                return self.save_state_and_rename_file(work, store, (name, &file), |state| {
                    push_evicting_oldest(&mut state.forks, fork, LISTED_MAX)
                });
            }
            Err(error) => self.classify_file_error(store, error)?,
        };
        self.schedule_retry_or_reject(work, store, (name, stamp), problem, max_wait, now)
    }

    /// Schedules another attempt at a failed file, or sets it aside after `max_wait` seconds. Returns whether it has
    /// left the backlog.
    fn schedule_retry_or_reject(
        &self,
        work: &mut ImportWorkState,
        store: &PartnerStore,
        (name, stamp): (&str, FileChangeStamp),
        problem: Problem,
        max_wait: u64,
        now: UnixSeconds,
    ) -> Result<bool, ServiceError> {
        // A file with a short wait may only be incomplete, so operators are not told about it yet.
        let reported_problem = if max_wait == KEEP_S { Some(problem.clone()) } else { None };
        let will_retry = work.directory.schedule_retry(name, stamp, now.0, max_wait, reported_problem);
        if will_retry {
            return Ok(false);
        }

        tracing::warn!(
            partner = self.config.partner,
            file = name,
            cause = problem.message,
            "a transfer file is set aside"
        );

        // Set the file aside. It leaves the backlog only if it can be renamed.
        let file = format!("{name}{SET_ASIDE}");
        let refusal =
            RejectedFile { file: file.clone(), time: Some(now.0), cause: problem.message, hint: problem.hint };
        self.save_state_and_rename_file(work, store, (name, &file), |state| {
            state.set_aside.retain(|earlier| earlier.file != file);
            push_evicting_oldest(&mut state.set_aside, refusal, SET_ASIDE_MAX);
        })
    }

    fn apply_and_delete_file(
        &self,
        work: &mut ImportWorkState,
        store: &PartnerStore,
        agreement: &ImportAgreement,
        name: &str,
        transfer: Transfer,
    ) -> Result<(), ServiceError> {
        // Other files may be waiting for the new rosters.
        if transfer.chain_changed {
            work.chain = None;
            work.directory.mark_blocked_files_due();
        }

        let amber_to = self.config.amber_to.as_deref();
        Importer { hub: &self.hub, imports: &self.imports, agreement, amber_to, rows: store }.apply_file(transfer)?;
        work.directory.delete(name).map_err(|error| self.directory_error(&error))
    }

    /// Returns the problem with a file that failed to verify, and for how many seconds it is retried if it does not change.
    fn classify_file_error(&self, store: &PartnerStore, error: FileError) -> Result<(Problem, u64), ServiceError> {
        if matches!(error, FileError::MissingRoster(_)) {
            // The file's number is unknown until it is verified, so the gap is not reported yet.
            let from = store.load_state()?.newest_numbering().map_or(1, FileNumbering::first_missing_or_next_number);
            let hint = format!("ask the sender's operator to run `{}`", self.format_resend_command(from));
            return Ok((Problem::hinted(error, hint), KEEP_S));
        }

        let max_wait = match error.kind() {
            FileErrorKind::Incomplete => GROW_S,
            FileErrorKind::Unreadable | FileErrorKind::MissingRoster => KEEP_S,
            _ => SETTLE_S,
        };
        Ok((error.problem(), max_wait))
    }

    /// Records the reason and then renames the file. After a crash in between, the file is checked again.
    fn save_state_and_rename_file(
        &self,
        work: &mut ImportWorkState,
        store: &PartnerStore,
        (name, to): (&str, &str),
        record: impl FnOnce(&mut PartnerImportState),
    ) -> Result<bool, ServiceError> {
        let mut state = store.load_state()?;
        record(&mut state);
        store.save_state_and_changes(&state, ImportChanges::default())?;
        // One file that cannot be renamed must not hold up the others.
        let renamed = work.directory.rename(name, to);
        Ok(renamed.inspect_err(|error| tracing::warn!(file = name, %error, "cannot rename a transfer file")).is_ok())
    }

    fn check_no_unresolved_log_fork(&self, state: &PartnerImportState) -> Result<(), ServiceError> {
        let Some(fork) = state.forks.last().filter(|fork| fork.resumed.is_none()) else { return Ok(()) };
        let message = format!("the import is stopped: log `{}` has two histories, see `{}`", fork.origin, fork.file);
        Err(ServiceError::integrity_error(message).with_hint(format!(
            "tell the officers of both consortia; `cresset transfer resume {} --reason TEXT` resumes the import",
            self.config.partner
        )))
    }

    fn directory_error(&self, error: &io::Error) -> ServiceError {
        ServiceError::internal(format!("the directory `{}` cannot be used: {error}", self.config.directory.display()))
            .with_hint("it must exist, and the hub must be allowed to read and delete its files")
    }

    /// Builds the resend command. It uses this hub's id, because the sender's name for the transfer is unknown here.
    fn format_resend_command(&self, from: u64) -> String {
        format!("cresset transfer resend {} --from {from}", self.hub.id())
    }

    /// Rebuilds what `cresset transfer status` shows about the files from one partner, and reports its most severe
    /// problem as the health of this connection. Operators read this copy, so that they need not wait for a running
    /// import.
    fn update_status(
        &self,
        store: &PartnerStore,
        state: &PartnerImportState,
        work: &ImportWorkState,
    ) -> Result<(), ServiceError> {
        let members = store.load_members()?;
        let newest_sender = state.senders.iter().max_by_key(|(_, sender)| sender.numbering.latest);
        let paused = newest_sender.and_then(|(hub, _)| members.exclusion_reason(&hub.parse().ok()?, self.hub.now()));

        // Measure the silence since the last import, or else since start-up. A `warn_after` of 0 turns the warning
        // off.
        let silent_seconds = self.hub.now().0.saturating_sub(state.last_imported.unwrap_or(self.started.0));
        let status = ImportStatus {
            last_file: state.newest_numbering().map(|numbering| numbering.last),
            last_imported: state.last_imported,
            silent: self.config.warn_after > 0 && silent_seconds >= self.config.warn_after,
            totals: state.totals,

            // What needs attention: gaps in the numbering, files that await a retry, rejected files, skipped
            // objects, and conflicting log histories.
            missing: state.senders.values().filter_map(|sender| self.describe_missing_files(sender)).collect(),
            waiting: list_waiting_files(&work.directory),
            set_aside: state.set_aside.clone(),
            skipped: state.skipped.clone(),
            forks: state.forks.clone(),
            paused: paused.map(str::to_owned),
            ..ImportStatus::default()
        };

        self.handle.set_item_problem(status.most_severe_warning());
        *self.status.lock() = status;
        Ok(())
    }

    fn describe_missing_files(&self, sender: &SenderState) -> Option<MissingFiles> {
        let gaps = sender.numbering.gaps.clone();
        let (first_missing, _) = *gaps.first()?;
        let files = gaps.iter().map(|(first, last)| last - first + 1).sum();
        Some(MissingFiles {
            sender: sender.domain.clone(),
            files,
            gaps,
            resend: self.format_resend_command(first_missing),
        })
    }

    /// Resumes the import after a fork, trusting the forked log's next checkpoint. Blocking.
    pub(crate) fn resume_after_fork(&self, user: u32, reason: &str) -> Result<(), ServiceError> {
        let work = self.work.lock();
        let store = PartnerStore::new(&self.storage, self.find_agreement()?.partner.consortium);
        let mut state = store.load_state()?;
        let mut heads = store.load_heads()?;
        let Some(fork) = state.forks.last_mut().filter(|fork| fork.resumed.is_none()) else {
            return Err(ServiceError::usage_error(format!("the import from `{}` is not stopped", self.config.partner)));
        };

        heads.forget(&fork.log.parse().map_err(ServiceError::integrity_error)?);
        fork.resumed = Some(ResumeDecision { user, time: self.hub.now().0, reason: reason.to_owned() });
        store.save_state_and_changes(&state, ImportChanges { heads: Some(&heads), ..ImportChanges::default() })?;
        tracing::warn!(partner = self.config.partner, user, reason, "an operator resumed an import after a fork");

        self.update_status(&store, &state, &work)?;
        self.handle.wake();
        Ok(())
    }

    /// Imports a partner consortium's roster (signed member list), or its suspension of one hub, that an operator
    /// supplies by hand. These normally come in transfer files, but a hub cannot be relied on to pass on its own
    /// suspension or removal. Blocks the thread.
    pub(crate) fn import_roster_or_suspension(&self, bytes: &[u8]) -> Result<(), ServiceError> {
        let mut work = self.work.lock();
        let store = PartnerStore::new(&self.storage, self.find_agreement()?.partner.consortium);
        let now = self.hub.now();

        // The chain is the partner's rosters so far. A suspension is verified against it, and anything else must be a
        // roster file that extends it.
        let suspension = SignedSuspension::from_bytes(bytes).ok();
        let stored_chain = store.load_chain()?;
        let chain = if suspension.is_some() {
            stored_chain.ok_or_else(|| self.invalid_roster_error(&"the partner's roster has not arrived"))?
        } else {
            self.verify_and_append_rosters(stored_chain, &store.partner, bytes, now)?
        };

        // Work out which of the partner's hubs are now excluded, and store that with the chain.
        let mut members = store.load_members()?;
        members
            .apply_rosters_and_suspensions(&chain, suspension.as_slice(), now)
            .map_err(|error| self.invalid_roster_error(&error))?;
        store.set_members(&members)?;
        let state = store.load_state()?;
        store.save_state_and_changes(&state, ImportChanges { chain: Some(&chain), ..ImportChanges::default() })?;
        tracing::info!(partner = self.config.partner, "an operator imported a partner's roster or suspension");

        // Files may be waiting for this roster, or for a suspension to end.
        work.chain = Some(chain);
        work.directory.mark_blocked_files_due();
        self.handle.wake();
        self.update_status(&store, &state, &work)
    }

    /// Verifies a roster file and adds its rosters to `chain`. Without a chain, the file must hold all of `partner`'s.
    fn verify_and_append_rosters(
        &self,
        chain: Option<RosterChain>,
        partner: &ConsortiumId,
        bytes: &[u8],
        now: UnixSeconds,
    ) -> Result<RosterChain, ServiceError> {
        let file = RosterFile::from_bytes(bytes).map_err(|error| self.invalid_roster_error(&error))?;
        let Some(mut chain) = chain else {
            return RosterChain::verify_file(partner, &file, now, &self.verifier)
                .map_err(|error| self.invalid_roster_error(&error));
        };

        for roster in file.rosters {
            chain.accept(&roster, now, &self.verifier).map_err(|error| self.invalid_roster_error(&error))?;
        }
        Ok(chain)
    }

    fn invalid_roster_error(&self, error: &dyn std::fmt::Display) -> ServiceError {
        ServiceError::integrity_error(format!("not a valid roster or suspension of `{}`: {error}", self.config.partner))
            .with_hint("get the partner's newest roster file from its officers, and import that before a suspension")
    }
}

/// Lists the first files that wait for another attempt, each with its problem.
fn list_waiting_files(directory: &ImportDirectory) -> Vec<RejectedFile> {
    let mut waiting = Vec::new();
    for (file, problem) in directory.problems().take(LISTED_MAX) {
        let Problem { message, hint } = problem.clone();
        waiting.push(RejectedFile { file: file.clone(), time: None, cause: message, hint });
    }
    waiting
}
