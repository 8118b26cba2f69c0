//! Creates, runs and probes the MISP connectors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::accounts::{Account, Organisation};
use cresset_gateway::connector::{ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger};
use cresset_gateway::{Caller, ConnectorDirection as Flow, GatewayContext, HubInfo, TargetStatus, connector as runner};
use cresset_hub::access::{self, OutputTarget};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_policy::ExportSurface;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_tasks::JoinSetExt;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::server::{MispServerCapabilities, MispServerClient, field_to_string, sanitise_remote_text};
use super::source::PullSource;
use super::{
    ConnectionTest, ConnectorConfig, ConnectorError, ConnectorInfo, ConnectorStatus, EventOutcome, MispConnector,
    MispSourceKind, PullPageQuery, PulledPage, Result, SyncDirection, SyncOutcome, SyncReport, SyncState, pull, push,
};
use crate::api::ApiState;
use crate::ids::host_organisation;
use crate::reader::EventReader;

const EVENTS_SHOWN_MAX: usize = 1_000;

/// All configured connectors, by name.
pub struct MispConnectorSet(BTreeMap<String, Arc<MispConnector>>);

impl MispConnectorSet {
    pub(crate) fn new(all: impl Iterator<Item = MispConnector>) -> Self {
        Self(all.map(|connector| (connector.config.name.clone(), Arc::new(connector))).collect())
    }

    /// Runs each connector on its schedule, until `stop` is cancelled.
    pub(crate) async fn run(&self, stop: CancellationToken) {
        let mut followers = JoinSet::new();
        let mut rounds = Vec::new();
        for connector in self.0.values() {
            followers.spawn_boxed(connector.clone().handle_removals_from_change_feed());
            followers.spawn_boxed(connector.clone().wake_on_quarantines());
            rounds.push((connector.handle.clone(), ScheduledSync(connector.clone())));
        }
        runner::run_connectors_until_stopped(rounds, stop).await;
        followers.shutdown().await;
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<MispConnector>> {
        self.0.values()
    }

    pub fn list(&self) -> Vec<ConnectorInfo> {
        self.0.values().map(|connector| connector.info()).collect()
    }

    pub fn find(&self, name: &str) -> Result<&Arc<MispConnector>, ServiceError> {
        let unknown = || ServiceError::not_found_with_message(format!("unknown MISP server or feed `{name}`"));
        self.0.get(name).ok_or_else(|| unknown().with_hint("`cresset connector misp list` shows the configured names"))
    }
}

impl MispConnector {
    pub(crate) fn new(config: ConnectorConfig, context: &GatewayContext, api: &Arc<ApiState>) -> Self {
        let hub = context.hub.clone();
        context.publisher.register_connector(&format!("misp/{}", config.id), config.terms.source.clone());

        let host = host_organisation(&hub);
        let organisation = Organisation { uuid: host.uuid, name: host.name, sector: None, public_body: true };
        let account = Arc::new(Account { publishes: config.pull, ..Account::for_connector(&config.id, organisation) });
        Self {
            handle: create_handle(&hub, &config),
            state_store: SyncState::open_connector_store(&context.storage, &config.id),
            follower: context.access.follower(&format!("misp/{}", config.id)),
            config,
            hub,
            events: api.events.clone(),
            publisher: context.publisher.clone(),
            api: api.clone(),
            storage: context.storage.clone(),
            account,
            state: Mutex::default(),
            last_report: parking_lot::Mutex::default(),
        }
    }

    /// The connector's health, for status and metrics.
    pub fn health(&self) -> TargetStatus {
        self.handle.status()
    }

    /// Synchronises with the MISP server once: pulls its events or pushes ours. Returns a report, which includes
    /// any error and is also kept for status queries. `retries` resends events that the server stored incompletely;
    /// only operators' commands set it, as each push alerts the server's users.
    async fn run_sync(&self, direction: SyncDirection, retries: bool) -> SyncReport {
        // `state` records how far each event is synchronised. Its lock allows one run at a time.
        let mut guard = self.state.lock().await;
        let state = match self.get_or_load_state(&mut guard) {
            Ok(state) => state,
            Err(error) => return self.build_and_store_report(direction, Vec::new(), 0, Some(&error.into())),
        };

        let outcome = match direction {
            SyncDirection::Pull => pull::pull_from_source(self, state).await,
            SyncDirection::Push | SyncDirection::Update => push::push_to_server(self, state, direction, retries).await,
        };

        // Even after a failure, report what still waits and what this run has done.
        self.report_backlog(state);
        let events = state.take_changed_outcomes();
        let sightings = std::mem::take(&mut state.sightings);
        self.build_and_store_report(direction, events, sightings, outcome.as_ref().err())
    }

    /// Pulls a few events without their sightings and proposals, and returns what policy has decided about each.
    pub(crate) async fn pull_page(&self, query: PullPageQuery) -> Result<PulledPage, ServiceError> {
        let after = query.after.as_deref().map(ObjectUuid::parse_hyphenated).transpose();
        let after = after.map_err(|_| ServiceError::usage_error("`after` must be a UUID"))?;

        let mut guard = self.state.lock().await;
        let page = pull::pull_page(self, self.get_or_load_state(&mut guard)?, after).await;
        page.map_err(|error| ServiceError::from_diagnostic(ErrorKind::Internal, &error))
    }

    /// Builds the report of a run that has just ended, and keeps a copy for status queries.
    fn build_and_store_report(
        &self,
        direction: SyncDirection,
        mut events: Vec<EventOutcome>,
        sightings: usize,
        error: Option<&ConnectorError>,
    ) -> SyncReport {
        // Count all outcomes before the list of events is cut short.
        let mut outcomes = BTreeMap::new();
        for event in &events {
            *outcomes.entry(event.outcome.clone()).or_default() += 1;
        }
        events.truncate(EVENTS_SHOWN_MAX);

        let retry_after = error.and_then(ConnectorError::retry_after);
        let (error, hint) = split_message_and_hint(error);
        let direction = if direction == SyncDirection::Pull { "pull" } else { "push" }.to_owned();
        let finished = self.hub.now().0;
        let report = SyncReport { direction, finished, outcomes, events, sightings, error, hint, retry_after };

        *self.last_report.lock() = Some(report.clone());
        report
    }

    /// The outcomes of all events, and the last run.
    pub fn load_status(&self) -> Result<ConnectorStatus, StoreError> {
        // Read from the store: a first run takes long, and locks the copy in memory.
        let state = SyncState::open(self.state_store.clone(), &self.config.id)?;
        let outcomes = state.count_outcomes();
        let mut events = state.list_events_needing_attention();
        events.truncate(EVENTS_SHOWN_MAX);
        Ok(ConnectorStatus { server: self.info(), outcomes, events, last: self.last_report.lock().clone() })
    }

    /// Checks the connection, the key's permissions and the server's onward links.
    pub async fn test_connection(&self) -> ConnectionTest {
        let found = self.probe_source().await;
        let (error, hint) = split_message_and_hint(found.as_ref().err());
        let (version, warnings) = found.unwrap_or_default();
        ConnectionTest { server: self.info(), version, warnings, error, hint }
    }

    /// Contacts the server or feed. Returns a description of it, and warnings about its setup.
    async fn probe_source(&self) -> Result<(String, Vec<String>)> {
        let server = match PullSource::with_config(&self.config)? {
            PullSource::Server(server) => server,
            PullSource::Feed(feed) => {
                let events = feed.fetch_index(None).await?.map_or(0, |index| index.events.len());
                return Ok((format!("a feed of {events} events"), Vec::new()));
            }
        };

        let capabilities = server.fetch_capabilities().await?;
        let mut warnings = Vec::new();
        if self.config.push {
            warnings.extend(collect_push_permission_warnings(&server, &capabilities).await);
        }
        // A pull takes only the events of local or configured organisations.
        match server.fetch_local_organisations().await {
            Ok(organisations) if organisations.is_empty() && self.config.organisations.is_empty() => {
                warnings.push("the server has no local organisation, so none of its events is published".to_owned());
            }
            Ok(_) => {}
            Err(error) => {
                warnings.push(format!("{error}; name the organisations whose events are yours in `organisations`"))
            }
        }
        warnings.extend(collect_link_warnings(&server).await);
        Ok((format!("MISP {}", capabilities.version), warnings))
    }

    /// Reads as the server's account, on a blocking thread.
    pub(super) async fn run_as_server_account<T: Send + 'static>(
        &self,
        work: impl FnOnce(&EventReader<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T> {
        let formats = self.config.formats.as_slice().into();
        let work = move |reader: &EventReader<'_>| work(&reader.for_server(formats));
        let caller = Caller::new(self.account.clone(), None);
        let output = OutputTarget::for_third_party(
            access::Exit::MispServers,
            ExportSurface::Misp,
            access::CarriedMarkings::Exercise,
        );
        Ok(self.events.run_as_caller(caller, output, work).await.ok_or(ConnectorError::Stopped)??)
    }

    pub(crate) fn name(&self) -> &str {
        &self.config.name
    }

    fn info(&self) -> ConnectorInfo {
        let ConnectorConfig { name, url, pull, push, every, .. } = self.config.clone();
        ConnectorInfo { name, url, pull, push, every_s: every }
    }

    pub(super) fn get_or_load_state<'b>(
        &self,
        guard: &'b mut Option<SyncState>,
    ) -> Result<&'b mut SyncState, StoreError> {
        match guard {
            Some(state) => Ok(state),
            None => Ok(guard.insert(SyncState::open(self.state_store.clone(), &self.config.id)?)),
        }
    }

    /// Runs now, and retries events that the server stored incompletely.
    pub async fn sync_with_retries(&self, direction: SyncDirection) -> SyncReport {
        let is_pull = direction == SyncDirection::Pull;
        if !is_pull && self.config.kind == MispSourceKind::Feed {
            // Pushing to a feed is a usage error, and must not affect the feed's health.
            return self.run_sync(direction, true).await;
        }

        let mut report = SyncReport::default();
        let command = async {
            report = self.run_sync(direction, true).await;
            report.to_result()?;
            // An idle push has not contacted the server, so it does not clear an earlier failure.
            let is_idle = !is_pull && report.events.is_empty() && report.sightings == 0;
            match self.handle.last_failure() {
                Some(failure) if is_idle => Err(failure.into()),
                _ => Ok(()),
            }
        };

        // The report has the error.
        let _ = self.handle.run_operator_command(command).await;
        report
    }

    /// A scheduled run, which does not retry incompletely stored events.
    pub async fn sync_without_retries(&self, direction: SyncDirection) -> SyncReport {
        self.run_sync(direction, false).await
    }

    /// Runs one scheduled round: a pull and then a push, as far as each is configured.
    async fn run_round(&self) -> Result<(), ConnectorFailure> {
        let pull_report =
            if self.config.pull { Some(self.sync_without_retries(SyncDirection::Pull).await) } else { None };
        let pull_result = pull_report.as_ref().map_or(Ok(()), SyncReport::to_result);
        let must_pause = pull_report.as_ref().is_some_and(|report| report.retry_after.is_some());
        if self.config.kind == MispSourceKind::Feed || must_pause {
            return pull_result;
        }

        // Push new events only if that is configured, and we know which events are the server's own (`is_listed`).
        // Otherwise just update what was pushed before: even after a failed pull, withdrawn content must be taken back.
        let is_listed = pull_result.is_ok() || self.state.lock().await.as_ref().is_some_and(|state| state.is_listed);
        let pushes = self.config.push && is_listed;
        let push_report =
            self.sync_without_retries(if pushes { SyncDirection::Push } else { SyncDirection::Update }).await;

        let was_idle_update = !pushes && push_report.events.is_empty() && push_report.error.is_none();
        if pull_result.is_err() || was_idle_update {
            // The push has overwritten the report that `status` shows. Restore the pull's, which says more here.
            *self.last_report.lock() = pull_report;
        }

        // Even when returning the pull's error, respect a pause that the server asked for during the push.
        pull_result.map_err(|failure| failure.with_retry_after(push_report.retry_after))?;
        push_report.to_result()?;

        if pushes && !self.config.pull {
            // Otherwise a server that is down would go unnoticed until there is something to push.
            let ping = async { MispServerClient::with_config(&self.config)?.fetch_capabilities().await };
            ping.await.map_err(|error| ConnectorFailure::new(&error).with_retry_after(error.retry_after()))?;
        }
        Ok(())
    }

    /// Reports events that await a retry or did not fit into the sync state. Their errors do not fail a whole run.
    fn report_backlog(&self, state: &SyncState) {
        let mut waiting = 0;
        let mut failed = 0;
        for (_, entry) in state.entries() {
            if entry.outcome == SyncOutcome::Failed || (entry.outcome == SyncOutcome::Waiting && self.config.pull) {
                waiting += 1;
                failed += u64::from(entry.failures > 0);
            }
        }

        self.handle.set_backlog(waiting + state.left_out as u64);
        self.handle.set_item_problem(match (state.left_out, failed) {
            (0, 0) => None,
            (0, _) => Some(Problem::hinted(
                format!("{failed} {} could not be transferred", if failed == 1 { "event" } else { "events" }),
                format!("`cresset connector misp status {}` says why", self.name()),
            )),
            (left_out, _) => Some(Problem::hinted(
                format!("no room for {left_out} of the listed events: a connector tracks about 500,000"),
                "limit the events that the server lists for this connector, and fetch the others with a second \
                 connector",
            )),
        });
    }
}

/// Returns warnings about the permissions that pushing needs and that the API key lacks.
async fn collect_push_permission_warnings(
    server: &MispServerClient,
    capabilities: &MispServerCapabilities,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if !capabilities.can_sync {
        let problem = ConnectorError::NoSync.problem();
        warnings.push(format!("{}: {}", problem.message, problem.hint.unwrap_or_default()));
    }

    match server.fetch_missing_push_permissions().await {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => warnings.push(format!(
            "the role of this key lacks {}: the server drops labels or events; use the role `Sync user`",
            missing.join(", ")
        )),
        Err(error) => warnings.push(format!("the role of this key cannot be checked: {error}")),
    }

    if !(capabilities.can_push_clusters && capabilities.can_push_analyst_data) {
        let warning = "the role of this key lacks perm_galaxy_editor or perm_analyst_data: custom clusters or notes are not pushed";
        warnings.push(warning.to_owned());
    }
    warnings
}

pub(super) fn split_message_and_hint(error: Option<&ConnectorError>) -> (Option<String>, Option<String>) {
    error.map(Diagnostic::problem).map_or((None, None), |problem| (Some(problem.message), problem.hint))
}

struct ScheduledSync(Arc<MispConnector>);

fn create_handle(hub: &HubInfo, config: &ConnectorConfig) -> ConnectorHandle {
    let kind = if config.kind == MispSourceKind::Feed { "feed" } else { "misp" };
    let flow = match (config.pull, config.push) {
        (true, true) => Flow::Both,
        (true, false) => Flow::Pull,
        (false, true) => Flow::Push,
        (false, false) => Flow::Off,
    };
    ConnectorHandle::new(hub, kind, &config.name, flow, ConnectorSchedule::from_interval_s(config.every))
}

impl runner::Connector for ScheduledSync {
    async fn run_sync_step(&mut self, trigger: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        if trigger == StepTrigger::Schedule {
            return self.0.run_round().await.map(|()| StepProgress::Idle);
        }
        // Woken by a withdrawal. The run may never contact the server, so success says nothing about its health.
        let last = self.0.last_report.lock().clone();
        let run = self.0.sync_without_retries(SyncDirection::Update).await;
        if run.events.is_empty() && run.error.is_none() {
            *self.0.last_report.lock() = last;
        }
        run.to_result().map(|()| StepProgress::Postponed(Duration::MAX))
    }
}

impl SyncReport {
    fn to_result(&self) -> Result<(), ConnectorFailure> {
        let Some(error) = &self.error else { return Ok(()) };
        Err(ConnectorFailure::from(Problem { message: error.clone(), hint: self.hint.clone() })
            .with_retry_after(self.retry_after))
    }
}

/// Warnings for the operator. TLP:CLEAR may go anywhere. TLP:GREEN is stored for the server's own community, and leaves it only over
/// internal links. Anything stricter stays with the key's organisation.
async fn collect_link_warnings(server: &MispServerClient) -> Vec<String> {
    match server.fetch_sync_links().await {
        Ok(links) => links.iter().filter_map(build_internal_link_warning).collect(),
        Err(ConnectorError::Refused { .. }) => vec![
            "its links to other servers are not shown to this key: ask its administrator whether one of them is marked `internal` and \
             pushes"
                .to_owned(),
        ],
        Err(error) => vec![format!("the server's links to other servers cannot be read: {error}")],
    }
}

fn build_internal_link_warning(link: &Value) -> Option<String> {
    let link = link.get("Server").unwrap_or(link).as_object()?;
    let name = |key: &str| sanitise_remote_text(&field_to_string(link, key));
    let is_set = |key: &str| ["1", "true"].contains(&field_to_string(link, key).as_str());
    (is_set("push") && is_set("internal")).then(|| {
        format!(
            "the server passes TLP:GREEN on to `{}` ({}), a link marked `internal`: safe only if both serve the same organisations",
            name("name"),
            name("url")
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_internal_push_links_are_reported() {
        let link = |push: Value, internal: Value| json!({ "Server": { "name": "branch", "url": "https://b.example", "push": push, "internal": internal } });
        assert!(
            build_internal_link_warning(&link(json!(true), json!(true)))
                .unwrap()
                .contains("`branch` (https://b.example)")
        );
        assert!(build_internal_link_warning(&link(json!("1"), json!(1))).is_some());
        assert!(
            [(json!(true), json!(false)), (json!(false), json!(true)), (json!(0), json!(1))]
                .into_iter()
                .all(|(push, internal)| build_internal_link_warning(&link(push, internal)).is_none())
        );
    }
}
