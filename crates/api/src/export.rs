//! Exporting an audit bundle.

use serde::{Deserialize, Serialize};

/// `POST /v1/export` writes an audit bundle on the hub's machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// Absolute path of a directory, or with `archive` a file, that does not exist yet.
    pub directory: String,
    /// Generation of the own log whose private records are exported; the current one if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u32>,
    /// Write one tar file with a README.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub archive: bool,
    /// Leave out private records before this Unix time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Leave out private records after this Unix time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Leave out private records that concern none of these hubs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hubs: Vec<String>,
}

/// What was exported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportAnswer {
    /// The directory or archive.
    pub directory: String,
    /// Files written.
    pub files: u64,
    /// Leaves, own and mirrored.
    pub leaves: u64,
    /// Whether the hub signed the bundle.
    #[serde(default)]
    pub signed: bool,
    /// What the bundle lacks, and why.
    #[serde(default)]
    pub warnings: Vec<String>,
}
