//! The connector that sends the activity record to one target, in order and at least once.

use std::time::{Duration, Instant};

use cresset_gateway::connector::{Connector, ConnectorFailure, StepProgress, StepTrigger};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;

use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::record::{ActivityEvent, build_events};
use crate::sink::SiemSink;
use crate::status::SharedStreamStatus;

/// A batch is full at this many events. A record is never split across batches.
const BATCH_EVENTS: usize = 1_000;
/// How often the target is checked, to detect wrong credentials while idle.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct ActivityStream {
    config: SiemConfig,
    hub: HubInfo,
    positions: TableRows,
    status: SharedStreamStatus,
    /// The number of the next record. It is kept here too, so that a full disk does not repeat a batch for ever.
    next: Option<u64>,
    /// The target, and when it was checked. `None` after a failure, so that key files are read again.
    target: Option<(SiemSink, Instant)>,
}

impl Connector for ActivityStream {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        self.send_next_batch().await.map_err(|error| error.to_connector_failure())
    }
}

impl ActivityStream {
    pub(crate) fn new(config: SiemConfig, context: &GatewayContext, status: SharedStreamStatus) -> Self {
        let positions = context.storage.open(Table::ActivityStreams);
        Self { config, hub: context.hub.clone(), positions, status, next: None, target: None }
    }

    pub(crate) async fn send_next_batch(&mut self) -> Result<StepProgress, SiemError> {
        let (events, next) = block_in_place(|| self.load_batch())?;
        self.status.update(|status| status.backlog = events.len() as u64);
        let (sink, checked_at) = self.reuse_or_connect_sink().await?;

        if !events.is_empty() {
            sink.send_activity(&events).await?;
            self.next = Some(next);
            block_in_place(|| self.positions.set(self.position_name(), next.to_string().as_bytes()))?;
        }
        self.target = Some((sink, checked_at));

        if events.len() >= BATCH_EVENTS {
            return Ok(StepProgress::More);
        }
        self.status.update(|status| status.backlog = 0);
        Ok(StepProgress::Idle)
    }

    /// The next events, and the number of the record after them.
    fn load_batch(&self) -> Result<(Vec<ActivityEvent>, u64), StoreError> {
        let mut from = match self.next {
            Some(next) => next,
            None => self.positions.get_json::<u64>(self.position_name())?.unwrap_or(0),
        };

        let mut events = Vec::new();
        loop {
            let (records, next) = self.hub.activity().read_page(from)?;
            for (number, record) in records {
                if events.len() >= BATCH_EVENTS {
                    return Ok((events, number));
                }
                events.extend(build_events(&self.hub, number, &record));
            }

            if next == from {
                return Ok((events, next));
            }
            from = next;
        }
    }

    async fn reuse_or_connect_sink(&mut self) -> Result<(SiemSink, Instant), SiemError> {
        if let Some(target) = self.target.take().filter(|(_, checked_at)| checked_at.elapsed() < CHECK_INTERVAL) {
            return Ok(target);
        }

        let sink = block_in_place(|| SiemSink::new(&self.config, self.hub.domain()))?;
        sink.check_access().await?;
        Ok((sink, Instant::now()))
    }

    /// Includes the server, so that another one gets the whole record.
    fn position_name(&self) -> String {
        format!("{}/{}", self.config.name, self.config.describe_destination())
    }
}
