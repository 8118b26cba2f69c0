//! A target of either kind.

use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::record::{Record, Stamp};
use crate::search::SearchEngine;
use crate::syslog::Syslog;

/// Validates the settings of an entry and reads its files. Nothing is sent.
pub fn check(config: &SiemConfig) -> Result<(), SiemError> {
    Sink::new(config, None).map(drop)
}

/// Checks that the server of an entry answers, accepts the credentials and has no unsuitable index. Nothing changes there.
pub async fn probe(config: &SiemConfig) -> Result<(), SiemError> {
    match Sink::new(config, None)? {
        Sink::Search(engine) => {
            engine.index_id().await?;
            engine.mapping_problem().await?.map_or(Ok(()), |problem| Err(SiemError::Mapping(problem)))
        }
        Sink::Syslog(server) => server.probe().await,
    }
}

pub(crate) enum Sink {
    Search(SearchEngine),
    Syslog(Syslog),
}

impl Sink {
    /// `hostname` is this hub's.
    pub(crate) fn new(config: &SiemConfig, hostname: Option<String>) -> Result<Self, SiemError> {
        if config.is_syslog() {
            Syslog::new(config, hostname).map(Self::Syslog)
        } else {
            SearchEngine::new(config).map(Self::Search)
        }
    }

    /// Makes the target ready, and returns what identifies its contents: when that changes, it needs everything again.
    pub(crate) async fn prepare(&self, config: &SiemConfig) -> Result<String, SiemError> {
        match self {
            Self::Search(engine) => engine.prepare().await,
            Self::Syslog(server) => server.probe().await.map(|()| config.destination()),
        }
    }

    /// The fields that an index maps so that rules cannot match them.
    pub(crate) async fn mapping_problem(&self) -> Result<Option<String>, SiemError> {
        match self {
            Self::Search(engine) => engine.mapping_problem().await,
            Self::Syslog(_) => Ok(None),
        }
    }

    /// Delivers all records but the returned ones, which the target will never accept.
    pub(crate) async fn send<'r>(&self, records: &'r [Record], stamp: Stamp) -> Result<Vec<&'r Record>, SiemError> {
        match self {
            Self::Search(engine) => engine.send(records, stamp).await,
            Self::Syslog(server) => server.send(records, stamp).await.map(|()| Vec::new()),
        }
    }

    /// Takes replaced records off the target's disk, if it can do that.
    pub(crate) async fn purge(&self) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.purge().await,
            Self::Syslog(_) => Ok(()),
        }
    }
}
