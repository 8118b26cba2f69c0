//! `cresset policy`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use cresset_api::publish::LaneArgument;
use cresset_policy::Layer;

use crate::documents::FileOptions;
use crate::impact::commands::ImpactArguments;
use crate::policy::RollbackRequest;

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Check policy files for mistakes; works offline.
    Check(PolicyCheckArguments),
    /// Run the test cases (*.toml) next to the policy files; works offline.
    Test(PolicyCheckArguments),
    /// Activate national policies, replacing the current ones.
    Adopt(AdoptArguments),
    /// Show the active baseline, consortium and national policies.
    Show {
        /// Print the rules of this layer, as Cedar text.
        layer: Option<ActiveLayerArgument>,
    },
    /// Show which policies were active when, and who changed them.
    History,
    /// Return to the previous national policies.
    Rollback(RollbackRequest),
    /// Explain which rule lets a hub receive content, or holds it back.
    Explain(PolicyExplainArguments),
    /// Show what must change for a hub to receive the held content.
    WhyNot(PolicyExplainArguments),
    /// List the objects that a hub received from you.
    WhatGot(ImpactArguments),
}

#[derive(Debug, Args)]
pub struct PolicyCheckArguments {
    /// A directory with sharing.toml or *.cedar files, or one such file.
    pub(crate) policies: PathBuf,
    /// The layer that the policies belong to.
    #[arg(long, value_enum, default_value = "national")]
    pub(crate) layer: LayerArgument,
    /// Also apply these consortium policies: a file or directory with the output of `cresset policy show consortium`.
    #[arg(long, value_name = "POLICIES")]
    pub(crate) consortium: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LayerArgument {
    /// This hub's own.
    National,
    /// Agreed by the consortium.
    Consortium,
}

impl From<LayerArgument> for Layer {
    fn from(layer: LayerArgument) -> Self {
        match layer {
            LayerArgument::National => Self::National,
            LayerArgument::Consortium => Self::Consortium,
        }
    }
}

#[derive(Debug, Args)]
pub struct AdoptArguments {
    /// A directory with sharing.toml or *.cedar files, or one such file.
    pub(crate) policies: PathBuf,
    /// Display name of the policy bundle.
    #[arg(long, default_value = "national")]
    pub(crate) name: String,
    /// Its version number [default: the next].
    #[arg(long, value_name = "N")]
    pub(crate) version: Option<u64>,
    /// Only say which stored objects would be recalled or shared.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    pub(crate) reason: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ActiveLayerArgument {
    /// Shipped with the program.
    Baseline,
    /// Agreed by the consortium.
    Consortium,
    /// This hub's own.
    National,
}

impl From<ActiveLayerArgument> for Layer {
    fn from(layer: ActiveLayerArgument) -> Self {
        match layer {
            ActiveLayerArgument::Baseline => Self::Baseline,
            ActiveLayerArgument::Consortium => Self::Consortium,
            ActiveLayerArgument::National => Self::National,
        }
    }
}

#[derive(Debug, Args)]
pub struct PolicyExplainArguments {
    /// UUID of an object that this hub published, or a file that is not published yet.
    pub(crate) object: String,
    /// Country, domain or hub id.
    pub(crate) hub: String,
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// For a file: like `publish --group`.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// For a file: like `publish --to`.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// For a file: like the same option of `publish`.
    #[arg(long)]
    pub(crate) only: bool,
    /// For a file: like the same option of `publish`.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
}
