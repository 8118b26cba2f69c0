//! Polls the directory of one `[[transfer_in]]`, and imports, retries or rejects each file.

use std::io::{self, BufReader};
use std::sync::Arc;
use std::time::Duration;

use cresset_federation::{CachingVerifier, FileError, FileErrorKind, ImportContext, ReceiverKeyPair, verify};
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
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::membership::{RosterChain, RosterFile};
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::KIND;
use super::apply::Importer;
use super::directory::{EVIDENCE, FileChangeStamp, ImportDirectory, SET_ASIDE};
use super::entry::ImportAgreement;
use super::numbers::FileNumbering;
use super::state::{ImportChanges, PartnerImportState, PartnerStore, SenderState, push_newest};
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
    hub: HubInfo,
    log: Arc<LocalLog>,
    imports: Arc<ImportService>,
    storage: GatewayStorage,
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
    terms: (RosterVersion, bool, bool),
}

pub(crate) struct ImportConnector {
    pub(crate) job: Arc<ImportJob>,
    pub(crate) stop: CancellationToken,
}

impl Connector for ImportConnector {
    async fn step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        Ok(block_in_place(|| self.job.poll(&self.stop))?)
    }
}

impl ImportJob {
    pub(crate) fn new(
        context: &GatewayContext,
        hub: &HubServices,
        key: &Arc<TransferKey>,
        config: &ImportConfig,
    ) -> Self {
        let schedule = ConnectorSchedule::every(POLL_S).with_retry_max(RETRY_MAX_S);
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
            work: Mutex::new(ImportWorkState { directory, chain: None, terms: Default::default() }),
            status: Mutex::default(),
        }
    }

    pub(crate) fn status(&self) -> ImportStatus {
        let directory = self.config.directory.display().to_string();
        ImportStatus { target: self.handle.status(), directory, ..self.status.lock().clone() }
    }

    /// Imports the files that are due. It blocks.
    pub(super) fn poll(&self, stop: &CancellationToken) -> Result<StepProgress, ServiceError> {
        let work = &mut *self.work.lock();
        let entry = self.entry()?;
        let rows = PartnerStore::new(&self.storage, entry.partner.consortium);
        let mut state = rows.state()?;
        let now = self.hub.now().0;
        let membership = self.hub.membership();
        self.report(&rows, &state, work)?;
        let terms = (membership.roster.version(), self.log.may_release().is_ok(), self.status.lock().paused.is_some());
        if std::mem::replace(&mut work.terms, terms) != terms {
            work.directory.retry();
        }

        let is_fresh = |refusal: &RejectedFile| refusal.time.is_some_and(|time| now.saturating_sub(time) < KEEP_S);
        let is_kept = |name: &str| state.set_aside.iter().any(|refusal| refusal.file == name && is_fresh(refusal));
        let listing = work.directory.list(now, is_kept).map_err(|error| self.unusable(&error))?;
        self.handle.set_backlog(listing.files);
        if listing.set_aside.len() != state.set_aside.len() {
            state.set_aside.retain(|refusal| listing.set_aside.contains(&refusal.file));
            rows.write(&state, ImportChanges::default())?;
        }
        self.report(&rows, &state, work)?;
        self.check_not_stopped(&state)?;
        if listing.due.is_empty() {
            return self.key.check().map(|()| StepProgress::Idle);
        }

        let key = self.key.get()?;
        let mut backlog = listing.files;
        for (name, stamp) in listing.due {
            if stop.is_cancelled() {
                return Ok(StepProgress::Postponed(Duration::from_secs(POLL_S)));
            }
            // The roster's entry for the partner may have changed during a long import.
            if self.entry()? != entry {
                return Ok(StepProgress::More);
            }
            let is_gone = self.take(work, &rows, &entry, &key, (&name, stamp))?;
            backlog -= u64::from(is_gone);
            self.handle.set_backlog(backlog);
            let state = rows.state()?;
            self.report(&rows, &state, work)?;
            self.check_not_stopped(&state)?;
        }
        Ok(if backlog < listing.files { StepProgress::More } else { StepProgress::Idle })
    }

    /// Resumes the import after a fork, trusting the forked log's next checkpoint. Blocking.
    pub(crate) fn resume(&self, user: u32, reason: &str) -> Result<(), ServiceError> {
        let work = self.work.lock();
        let rows = PartnerStore::new(&self.storage, self.entry()?.partner.consortium);
        let mut state = rows.state()?;
        let mut heads = rows.heads()?;
        let Some(fork) = state.forks.last_mut().filter(|fork| fork.resumed.is_none()) else {
            return Err(ServiceError::usage(format!("the import from `{}` is not stopped", self.config.partner)));
        };
        heads.forget(&fork.log.parse().map_err(ServiceError::integrity)?);
        fork.resumed = Some(ResumeDecision { user, time: self.hub.now().0, reason: reason.to_owned() });
        rows.write(&state, ImportChanges { heads: Some(&heads), ..ImportChanges::default() })?;
        tracing::warn!(partner = self.config.partner, user, reason, "an operator resumed an import after a fork");
        self.report(&rows, &state, &work)?;
        self.handle.wake();
        Ok(())
    }

    /// Imports a partner's roster file or suspension out of band, since the affected hub may not send it. Blocking.
    pub(crate) fn import_roster(&self, bytes: &[u8]) -> Result<(), ServiceError> {
        let mut work = self.work.lock();
        let rows = PartnerStore::new(&self.storage, self.entry()?.partner.consortium);
        let now = self.hub.now();
        let invalid = |error: &dyn std::fmt::Display| {
            ServiceError::integrity(format!("not a valid roster or suspension of `{}`: {error}", self.config.partner))
                .hint("get the partner's newest roster file from its officers, and import that before a suspension")
        };
        let statement = SignedSuspension::from_bytes(bytes).ok();
        let roster_file = || RosterFile::from_bytes(bytes).map_err(|error| invalid(&error));
        let chain = match (rows.chain()?, &statement) {
            (Some(chain), Some(_)) => chain,
            (None, Some(_)) => return Err(invalid(&"the partner's roster has not arrived")),
            (Some(mut chain), None) => {
                for roster in roster_file()?.rosters {
                    chain.accept(&roster, now, &self.verifier).map_err(|error| invalid(&error))?;
                }
                chain
            }
            (None, None) => RosterChain::verify_file(&rows.partner, &roster_file()?, now, &self.verifier)
                .map_err(|error| invalid(&error))?,
        };
        let mut members = rows.members()?;
        members.update(&chain, statement.as_slice(), now).map_err(|error| invalid(&error))?;
        rows.set_members(&members)?;
        let state = rows.state()?;
        rows.write(&state, ImportChanges { chain: Some(&chain), ..ImportChanges::default() })?;
        tracing::info!(partner = self.config.partner, "an operator imported a partner's roster or suspension");
        work.chain = Some(chain);
        work.directory.retry();
        self.handle.wake();
        self.report(&rows, &state, &work)
    }

    fn entry(&self) -> Result<ImportAgreement, ServiceError> {
        ImportAgreement::find(&self.log.membership.chain(), &self.config.partner, self.hub.id(), &self.storage)
    }

    /// Tries to import one file. Returns whether it has left the backlog.
    fn take(
        &self,
        work: &mut ImportWorkState,
        rows: &PartnerStore,
        entry: &ImportAgreement,
        key: &ReceiverKeyPair,
        (name, stamp): (&str, FileChangeStamp),
    ) -> Result<bool, ServiceError> {
        if work.chain.as_ref().is_none_or(|chain| chain.founding().consortium() != rows.partner) {
            work.chain = rows.chain()?;
        }
        let partner = &entry.partner;
        let heads = rows.heads()?;
        let now = self.hub.now();
        let known = ImportContext { partner, chain: work.chain.as_ref(), heads: &heads, now, verifier: &self.verifier };
        let opened = work.directory.open(name).map_err(FileError::Unreadable);
        let (problem, max_wait) = match opened.and_then(|file| verify(BufReader::new(file), key, &known)) {
            Ok(file) => {
                if file.chain_changed {
                    work.chain = None;
                    work.directory.retry();
                }
                let amber_to = self.config.amber_to.as_deref();
                let applied = Importer { hub: &self.hub, imports: &self.imports, entry, amber_to, rows }.apply(file);
                match applied.and_then(|()| work.directory.delete(name).map_err(|error| self.unusable(&error))) {
                    Ok(()) => return Ok(true),
                    Err(error) => (error.problem(), KEEP_S),
                }
            }
            Err(FileError::TwoHistories { log, origin, size }) => {
                let known = heads.all().iter().find(|head| head.log == log);
                let root = known.map(|head| head.root.to_string()).unwrap_or_default();
                let log = log.to_string();
                let file = format!("{name}{EVIDENCE}");
                let fork =
                    PartnerLogFork { origin, log, size: size.0, root, file: file.clone(), time: now.0, resumed: None };
                return self.record_and_rename(work, rows, (name, &file), |state| {
                    push_newest(&mut state.forks, fork, LISTED_MAX)
                });
            }
            // The file's number is unknown until it is verified, so the gap is not reported yet.
            Err(error @ FileError::MissingRoster(_)) => {
                let from = rows.state()?.newest().map_or(1, FileNumbering::first_needed);
                (Problem::hinted(error, format!("ask the sender's operator to run `{}`", self.resend(from))), KEEP_S)
            }
            Err(error) => match error.cause() {
                FileErrorKind::Incomplete => (error.problem(), GROW_S),
                FileErrorKind::Unreadable | FileErrorKind::MissingRoster => (error.problem(), KEEP_S),
                _ => (error.problem(), SETTLE_S),
            },
        };
        if work.directory.wait(name, stamp, now.0, max_wait, (max_wait == KEEP_S).then(|| problem.clone())) {
            return Ok(false);
        }
        let partner = partner.name.as_str();
        let file = format!("{name}{SET_ASIDE}");
        tracing::warn!(partner, file = name, cause = problem.message, "a transfer file is set aside");
        let refusal =
            RejectedFile { file: file.clone(), time: Some(now.0), cause: problem.message, hint: problem.hint };
        self.record_and_rename(work, rows, (name, &file), |state| {
            state.set_aside.retain(|earlier| earlier.file != file);
            push_newest(&mut state.set_aside, refusal, SET_ASIDE_MAX);
        })
    }

    /// Records the reason and then renames the file. After a crash in between, the file is checked again.
    fn record_and_rename(
        &self,
        work: &mut ImportWorkState,
        rows: &PartnerStore,
        (name, to): (&str, &str),
        note: impl FnOnce(&mut PartnerImportState),
    ) -> Result<bool, ServiceError> {
        let mut state = rows.state()?;
        note(&mut state);
        rows.write(&state, ImportChanges::default())?;
        // One file that cannot be renamed must not hold up the others.
        let renamed = work.directory.rename(name, to);
        Ok(renamed.inspect_err(|error| tracing::warn!(file = name, %error, "cannot rename a transfer file")).is_ok())
    }

    fn check_not_stopped(&self, state: &PartnerImportState) -> Result<(), ServiceError> {
        let Some(fork) = state.forks.last().filter(|fork| fork.resumed.is_none()) else { return Ok(()) };
        let message = format!("the import is stopped: log `{}` has two histories, see `{}`", fork.origin, fork.file);
        Err(ServiceError::integrity(message).hint(format!(
            "tell the officers of both consortia; `cresset transfer resume {} --reason TEXT` resumes the import",
            self.config.partner
        )))
    }

    fn unusable(&self, error: &io::Error) -> ServiceError {
        ServiceError::internal(format!("the directory `{}` cannot be used: {error}", self.config.directory.display()))
            .hint("it must exist, and the hub must be allowed to read and delete its files")
    }

    /// Builds the resend command. It uses this hub's id, because the sender's name for the transfer is unknown here.
    fn resend(&self, from: u64) -> String {
        format!("cresset transfer resend {} --from {from}", self.hub.id())
    }

    fn report(
        &self,
        rows: &PartnerStore,
        state: &PartnerImportState,
        work: &ImportWorkState,
    ) -> Result<(), ServiceError> {
        let members = rows.members()?;
        let newest = state.senders.iter().max_by_key(|(_, sender)| sender.numbering.latest);
        let paused = newest.and_then(|(hub, _)| members.suspension(&hub.parse().ok()?, self.hub.now()));
        let missing = |sender: &SenderState| {
            let gaps = sender.numbering.gaps.clone();
            let resend = self.resend(gaps.first()?.0);
            let files = gaps.iter().map(|(first, last)| last - first + 1).sum();
            Some(MissingFiles { sender: sender.domain.clone(), files, gaps, resend })
        };
        let waiting = |(file, problem): (&String, &Problem)| {
            let Problem { message, hint } = problem.clone();
            RejectedFile { file: file.clone(), time: None, cause: message, hint }
        };
        let silence = self.hub.now().0.saturating_sub(state.last_imported.unwrap_or(self.started.0));
        let status = ImportStatus {
            last_file: state.newest().map(|numbering| numbering.last),
            last_imported: state.last_imported,
            silent: self.config.warn_after > 0 && silence >= self.config.warn_after,
            totals: state.totals,
            missing: state.senders.values().filter_map(missing).collect(),
            waiting: work.directory.problems().take(LISTED_MAX).map(waiting).collect(),
            set_aside: state.set_aside.clone(),
            skipped: state.skipped.clone(),
            forks: state.forks.clone(),
            paused: paused.map(str::to_owned),
            ..ImportStatus::default()
        };
        self.handle.set_problem(status.warning());
        *self.status.lock() = status;
        Ok(())
    }
}
