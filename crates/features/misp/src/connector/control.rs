//! Creates, runs and probes the MISP connectors.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_gateway::accounts::{Account, Organisation};
use cresset_gateway::connector as runner;
use cresset_gateway::{Caller, GatewayContext, TargetStatus};
use cresset_hub::access;
use cresset_hub::access::OutputTarget;
use cresset_hub::error::ServiceError;
use cresset_policy::ExportSurface;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_provenance::StoreError;
use cresset_tasks::JoinSetExt;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::error::Result;
use super::rounds::{self, ScheduledSync};
use super::server::{MispServerCapabilities, MispServerClient};
use super::source::PullSource;
use super::{
    ConnectionTest, ConnectorConfig, ConnectorError, ConnectorInfo, ConnectorStatus, EventOutcome, MispConnector,
    SyncDirection, SyncReport, SyncState, pull, push, sync_links,
};
use crate::api::ApiState;
use crate::organisations::host_organisation;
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
        let host = host_organisation(&hub);
        let organisation = Organisation { uuid: host.uuid, name: host.name, sector: None, public_body: true };
        let account = Arc::new(Account { publishes: config.pull, ..Account::for_connector(&config.id, organisation) });
        Self {
            handle: rounds::create_handle(&hub, &config),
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
    pub(super) async fn run_sync(&self, direction: SyncDirection, retries: bool) -> SyncReport {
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

    /// Builds the report of a run that has just ended, and keeps a copy for status queries.
    fn build_and_store_report(
        &self,
        direction: SyncDirection,
        mut events: Vec<EventOutcome>,
        sightings: usize,
        error: Option<&ConnectorError>,
    ) -> SyncReport {
        // Count all outcomes before the list of events is cut short.
        let outcomes = count_outcomes(&events);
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
        warnings.extend(self.build_missing_organisations_warning(&server).await);
        warnings.extend(sync_links::collect_link_warnings(&server).await);
        Ok((format!("MISP {}", capabilities.version), warnings))
    }

    /// Warns if a pull would publish nothing: it takes only the events of local or configured organisations.
    async fn build_missing_organisations_warning(&self, server: &MispServerClient) -> Option<String> {
        match server.fetch_local_organisations().await {
            Ok(organisations) if organisations.is_empty() && self.config.organisations.is_empty() => {
                Some("the server has no local organisation, so none of its events is published".to_owned())
            }
            Ok(_) => None,
            Err(error) => Some(format!("{error}; name the organisations whose events are yours in `organisations`")),
        }
    }

    /// Reads as the server's account, on a blocking thread.
    pub(super) async fn run_as_server_account<T: Send + 'static>(
        &self,
        work: impl FnOnce(&EventReader<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T> {
        let formats = self.config.formats.as_slice().into();
        let work = move |reader: &EventReader<'_>| work(&reader.for_server(formats));
        let caller = Caller::new(self.account.clone(), None);
        let output = OutputTarget::for_third_party(ExportSurface::Misp, access::CarriedMarkings::Exercise);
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
}

fn count_outcomes(events: &[EventOutcome]) -> BTreeMap<String, usize> {
    let mut outcomes = BTreeMap::new();
    for event in events {
        *outcomes.entry(event.outcome.clone()).or_default() += 1;
    }
    outcomes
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
