//! A connector's scheduled rounds and health reporting.

use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::connector::{
    self as runner, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection as Flow, HubInfo};
use cresset_protocol::diagnostic::Problem;

use super::server::MispServerClient;
use super::{
    ConnectorConfig, MispConnector, MispSourceKind, Result, SyncDirection, SyncOutcome, SyncReport, SyncState,
};

pub(super) struct ScheduledSync(pub(super) Arc<MispConnector>);

pub(super) fn create_handle(hub: &HubInfo, config: &ConnectorConfig) -> ConnectorHandle {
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

impl MispConnector {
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
        self.push_after_pull(pull_report, pull_result).await
    }

    /// Second half of a scheduled sync with a MISP server: sends it our changes, after the pull has fetched its
    /// own. This runs even if the pull failed, because withdrawn content must still be taken back. Returns the
    /// result of the whole round; if both halves fail, that is the pull's error.
    async fn push_after_pull(
        &self,
        pull_report: Option<SyncReport>,
        pull_result: Result<(), ConnectorFailure>,
    ) -> Result<(), ConnectorFailure> {
        // Push new events only if that is configured, and we know which events are the server's own (`is_listed`).
        // Otherwise just update or take back what was pushed before.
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
            self.ping_server().await?;
        }
        Ok(())
    }

    /// Checks that the server answers.
    async fn ping_server(&self) -> Result<(), ConnectorFailure> {
        let ping = async { MispServerClient::with_config(&self.config)?.fetch_capabilities().await };
        ping.await.map(drop).map_err(|error| ConnectorFailure::new(&error).with_retry_after(error.retry_after()))
    }

    /// Reports events that await a retry or did not fit into the sync state. Their errors do not fail a whole run.
    pub(super) fn report_backlog(&self, state: &SyncState) {
        let mut waiting = 0;
        let mut failed = 0;
        for (_, entry) in state.entries() {
            if entry.outcome == SyncOutcome::Failed || (entry.outcome == SyncOutcome::Waiting && self.config.pull) {
                waiting += 1;
                failed += u64::from(entry.failures > 0);
            }
        }

        self.handle.set_backlog(waiting + state.left_out as u64);
        self.handle.set_item_problem(self.describe_backlog(state.left_out, failed));
    }

    /// Explains to the operator that events were left out or, failing that, could not be transferred.
    fn describe_backlog(&self, left_out: usize, failed: u64) -> Option<Problem> {
        if left_out > 0 {
            return Some(Problem::hinted(
                format!("no room for {left_out} of the listed events: a connector tracks about 500,000"),
                "limit the events that the server lists for this connector, and fetch the others with a second connector",
            ));
        }
        if failed == 0 {
            return None;
        }

        let name = &self.config.name;
        let events = if failed == 1 { "event" } else { "events" };
        Some(Problem::hinted(
            format!("{failed} {events} could not be transferred"),
            format!("`cresset connector misp status {name}` says why"),
        ))
    }
}

impl SyncReport {
    fn to_result(&self) -> Result<(), ConnectorFailure> {
        let Some(error) = &self.error else { return Ok(()) };
        Err(ConnectorFailure::from(Problem { message: error.clone(), hint: self.hint.clone() })
            .with_retry_after(self.retry_after))
    }
}
