//! The arguments of `cresset publish`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::publish::LaneArgument;
use cresset_hub::duration;

use super::{CancelPublishRequest, ConfirmWithdrawalsRequest, ReassessRequest};
use crate::documents::FileOptions;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct PublishArguments {
    #[command(subcommand)]
    pub command: Option<PublishCommand>,
    /// MISP, STIX, CSAF, IntelMQ, Sigma or YARA files, or indicator lists as text, CSV or Markdown, optionally gzipped; spreadsheets (.xlsx, .ods); a directory of JSON or rule files; or `-` for standard input.
    #[arg(required = true)]
    pub file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// TLP for objects that have none: clear, green, amber, amber+strict, red. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "TLP")]
    pub(crate) label: Option<String>,
    /// Replace a narrower MISP distribution of your own events: connected, all. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) distribution: Option<String>,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// Hubs by country, domain or id, or `constituents`, comma-separated. Later versions keep them until `--to all`.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// Send TLP:GREEN and TLP:CLEAR only to the hubs named with --to or --group.
    #[arg(long)]
    pub(crate) only: bool,
    /// Delivery priority. `urgent` overtakes bulk traffic, but never overrides a label.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
    /// Wait this long before sending (90s, 5m, 24h; 0 for no wait). `cresset publish undo` cancels it.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    pub(crate) hold: Option<u64>,
    /// Have all hubs, including this one, destroy the objects at this time (2027-06-30, 2027-06-30T12:00:00Z). Later versions keep it until `none`.
    #[arg(long, value_name = "TIME", conflicts_with = "plan")]
    pub(crate) destroy_by: Option<String>,
    /// Have all hubs destroy the objects after a duration (90d, 12h), or as a configured retention class says.
    #[arg(long, value_name = "CLASS", conflicts_with = "plan")]
    pub(crate) retention: Option<String>,
    /// Let other hubs learn by private matching that this hub has these values.
    #[arg(long, conflicts_with = "plan")]
    pub(crate) matchable: bool,
    /// A source object, as UUID or UUID@VERSION, or a file that lists sources. Repeatable. When a source is withdrawn, the hub also
    /// withdraws the derived object. FILE.inputs beside a file adds sources for that file. A new version keeps its sources, unless
    /// you name others or `none`.
    #[arg(long, value_name = "UUID|LIST", conflicts_with = "plan")]
    pub(crate) derived_from: Vec<String>,
    /// Publish a list, a rule file or a file shared unchanged as the next version of this object.
    #[arg(long, value_name = "UUID", conflicts_with_all = ["plan", "feed"])]
    pub(crate) replaces: Option<String>,
    /// Publish such a file as a new object, even if it has the title and half of the values of a stored one.
    #[arg(long, conflicts_with_all = ["plan", "feed", "replaces"])]
    pub(crate) new: bool,
    /// If this publish restricts more than five stored STIX files, withdraw their earlier versions without waiting for `cresset
    /// publish confirm`.
    #[arg(long)]
    pub(crate) confirm_withdrawals: bool,
    /// With --feed: how much shorter than the last an edition may be without --confirm-edition [default: 50].
    #[arg(long, value_name = "PERCENT", requires = "feed", value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) max_drop: Option<u8>,
    /// With --feed: publish the edition although it is empty, looks cut off, has another layout, or has lost its label.
    #[arg(long, requires = "feed")]
    pub(crate) confirm_edition: bool,
    /// Send only if the result still matches this plan file.
    #[arg(long, value_name = "PLAN", conflicts_with_all = ["group", "to", "only", "lane", "dry_run", "label", "distribution"])]
    pub(crate) plan: Option<PathBuf>,
    /// Show who would receive what, and send nothing.
    #[arg(long, conflicts_with = "hold")]
    pub(crate) dry_run: bool,
    /// Try these national policies in the dry run: a .cedar file or a directory of them.
    #[arg(long, value_name = "POLICIES", requires = "dry_run", conflicts_with = "plan_out")]
    pub(crate) policy: Option<PathBuf>,
    /// Save the plan to a file, for `cresset review plan approve` and --plan.
    #[arg(long, value_name = "PLAN", requires = "dry_run")]
    pub(crate) plan_out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum PublishCommand {
    /// Cancel a publish that is on hold.
    Undo(CancelPublishRequest),
    /// Confirm the withdrawals that are pending because one publish restricted many stored STIX files.
    Confirm(ConfirmWithdrawalsRequest),
    /// Republish stored STIX files without the restrictions that no stored object imposes any more.
    Reassess(ReassessRequest),
}
