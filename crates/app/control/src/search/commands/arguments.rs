//! The arguments of `cresset search`.

use std::path::PathBuf;

use clap::Args;
use cresset_analysis::search::SearchSortOrder;
use cresset_hub::detection;

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// Values to find. `198.51.100.0/24` matches the addresses in it, `*.evil.example` the subdomains. With
    /// --text or a filter, an object must have all of them.
    #[arg(value_name = "VALUE", required_unless_present_any = ["file", "conditions"])]
    pub(super) values: Vec<String>,
    /// Read more values from this file, one per line; `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "conditions")]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) conditions: SearchFilterArguments,
    /// Maximum number of objects per value, or per page with --text or a filter.
    #[arg(long)]
    pub(super) limit: Option<usize>,
    /// Print a table of known and unknown values. --file may then also contain free text, from which the values are extracted.
    #[arg(long, conflicts_with_all = ["conditions", "explain", "limit"])]
    pub(super) table: bool,
    /// Print the objects, or the table of values, as CSV.
    #[arg(long, conflicts_with = "explain")]
    pub(super) csv: bool,
    /// Explain why each value is or is not in the block lists.
    #[arg(long, conflicts_with = "conditions")]
    pub(super) explain: bool,
    /// Search as this account, or explain its block lists [default: your own organisation].
    #[arg(long, value_name = "NAME")]
    pub(super) account: Option<String>,
    /// Explain the block lists as requested with this `min_score`.
    #[arg(long, value_name = "SCORE", requires = "explain", value_parser = detection::parse_min_score)]
    pub(super) min_score: Option<u8>,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[group(id = "conditions", multiple = true)]
pub(super) struct SearchFilterArguments {
    /// Words that an object has in its title, tags, names or descriptions: `heron`, `ransom*`, `"cozy bear"`, `heron OR egret`.
    /// Case and accents are ignored.
    #[arg(long, value_name = "WORDS")]
    pub(super) text: Option<String>,
    /// Only objects that name this actor, malware, campaign, technique, vulnerability or product, such as `actor:APT28`.
    /// Aliases, sub-techniques and former ids count too.
    #[arg(long, value_name = "KIND:NAME")]
    pub(super) topic: Vec<String>,
    /// Only objects from these hubs: country codes, domains, `self` or `others`, such as `EE,LU`.
    #[arg(long, value_name = "HUB,..", value_delimiter = ',')]
    pub(super) from: Vec<String>,
    /// Only objects that name one of these sectors, such as `energy,health`.
    #[arg(long, value_delimiter = ',')]
    pub(super) sector: Vec<String>,
    /// Only objects of one of these formats, such as `misp,csaf`.
    #[arg(long, value_delimiter = ',')]
    pub(super) format: Vec<String>,
    /// Only objects whose strictest label is one of these, such as `green,amber`.
    #[arg(long, value_delimiter = ',')]
    pub(super) tlp: Vec<String>,
    /// Only objects stored since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "WHEN")]
    pub(super) since: Option<String>,
    /// Only objects stored until then. A year, month or day counts in full.
    #[arg(long, value_name = "WHEN")]
    pub(super) until: Option<String>,
    /// Only objects that their author dated then or later, in the forms of --since. One without a date counts as reported on arrival.
    #[arg(long, value_name = "WHEN")]
    pub(super) reported_since: Option<String>,
    /// Only objects that their author dated then or earlier.
    #[arg(long, value_name = "WHEN")]
    pub(super) reported_until: Option<String>,
    /// The order of the objects: `relevance` (matches in titles and actors first), `newest`, `oldest` or `title` [default: newest].
    #[arg(long, value_name = "ORDER")]
    pub(super) sort: Option<SearchSortOrder>,
    /// Continue at a cursor that an earlier call printed.
    #[arg(long)]
    pub(super) cursor: Option<String>,
}
