//! Requests to override the start-up check that blocks signing (the gate), and to start a successor log (generation).

use serde::{Deserialize, Serialize};

/// An operator's approval to sign even though too few hubs have confirmed the log's latest checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct GateRequest {
    /// Why you are sure that this disk has the newest state; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}

/// `POST /v1/generation` creates the request for a new log (generation) to succeed this hub's current one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GenerationRequest {
    /// Why the current generation ends.
    pub reason: GenerationReason,
}

/// Why a hub must replace its log with a new one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum GenerationReason {
    /// Log entries are lost, and no other hub has them.
    Lost,
    /// The log forked.
    Forked,
    /// One of its keys was compromised.
    KeyCompromise,
    /// A planned change of generation.
    Planned,
}

/// The request for a new log generation, to be sent to the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GenerationResponse {
    /// Origin of the new log.
    pub origin: String,
    /// Its hexadecimal id.
    pub log_id: String,
    /// Origin of the log that it continues.
    pub continues: String,
    /// The size at which the previous log ends.
    pub size: u64,
    /// Number of leaves dropped from the previous log. Their objects are published again.
    pub dropped: u64,
    /// The request file in hexadecimal.
    pub request: String,
}
