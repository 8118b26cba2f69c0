//! Runs one `[[transfer_out]]`: each step writes at most one file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_api::reading::internal_principal;
use cresset_federation::{Partner, PartnerLinkKind, Partners, ReceiverKey, ReceivingHub};
use cresset_gateway::connector::{
    AccountPin, AccountPinError, Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress,
    StepTrigger,
};
use cresset_gateway::{ConnectorDirection, GatewayContext, TargetStatus};
use cresset_hub::access::{AccountId, CarriedMarkings, Exit, OutputTarget, Principal, ReadLane, TransferBoundary};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::log::LocalLog;
use cresset_hub::log::proofs::CoveringCheckpoints;
use cresset_hub::text::format_utc_time;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{ObjectUuid, TreeSize, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::collector::{CollectedFile, ExportCollector, TransferNotices};
use super::directory::ExportDirectory;
use super::ledger;
use super::ledger::{ExportLedger, ExportState, SentRosters};
use super::writer::OutgoingFile;
use crate::config::ExportConfig;
use crate::import::load_partner_members;

/// The section of the configuration, and the `kind` in status and metrics.
pub const KIND: &str = "transfer_out";

/// The polling interval, within which changes are batched into one file, and the maximum retry delay.
const POLL_S: u64 = 1;
const RETRY_MAX_S: u64 = 15;
/// Without changes, an empty heartbeat file is written after this time, so that a file appears at least every ten minutes.
pub(super) const HEARTBEAT_S: u64 = 570;
/// The bandwidth budget for repeating the whole roster chain. The resulting interval is clamped to between an hour and a day.
const ROSTER_BYTES_PER_S: u64 = 256;
const BACKLOG_MAX: usize = 10_000;

pub(super) struct ExportJob {
    pub(super) config: ExportConfig,
    /// The sections that precede this one in the configuration.
    earlier: Vec<ExportConfig>,
    context: GatewayContext,
    log: Arc<LocalLog>,
    pub(super) handle: ConnectorHandle,
    /// Held while the ledger is changed.
    memory: Mutex<TransientExportState>,
    status: Mutex<ExportStatus>,
}

/// State that need not survive a restart.
#[derive(Default)]
struct TransientExportState {
    /// Whether the ledger has been reconciled with this hub's log.
    is_recovered: bool,
    /// Whether a full scan has begun since start-up. One is needed because the program or its settings may have changed.
    has_swept: bool,
    /// The log size when signing last timed out. No further records are added until the log is signed up to this size.
    unsigned: TreeSize,
    /// The last object that could not fit into any file, since start-up or the last resend.
    refused: Option<Problem>,
    notices: TransferNotices,
}

pub(super) struct ExportConnector(pub(super) Arc<ExportJob>);

impl Connector for ExportConnector {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        let permit = self.0.context.access.acquire_permit(ReadLane::Bulk).await.map_err(Problem::new)?;
        block_in_place(|| self.0.export_and_update_status(permit))
    }
}

impl ExportJob {
    pub(super) fn new(
        context: &GatewayContext,
        log: &Arc<LocalLog>,
        config: &ExportConfig,
        earlier: &[ExportConfig],
    ) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(POLL_S).with_retry_max(RETRY_MAX_S);
        let account = config.account.clone();
        let directory = config.directory.display().to_string();
        Self {
            config: config.clone(),
            earlier: earlier.to_vec(),
            context: context.clone(),
            log: log.clone(),
            handle: ConnectorHandle::new(&context.hub, KIND, &config.name, ConnectorDirection::Push, schedule),
            memory: Mutex::default(),
            status: Mutex::new(ExportStatus { account, directory, ..ExportStatus::default() }),
        }
    }

    pub(super) fn status(&self) -> ExportStatus {
        ExportStatus { target: self.handle.status(), ..self.status.lock().clone() }
    }

    /// Whether any version of the object was ever sent. Blocking.
    pub(super) fn has_sent(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        let Ok(key) = self.config.read_key() else { return Ok(false) };
        Ok(!ExportLedger::open(&self.context.storage, &key.receiver)?.load_entry(uuid)?.delivered.is_empty())
    }

    /// Arranges to send the contents of transfer files again, from file number `from` onwards. Transfers are
    /// one-way, so an operator asks for this when the receiver lacks files. Only stores the request; the background
    /// job does the sending. Blocks the thread.
    pub(super) fn schedule_resend(&self, from: u64) -> Result<(), ServiceError> {
        // The receiver's key identifies its ledger, the stored record of what it was sent.
        let key = self
            .config
            .validate_and_read_key(&self.earlier)
            .map_err(|problem| ServiceError::from_diagnostic(ErrorKind::Invalid, &problem))?;
        let mut memory = self.memory.lock();
        let mut ledger = ExportLedger::open(&self.context.storage, &key.receiver)?;

        // Files are numbered from 1, and only one that was written can be resent.
        let last = ledger.state.number;
        if !(1..=last).contains(&from) {
            let files =
                if last == 0 { "none has been written".to_owned() } else { format!("the files are 1 to {last}") };
            return Err(ServiceError::usage_error(format!(
                "transfer `{}` has no file {from}: {files}",
                self.config.name
            ))
            .with_hint("`cresset transfer status` at the receiver shows the numbers that it lacks"));
        }

        // Store the request, clear the last complaint about an oversized object, and wake the job.
        ledger.state.schedule_resend(from);
        ledger.commit()?;
        memory.refused = None;
        self.update_status(&ledger.state);
        self.handle.wake();
        Ok(())
    }

    /// Runs one step, holding `permit` while objects are read. Blocking.
    pub(super) fn export_and_update_status<P>(&self, permit: P) -> Result<StepProgress, ConnectorFailure> {
        let mut memory = self.memory.lock();
        let key = self.config.validate_and_read_key(&self.earlier)?;
        let open = || ExportLedger::open(&self.context.storage, &key.receiver);
        let mut ledger = open()?;
        let outcome = self.export_next_file(&mut memory, &key, &mut ledger, permit);

        let (state, backlog) = if outcome == Ok(StepProgress::Idle) {
            (ledger.state, 0)
        } else {
            let committed = open()?.state;
            let cursor = committed.positions.as_ref().map_or("", |at| at.changes.as_str());
            let backlog = self.context.access.resume_feed(cursor, BACKLOG_MAX)?.next_page()?.objects().len();
            (committed, backlog)
        };
        self.handle.set_backlog(backlog as u64);
        self.update_status(&state);
        outcome
    }

    /// Runs one step of a one-way transfer to another consortium: collects the objects and withdrawals that the
    /// receiver lacks, writes at most one numbered file, and says whether more work remains. `ledger` is the stored
    /// record of what was sent, and `memory` is state that lasts until a restart. `permit` is held while objects
    /// are read.
    fn export_next_file<P>(
        &self,
        memory: &mut TransientExportState,
        key: &ReceiverKey,
        ledger: &mut ExportLedger,
        permit: P,
    ) -> Result<StepProgress, ConnectorFailure> {
        let log = &*self.log;
        let access = &*self.context.access;

        // Read the membership before the chain of rosters (signed member lists). If a new roster reinstates a hub in
        // between, that hub's objects must not be sent before the roster is.
        let membership = log.membership.snapshot();
        let members = load_partner_members(&self.context.storage, key.receiver.consortium)?;
        let suspension = members.exclusion_reason(&key.receiver.hub, log.now());
        let chain = log.membership.chain();
        let permissions =
            self.resolve_and_remember_permissions(&chain, &key.receiver, suspension, &mut ledger.state)?;
        self.update_permission_status(&permissions, memory);

        let directory = ExportDirectory { path: &self.config.directory, sender: log.me, receiver: key.receiver };
        directory.check_exists()?;
        if let Some(progress) = self.postpone_export_or_recover_ledger(memory, ledger, &directory)? {
            return Ok(progress);
        }

        // Read as the transfer's account, within the limits that the roster sets for this receiver.
        let request = Arc::new(());
        let mut checkpoints = CoveringCheckpoints::new(log);
        let now = log.now();
        let target = OutputTarget::for_third_party(Exit::Account, ExportSurface::Feed, CarriedMarkings::All);
        let reader = access
            .reader(permissions.principal, target, Arc::downgrade(&request))
            .into_transfer_reader(permissions.boundary);

        // Fill the file: first the rosters that the receiver needs, then withdrawals and objects.
        let mut gathered = CollectedFile::default();
        let rosters = add_rosters(&mut gathered, &self.log, &chain, ledger.state.rosters, now)?;
        let collector = ExportCollector {
            access,
            membership: &membership,
            reader: &reader,
            ledger,
            checkpoints: &mut checkpoints,
            is_paused: permissions.paused.is_some(),
            now,
            started: Instant::now(),
            gathered,
        };

        // The first time after a start, scan all objects, because the settings may have changed.
        let gathered = collector.collect_next_file_contents(!memory.has_swept)?;
        drop(permit);

        // Write the file, and only then commit its success to the ledger.
        let progress = if gathered.is_complete { StepProgress::Idle } else { StepProgress::More };
        let file =
            OutgoingFile { key, link: permissions.link, chain: &chain, directory: &directory, checkpoints, gathered };
        self.write_transfer_file_if_needed(file, rosters, now, ledger, memory)?;
        ledger.commit()?;
        memory.has_swept = true;
        Ok(progress)
    }

    /// Returns how a step ends that cannot write a file yet, or `None` once the log and the ledger are ready.
    fn postpone_export_or_recover_ledger(
        &self,
        memory: &mut TransientExportState,
        ledger: &mut ExportLedger,
        directory: &ExportDirectory<'_>,
    ) -> Result<Option<StepProgress>, ConnectorFailure> {
        // Each file is recorded in this hub's log, so wait until the log can be used.
        if !self.is_log_ready(memory)? {
            return Ok(Some(StepProgress::Postponed(Duration::from_secs(POLL_S))));
        }
        if memory.is_recovered {
            return Ok(None);
        }

        // A restore may have rolled the ledger back, and a file number must never be used twice. So after each start,
        // first bring the ledger up to date from the log, one page for each step.
        memory.is_recovered = ledger::replay_log_page_into_ledger(ledger, &self.log, directory)?;
        Ok(Some(StepProgress::More))
    }

    /// Whether the log has passed its start-up check. Fails while the records of an earlier attempt are unsigned.
    fn is_log_ready(&self, memory: &TransientExportState) -> Result<bool, Problem> {
        // Until the start-up check passes, the log may still be being recovered from other hubs.
        let writer = self.log.writer.status();
        if !writer.gate_open {
            return Ok(false);
        }

        if writer.signed.is_some_and(|head| head.size < memory.unsigned) {
            return Err(Problem::hinted("this hub is not signing its log now", "`cresset status` shows why"));
        }
        Ok(true)
    }

    /// Writes the collected transfer `file` if it has anything new, completes a resend, or is due as a heartbeat
    /// that shows the receiver that the link is alive. Otherwise drops it. `rosters` says which versions of our
    /// member list the receiver will have afterwards, and `ledger` is the record of what was sent.
    fn write_transfer_file_if_needed(
        &self,
        mut file: OutgoingFile<'_>,
        rosters: SentRosters,
        now: UnixSeconds,
        ledger: &mut ExportLedger,
        memory: &mut TransientExportState,
    ) -> Result<(), ConnectorFailure> {
        // Notices are suspensions of hubs, and withdrawals that name their object only by digest.
        memory.notices.refresh(&self.log, &self.context.withdrawals, ledger)?;

        // Remember an object that could not be sent, to tell the operator.
        if let Some(refused) = &file.gathered.refused {
            memory.refused = Some(Problem::hinted(refused, "the object's owner can publish it in smaller parts"));
        }

        let has_rosters = ledger.state.rosters != Some(rosters);
        let has_news = has_rosters || memory.notices.are_unsent || !file.gathered.draft.is_empty();
        let completes_resend = file.gathered.fills.is_some();
        // Now and then a file is due even without content, so that the receiver knows that the link works.
        let is_heartbeat_due = ledger.state.written.is_none_or(|(_, time)| now.0.abs_diff(time.0) >= HEARTBEAT_S);
        let is_needed = has_news || completes_resend || is_heartbeat_due;
        if !is_needed {
            return Ok(());
        }

        // Repeat the notices whenever the rosters are repeated, for a receiver that may have missed files.
        memory.notices.add_to_draft(&mut file.gathered.draft, has_rosters);
        ledger.state.rosters = Some(rosters);
        file.log_and_write(&self.log, ledger, &mut memory.unsigned)?;
        memory.notices.are_unsent = false;
        Ok(())
    }

    fn update_permission_status(&self, permissions: &ExportPermissions, memory: &TransientExportState) {
        self.handle.set_item_problem(permissions.problem.clone().or_else(|| memory.refused.clone()));
        let mut status = self.status.lock();
        let configured = || self.config.partner.clone().unwrap_or_else(|| self.config.name.clone());
        status.partner = (permissions.link == PartnerLinkKind::Bridge)
            .then(|| permissions.partner.clone().unwrap_or_else(configured));
        let ceiling = if permissions.paused.is_none() { permissions.boundary.tlp_ceiling() } else { None };
        status.ceiling = ceiling.map(|tlp| tlp.to_string());
        status.paused.clone_from(&permissions.paused);
    }

    fn update_status(&self, state: &ExportState) {
        let mut status = self.status.lock();
        let totals = state.totals;
        status.last_file = state.written.map(|(number, _)| number);
        status.last_written = state.written.map(|(_, time)| time.0);
        status.restored = state.lost.map(|lost| lost.until.0);
        status.resending_from = state.resends.first().map(|files| files.first);

        status.objects = totals.objects;
        status.files = totals.files;
        status.bytes = totals.bytes;
        status.sent = totals.sent;
        status.withdrawn = totals.withdrawn;
    }
}

/// Adds unsent rosters, and periodically the whole chain, because the receiver cannot verify any file without them.
fn add_rosters(
    gathered: &mut CollectedFile,
    log: &LocalLog,
    chain: &RosterChain,
    sent: Option<SentRosters>,
    now: UnixSeconds,
) -> Result<SentRosters, Problem> {
    let summaries = chain.list_summaries();
    let count = summaries.len() as u64;
    let newest = chain.current().version();

    // Once the interval has passed, proceed as if nothing had been sent.
    let interval = compute_roster_repeat_interval(summaries.iter().map(|summary| summary.body_bytes).sum());
    let sent = sent.filter(|sent| now.0.abs_diff(sent.whole_at.0) < interval);

    for summary in summaries {
        // Include the newest sent version, because a conflicting roster has the same version number.
        if sent.is_some_and(|sent| sent.count == count || summary.version < sent.newest) {
            continue;
        }

        let roster = log.membership.load_roster(&summary.digest).map_err(Problem::new)?;
        let roster = roster.ok_or_else(|| Problem::new("the roster has changed while the file was written"))?;
        gathered.bytes += 2 * summary.body_bytes;
        gathered.draft.add_rosters([roster]).map_err(Problem::new)?;
    }
    Ok(SentRosters { count, newest, whole_at: sent.map_or(now, |sent| sent.whole_at) })
}

/// Returns the seconds after which a whole chain of this size is sent again. A longer chain is repeated less often.
fn compute_roster_repeat_interval(bytes: u64) -> u64 {
    (bytes / ROSTER_BYTES_PER_S).clamp(3_600, 86_400)
}

/// The status of one outgoing transfer. It contains no object content.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExportStatus {
    /// Name, backlog (in object changes), last success and error.
    pub target: TargetStatus,
    /// The configured account whose visible data is sent.
    pub account: String,
    /// The output directory.
    pub directory: String,
    /// The roster's name for the partner, if it is a bridge; `None` for an air gap.
    pub partner: Option<String>,
    /// The strictest TLP label that is sent, such as `TLP:GREEN`. `None` while only withdrawals are sent.
    pub ceiling: Option<String>,
    /// Why only withdrawals are currently sent, such as an emergency stop.
    pub paused: Option<String>,
    /// The number of the newest file.
    pub last_file: Option<u64>,
    /// When the newest file was written, in POSIX seconds.
    pub last_written: Option<u64>,
    /// The number of sent objects that are not withdrawn.
    pub objects: u64,
    /// Files written, in total.
    pub files: u64,
    /// Bytes written, in total.
    pub bytes: u64,
    /// Versions of objects sent, in total.
    pub sent: u64,
    /// Withdrawals sent, in total and without repetitions.
    pub withdrawn: u64,
    /// The first file that a running resend replaces.
    pub resending_from: Option<u64>,
    /// When the transfer last found that a restore had lost the record of some files, in POSIX seconds.
    pub restored: Option<u64>,
}

struct ExportPermissions {
    principal: Principal,
    boundary: TransferBoundary,
    link: PartnerLinkKind,
    /// The roster's name for the receiver's consortium.
    partner: Option<String>,
    /// Why only withdrawals are sent, if so.
    paused: Option<String>,
    /// A problem that an operator must fix.
    problem: Option<Problem>,
}

impl ExportJob {
    /// Works out what may now be sent to another consortium, from two settings: the receiver's entry in the roster
    /// (our signed member list), which sets the boundary on what may cross, and the local account that reads the
    /// objects. Valid settings are remembered in `state`, so that withdrawals can still be sent if they later
    /// become invalid.
    fn resolve_and_remember_permissions(
        &self,
        chain: &RosterChain,
        receiver: &ReceivingHub,
        receiver_suspension: Option<&str>,
        state: &mut ExportState,
    ) -> Result<ExportPermissions, Problem> {
        let roster = chain.effective();
        let hub = roster.hub(&self.log.me).ok_or_else(|| Problem::new("this hub is not in the roster"))?;

        // The link is either a bridge to a partner, or an air gap to an isolated network.
        let link = PartnerLinkKind::for_hub(hub);

        // The stored boundary changes only while the roster's entry is valid.
        let (partner, roster_problem) = match self.find_and_validate_partner(chain, receiver, link, state) {
            Ok(partner) => {
                state.boundary = Some(choose_boundary(link, partner.as_ref()));
                (partner, None)
            }
            Err(problem) => (None, Some(problem)),
        };

        // The entry has never been valid, so there is nothing to fall back on.
        let Some(boundary) = state.boundary else {
            return Err(roster_problem.unwrap_or_default());
        };

        // Look up the account's access rights, and decide whether sending must pause.
        let (principal, account_problem) = self.resolve_and_pin_account(state)?;
        let problem = roster_problem.or(account_problem);
        let paused = self
            .find_pause_reason(partner.as_ref(), problem.as_ref())
            .or_else(|| receiver_suspension.map(str::to_owned));

        // Without an enabled account nothing may cross, so all that was sent gets withdrawn.
        Ok(ExportPermissions {
            boundary: if principal.is_some() { boundary } else { TransferBoundary::Closed },
            principal: principal.unwrap_or_else(|| internal_principal("a transfer", Client::new(ClientKind::Anyone))),
            link,
            partner: partner.map(|partner| partner.name),
            paused,
            problem,
        })
    }

    /// Returns the most important reason on our side why only withdrawals may be sent, if there is any.
    fn find_pause_reason(&self, partner: Option<&Partner>, problem: Option<&Problem>) -> Option<String> {
        let ended = partner.filter(|partner| !partner.is_in_force(self.log.now()));
        if let Err(halt) = self.log.check_release_allowed() {
            return Some(halt.to_string());
        }
        if let Some(problem) = problem {
            return Some(problem.message.clone());
        }
        ended.map(|partner| format!("the agreement ended at {}", format_utc_time(partner.until.0)))
    }

    /// Returns the partner's roster entry. Settings cannot bypass it: an entry that names this hub is required if the hub is a
    /// bridge, if the transfer used to be a bridge transfer, or if the roster lists the receiver's consortium.
    fn find_and_validate_partner(
        &self,
        chain: &RosterChain,
        receiver: &ReceivingHub,
        link: PartnerLinkKind,
        state: &ExportState,
    ) -> Result<Option<Partner>, Problem> {
        if receiver.consortium == self.log.consortium {
            return Err(Problem::hinted("the key belongs to a hub of this consortium", "use the receiver's key file"));
        }

        let hint = "the officers list partners with `cresset-pki roster next --partner`; check `partner`";
        let invalid = |error| Problem::hinted(error, hint);
        let partners = Partners::from_chain(chain).map_err(invalid)?;

        let is_needed = link == PartnerLinkKind::Bridge || matches!(state.boundary, Some(TransferBoundary::Bridge(_)));
        let listed = partners.find_by_consortium(&receiver.consortium).map(|partner| &partner.name);
        let name = self.config.partner.as_ref().or(is_needed.then_some(&self.config.name)).or(listed);
        let Some(name) = name else { return Ok(None) };

        let partner = Partners::find_usable_entry(chain, name, &self.log.me).map_err(invalid)?;
        if partner.consortium != receiver.consortium {
            let message =
                format!("the key belongs to consortium {}, which is not partner `{name}`", receiver.consortium);
            return Err(Problem::hinted(message, "use the key file of that partner's hub"));
        }
        Ok(Some(partner))
    }

    /// Resolves the account whose data is sent; `None` if it is revoked. An unknown name may be a typo, so it revokes nothing.
    fn resolve_and_pin_account(
        &self,
        state: &mut ExportState,
    ) -> Result<(Option<Principal>, Option<Problem>), Problem> {
        let accounts = self.context.accounts.snapshot();
        let pinned = state.account.clone().map(|(setting, id)| AccountPin { setting, id: Some(id) });
        let mut pin = pinned.unwrap_or_default();
        let problem = pin.resolve_and_pin(&accounts, &self.config.account).err().as_ref().map(AccountPinError::problem);
        let Some(id) = pin.id else { return Err(problem.unwrap_or_default()) };

        let account = AccountId::parse(&id).and_then(|id| accounts.get(&id)).filter(|account| account.is_enabled());
        state.account = Some((pin.setting, id));

        let disabled = || {
            let message =
                format!("the account `{}` is disabled, so all objects sent for it are withdrawn", self.config.account);
            Problem::hinted(message, "enable it with `cresset account enable` to send them again")
        };
        Ok((account.map(|account| account.principal()), problem.or_else(|| account.is_none().then(disabled))))
    }
}

/// Returns the kind of link with the strictest TLP that may cross it.
fn choose_boundary(link: PartnerLinkKind, partner: Option<&Partner>) -> TransferBoundary {
    let ceiling = partner.map_or(link.max_allowed_tlp(), |partner| partner.ceiling);
    if link == PartnerLinkKind::Bridge { TransferBoundary::Bridge(ceiling) } else { TransferBoundary::AirGap(ceiling) }
}
