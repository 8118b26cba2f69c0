//! Exporting an audit bundle.

use serde::{Deserialize, Serialize};

use super::confirmation::LogConfirmation;

/// Maximum wait for confirmations, in seconds. It leaves time for the export to finish before the client times out.
pub const WAIT_S_MAX: u64 = 300;

cresset_hub::states! {
    /// Which object titles an audit bundle includes.
    TitleSelection {
        /// All but those that are TLP:RED.
        WithoutRed = "without-red",
        /// All titles, including TLP:RED ones.
        WithRed = "with-red",
    }
}

/// `POST /v1/export` writes an audit bundle on the hub's machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// Absolute path of a directory, or with `archive` a file, that does not exist yet.
    pub directory: String,
    /// Generation of the own log whose private records are exported; the current one if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u32>,
    /// Write one tar file with a README.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub archive: bool,
    /// Leave out private records before this Unix time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Leave out private records after this Unix time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Leave out private records that concern none of these hubs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hubs: Vec<String>,
    /// First wait up to this many seconds for the log's current leaves to be confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_s: Option<u64>,
    /// Add the titles of the objects whose releases the bundle shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub titles: Option<TitleSelection>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportResponse {
    /// The directory or archive.
    pub directory: String,
    /// Files written.
    pub files: u64,
    /// Number of exported leaves, from this hub's log and its mirrors of other logs.
    pub leaves: u64,
    /// Whether the hub signed the bundle.
    #[serde(default)]
    pub signed: bool,
    /// What the bundle lacks, and why.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// How much of the exported log other Member States have witnessed.
    pub confirmation: Option<LogConfirmation>,
    /// Titles in the bundle; absent if none were asked for.
    pub titles: Option<u64>,
}
