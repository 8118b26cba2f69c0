//! A common interface to search engines, Splunk and syslog servers.

use crate::activity_event::ActivityEvent;
use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::record::{DeliveryStamp, SiemRecord};
use crate::search::SearchEngine;
use crate::splunk::Splunk;
use crate::syslog::Syslog;

/// Validates the settings of an entry and reads its files. Nothing is sent.
pub fn validate_config(config: &SiemConfig) -> Result<(), SiemError> {
    SiemSink::new(config, None).map(drop)
}

/// Checks, without changing anything, that the server responds, accepts the credentials and has no incompatible index.
pub async fn probe(config: &SiemConfig) -> Result<(), SiemError> {
    let sink = SiemSink::new(config, None)?;
    sink.check_access().await?;
    if config.is_activity() {
        return Ok(());
    }
    sink.find_mapping_problem().await?.map_or(Ok(()), |problem| Err(SiemError::Mapping(problem)))
}

pub(crate) enum SiemSink {
    Search(SearchEngine),
    Splunk(Splunk),
    Syslog(Syslog),
}

impl SiemSink {
    /// `hostname` is this hub's host name.
    pub(crate) fn new(config: &SiemConfig, hostname: Option<String>) -> Result<Self, SiemError> {
        if config.is_syslog() {
            Syslog::new(config, hostname).map(Self::Syslog)
        } else if let Some(server) = config.splunk_server() {
            Splunk::new(config, server, hostname).map(Self::Splunk)
        } else {
            SearchEngine::new(config).map(Self::Search)
        }
    }

    /// Checks, without changing anything, that the server responds and accepts the credentials.
    pub(crate) async fn check_access(&self) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.fetch_index_id().await.map(drop),
            Self::Splunk(collector) => collector.check_token().await,
            Self::Syslog(server) => server.probe().await,
        }
    }

    /// Delivers events of the activity record: all of them, or it fails.
    pub(crate) async fn send_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.index_activity(events).await,
            Self::Splunk(collector) => collector.send_activity(events).await,
            Self::Syslog(server) => server.send_activity(events).await,
        }
    }

    /// Prepares the target and returns its identity. If the identity changes, all records must be resent.
    pub(crate) async fn prepare_and_identify_target(&self, config: &SiemConfig) -> Result<String, SiemError> {
        match self {
            Self::Search(engine) => engine.ensure_index().await,
            Self::Splunk(_) | Self::Syslog(_) => self.check_access().await.map(|()| config.describe_destination()),
        }
    }

    /// Describes index fields whose mapping prevents rule matches.
    pub(crate) async fn find_mapping_problem(&self) -> Result<Option<String>, SiemError> {
        match self {
            Self::Search(engine) => engine.find_mapping_problem().await,
            Self::Splunk(_) | Self::Syslog(_) => Ok(None),
        }
    }

    /// Delivers the records and returns those that the target permanently rejects.
    pub(crate) async fn send<'r>(
        &self,
        records: &'r [SiemRecord],
        stamp: DeliveryStamp,
    ) -> Result<Vec<&'r SiemRecord>, SiemError> {
        match self {
            Self::Search(engine) => engine.index_records(records, stamp).await,
            Self::Splunk(collector) => collector.send(records, stamp).await.map(|()| Vec::new()),
            Self::Syslog(server) => server.send(records, stamp).await.map(|()| Vec::new()),
        }
    }

    /// Removes replaced records from the target's disk, if supported.
    pub(crate) async fn expunge_replaced_records(&self) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.expunge_deleted().await,
            Self::Splunk(_) | Self::Syslog(_) => Ok(()),
        }
    }
}
