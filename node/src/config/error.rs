//! Why a configuration cannot be used.

use std::path::PathBuf;

use cresset_hub::review::quality::LoadWarningListsError;
use cresset_policy::detectors::{InternalAssetError, NetworkTableError};
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum ConfigError {
    #[error("the warning lists of [publish] cannot be used")]
    Warninglists(#[source] LoadWarningListsError),
    #[error(transparent)]
    Notify(#[from] cresset_notify::ConfigError),
    #[error(transparent)]
    Proxy(#[from] cresset_network::proxy::ProxyError),
    #[error("[timestamps] cannot be used")]
    Timestamps(#[source] cresset_gateway::outbound::OutboundError),
    #[error("{0}")]
    Exploited(String),
    #[error("{0}")]
    Reference(String),
    #[error("{0}")]
    List(String),
    #[error("[[siem]] `{name}` cannot be used")]
    Siem { name: String, source: cresset_siem::SiemError },
    #[error(transparent)]
    Lake(#[from] cresset_lake::ConfigError),
    #[error(transparent)]
    TransferOut(#[from] cresset_transfer::export::ConfigError),
    #[error(transparent)]
    TransferIn(#[from] cresset_transfer::ImportConfigError),
    #[error("cannot read `{}`", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("`{}` is not a valid configuration", path.display())]
    Parse { path: PathBuf, source: Box<toml::de::Error> },
    #[error(
        "the configuration's relative paths were found in `{}`, not next to the file; make them absolute",
        directory.display()
    )]
    PathsInWorkingDirectory { directory: PathBuf },
    #[error("`{}` names the same token or `software_keys` in [keys] and [former_keys]", path.display())]
    SameKeys { path: PathBuf },
    #[error("`{}` uses the name `{name}` for two [[taxii]] entries", path.display())]
    SameTaxiiName { path: PathBuf, name: String },
    #[error("`{}` uses the name `{name}` for two [[misp]], [[feed]] or [[csaf]] entries", path.display())]
    SameName { path: PathBuf, name: String },
    #[error("[{first}] and [{second}] both listen on port {port}")]
    SamePort { first: &'static str, second: &'static str, port: u16 },
    /// `[policy]` contains an invalid network or domain.
    #[error(transparent)]
    Internal(#[from] InternalAssetError),
    #[error("`{}` is not a valid network table", path.display())]
    Networks { path: PathBuf, source: NetworkTableError },
}
