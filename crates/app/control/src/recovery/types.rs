//! Recovery of the local log: opening the gate manually, and requesting the next generation.

use serde::{Deserialize, Serialize};

/// `POST /v1/gate`: one person's word that the log may be signed although too few hubs confirm its newest head.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct GateRequest {
    /// Why you are sure that this disk has the newest state; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}

/// `POST /v1/generation` makes the request for the next generation of the own log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GenerationRequest {
    /// Why the current one ends.
    pub reason: GenerationReason,
}

/// Why a generation ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum GenerationReason {
    /// Leaves are lost everywhere.
    Lost,
    /// The log forked.
    Forked,
    /// One of its keys was compromised.
    KeyCompromise,
    /// As planned.
    Planned,
}

/// The request, for the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GenerationAnswer {
    /// Origin of the new log.
    pub origin: String,
    /// Its hexadecimal id.
    pub log_id: String,
    /// Origin of the log that it continues.
    pub continues: String,
    /// Size at which that one ends.
    pub size: u64,
    /// Leaves of it that do not count any more; publishes among them are made again.
    pub dropped: u64,
    /// The request file in hexadecimal.
    pub request: String,
}
