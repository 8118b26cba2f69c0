//! `cresset policy`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use cresset_policy::Layer;

use crate::cli::publish::LaneArgument;

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Look for mistakes in policies: each with its line and what to do. Needs no running hub.
    Check(PolicyCheckArguments),
    /// Ask the cases in *.toml files beside the policies. Needs no running hub.
    Test(PolicyCheckArguments),
    /// Put this hub's own policies in force, in the place of those before them.
    Adopt(AdoptArguments),
    /// What is in force: the program's baseline, the consortium's bundle, this hub's own.
    Show(PolicyShowArguments),
    /// What was in force when, as this hub's log has it, and who changed it.
    History,
    /// Go back to what was in force before this hub's own policies of now.
    Rollback(RollbackArguments),
    /// Why a hub gets a unit or does not: the rule, its clause, and what about the input decided.
    Explain(PolicyExplainArguments),
    /// What would have to be different for a hub to get the rest.
    WhyNot(PolicyExplainArguments),
    /// What a hub received of this one, object by object.
    WhatGot(WhatGotArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PolicyCheckArguments {
    /// A directory with *.cedar files, or one such file.
    pub(crate) policies: PathBuf,
    /// Whose policies they are.
    #[arg(long, value_enum, default_value = "national")]
    pub(crate) layer: LayerArgument,
    /// What the consortium agreed on, which counts as well: a directory or file with what `cresset policy show consortium` prints.
    #[arg(long, value_name = "POLICIES")]
    pub(crate) consortium: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LayerArgument {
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
pub(crate) struct AdoptArguments {
    /// A directory with *.cedar files, or one such file.
    pub(crate) policies: PathBuf,
    /// Name of the bundle, for people.
    #[arg(long, default_value = "national")]
    pub(crate) name: String,
    /// Its version; the next one if absent.
    #[arg(long, value_name = "N")]
    pub(crate) version: Option<u64>,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyShowArguments {
    /// Print the rules of this layer, as Cedar text.
    pub(crate) layer: Option<LayerInForce>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LayerInForce {
    /// Shipped with the program.
    Baseline,
    /// Agreed by the consortium.
    Consortium,
    /// This hub's own.
    National,
}

impl From<LayerInForce> for Layer {
    fn from(layer: LayerInForce) -> Self {
        match layer {
            LayerInForce::Baseline => Self::Baseline,
            LayerInForce::Consortium => Self::Consortium,
            LayerInForce::National => Self::National,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArguments {
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyExplainArguments {
    /// UUID of something that this hub published, or a document that it has not published yet.
    pub(crate) object: String,
    /// Country, domain or hub id.
    pub(crate) hub: String,
    /// For a document: sharing groups, as `publish` takes them.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// For a document: hubs, as `publish` takes them.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// For a document: as `publish` takes it.
    #[arg(long)]
    pub(crate) only: bool,
    /// For a document: as `publish` takes it.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
}

#[derive(Debug, Args)]
pub(crate) struct WhatGotArguments {
    /// Country, domain or hub id.
    pub(crate) hub: String,
    /// A day (2026-12-01) or a moment (2026-12-01T08:00:00Z), in UTC.
    #[arg(long, value_name = "DATE", value_parser = crate::cli::impact::moment)]
    pub(crate) since: Option<u64>,
}
