//! The options of `cresset trial`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use cresset_control::documents::FileOptions;
use url::Url;

#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("source").required(true).args(["folder", "misp"]))]
pub(crate) struct TrialArguments {
    /// A folder or files, as `cresset publish` takes them.
    pub(super) folder: Vec<PathBuf>,
    /// Read the published events of this MISP server's own organisations. Nothing is written to it.
    #[arg(long, value_name = "URL", requires = "key_file", conflicts_with = "FileOptions")]
    pub(super) misp: Option<Url>,
    /// File with an API key of the MISP server.
    #[arg(long, value_name = "FILE", conflicts_with = "folder")]
    pub(super) key_file: Option<PathBuf>,
    /// The MISP server's certificate or CA [default: the system's CAs].
    #[arg(long, value_name = "FILE", conflicts_with = "folder")]
    pub(super) ca: Option<PathBuf>,
    /// Your Member State, such as AT.
    #[arg(long, value_name = "CODE")]
    pub(super) country: String,
    /// The Member States that get a stand-in hub, comma-separated.
    #[arg(long, value_name = "CODE,..", value_delimiter = ',', required = true)]
    pub(super) partners: Vec<String>,
    /// Try these national rules: a directory with sharing.toml or *.cedar files, or one such file.
    #[arg(long, value_name = "POLICIES")]
    pub(super) policy: Option<PathBuf>,
    /// Address everything to these partners, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    pub(super) to: Option<String>,
    /// Where to write report.html.
    #[arg(long, short, value_name = "DIRECTORY", default_value = "cresset-trial")]
    pub(super) out: PathBuf,
    /// Write the report and exit, without the console.
    #[arg(long)]
    pub(super) once: bool,
    #[command(flatten, next_help_heading = "Options for files")]
    pub(super) options: FileOptions,
}
