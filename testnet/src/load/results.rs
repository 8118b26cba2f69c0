//! The results of all benchmarks of one run.

use serde::Serialize;

use super::{
    alerts, attachments, blocklist, bridge, console, constituents, history, intelmq, lake, large, latency, limits,
    matching, national, postgres, reads, stage, throughput, transfer, withdrawal, words,
};

/// What a run measured. Parts that did not run are null or empty.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct BenchmarkResults {
    pub(super) latency: Option<latency::Latency>,
    pub(super) throughput: Option<throughput::Throughput>,
    pub(super) national: Option<national::MispBenchResults>,
    pub(super) transfer: Option<transfer::DeliveryBenchResults>,
    pub(super) large: Option<large::LargeEventBenchResults>,
    pub(super) intelmq: Option<intelmq::IntelMqBenchResults>,
    pub(super) reads: Vec<reads::SearchBenchResults>,
    pub(super) words: Option<words::WordIndexBenchResults>,
    pub(super) lake: Vec<lake::LakeBenchResults>,
    pub(super) withdrawal: Option<withdrawal::WithdrawalBenchResults>,
    pub(super) alerts: Option<alerts::AlertBenchResults>,
    pub(super) attachments: Option<attachments::AttachmentBenchResults>,
    pub(super) bridge: Option<bridge::BridgeBenchResults>,
    pub(super) history: Option<history::HistoryBenchResults>,
    pub(super) matching: Option<matching::MatchingBenchResults>,
    pub(super) postgres: Option<postgres::BackendComparison>,
    pub(super) console: Option<console::ConsoleBenchResults>,
    pub(super) blocklist: Option<blocklist::BlockListBenchResults>,
    pub(super) constituents: Option<constituents::ConstituentBenchResults>,
    pub(super) emergencies: Vec<stage::StageResults>,
    pub(super) year: Vec<stage::StageResults>,
    pub(super) limits: limits::SignatureRates,
}
