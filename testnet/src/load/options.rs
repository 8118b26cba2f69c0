//! The options that select and size the benchmarks.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// What to measure, and with how much load.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Benchmarks to run, separated by commas; all by default.
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    pub(super) only: Vec<BenchmarkKind>,
    /// Events that the hub holds for the second round of searches.
    #[arg(long, default_value_t = 1_000_000)]
    pub(super) events: usize,
    /// Events stored for the first round of searches.
    #[arg(long, default_value_t = 10_000)]
    pub(super) baseline: usize,
    /// Attributes per event in the search benchmark.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) attributes: u16,
    /// Reference data for the part and the stage `console`, such as ATT&CK; can be repeated [default: an invented catalogue of that size].
    #[arg(long, value_name = "FILE")]
    pub(super) catalogue: Vec<PathBuf>,
    /// Number of latency samples in `urgent`, `withdrawal`, `alerts`, `attachments` and `bridge` (which uses at most 20).
    #[arg(long, default_value_t = 200)]
    pub(super) urgent: usize,
    /// Objects of the parts `transfer`, `bulk`, `words` and `alerts`.
    #[arg(long, default_value_t = 20_000)]
    pub(super) bulk: usize,
    /// Events that a MISP client pulls.
    #[arg(long, default_value_t = 1_000)]
    pub(super) pulled: usize,
    /// Attributes of one large event.
    #[arg(long, default_value_t = 20_000)]
    pub(super) large: usize,
    /// IntelMQ events that are sent in batches.
    #[arg(long, default_value_t = 200_000)]
    pub(super) intelmq: usize,
    /// Servers for the part `postgres`, as HOST:PORT separated by commas; user cresset, database postgres.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', required_if_eq("only", "postgres"))]
    pub(super) postgres: Vec<String>,
    /// Observables of the first export to a lake; the second has ten times as many.
    #[arg(long, default_value_t = 200_000)]
    pub(super) observables: usize,
    /// Size of the attachment in MiB. Needs three times as much disk space.
    #[arg(long, default_value_t = 4_096, value_parser = clap::value_parser!(u64).range(1..65_536))]
    pub(super) mib: u64,
    /// Objects that cross the bridge.
    #[arg(long, default_value_t = 100_000)]
    pub(super) bridged: usize,
    /// Events that a new member gets as history.
    #[arg(long, default_value_t = 100_000)]
    pub(super) history: usize,
    /// Values of the large offer in private matching.
    #[arg(long, default_value_t = 1_000_000)]
    pub(super) offered: usize,
    /// Values of the block list.
    #[arg(long, default_value_t = 1_000_000)]
    pub(super) listed: usize,
    /// Accounts of the part `constituents`, which matches twice as many IntelMQ events.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) constituents: u16,
    /// TLP:AMBER events of the part `emergencies`.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..))]
    pub(super) amber: u32,
    /// Earlier programs to compare with, in the stage `edition` and (without the activity record) in the part `emergencies`.
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) earlier_programs: Option<PathBuf>,
    /// Stages of the part `year`, separated by commas; all by default.
    #[arg(long, value_delimiter = ',')]
    pub(super) stages: Vec<YearStage>,
    /// Run the year only at the given sizes, and not at a tenth of them first.
    #[arg(long)]
    pub(super) skip_tenth: bool,
    /// Run `--stages` on the hubs that an earlier run kept in its directory `year`. Give the same `--events`; a stage can run only once on them.
    #[arg(long, value_name = "DIRECTORY", requires = "stages")]
    pub(super) resume: Option<PathBuf>,
    /// Values of the year's feed.
    #[arg(long, default_value_t = 100_000)]
    pub(super) feed: usize,
    /// Editions of the year's feed.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(10..))]
    pub(super) editions: u16,
    /// Constituents that poll the year's block list.
    #[arg(long, default_value_t = 5_000)]
    pub(super) pollers: usize,
}

/// A stage of the year's benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum YearStage {
    /// `--editions` editions of a list of `--feed` values, with 1 % churn.
    Feed,
    /// The time of three such editions, beside `--earlier-programs`. Runs only if it is named.
    Edition,
    /// Pages of ten from MISP's search in a list of `--feed` values, compared with a small one.
    Pages,
    /// The disk space of `--intelmq` events.
    Telemetry,
    /// `--events` events of many sizes, with edits and sightings. The later stages run on this pool.
    Pool,
    /// The situation page after a restart and after a change of policy.
    Situation,
    /// Searches, sightings and edits in an event of `--large` attributes, compared with a small one.
    Edits,
    /// `--pollers` constituents poll the block list after a restart.
    Pollers,
    /// The part `console`, on the publisher's pool.
    Console,
}

/// A benchmark that can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum BenchmarkKind {
    /// Delivery of 1 kB events to two hubs, compared with mosquitto; disk usage.
    Transfer,
    /// Latency of urgent objects.
    Urgent,
    /// Publishing a feed, and a hub that catches up after an outage.
    Bulk,
    /// Publishing one large event, compared with parsing and writing its JSON.
    Large,
    /// MISP clients add, pull and search events, and send invalid ones.
    Misp,
    /// IntelMQ events are sent, published and collected.
    Intelmq,
    /// Searches at two sizes; memory and start time.
    Reads,
    /// Cost of the word index when publishing.
    Words,
    /// Data lake exports at two sizes, compared with the MISP API; memory usage.
    Lake,
    /// Withdrawals one by one, until ten hubs have stopped serving.
    Withdrawal,
    /// Alerts one by one, until the webhooks and consoles of nine other hubs have them; also during an import.
    Alerts,
    /// Adding, fetching and saving an attachment, compared with `openssl dgst -sha256`; memory usage; alerts during a fetch.
    Attachments,
    /// Throughput, memory usage and latency of transfers to another consortium.
    Bridge,
    /// History of `--history` events for a new member, compared with publishing them; memory usage.
    History,
    /// Private matching: an offer of `--offered` values, and 1,024 values against ten hubs.
    Matching,
    /// Searches and bulk publishing on PostgreSQL, compared with the embedded store. Needs --postgres.
    Postgres,
    /// Searches by words with and without ranks, related objects, the report and every page of the console, at `--events`.
    Console,
    /// A block list of `--listed` values: first, unchanged, changed and with scores; memory.
    Blocklist,
    /// Constituents are imported from CSV, and IntelMQ events are matched against their networks.
    Constituents,
    /// The activity record, a quarantine and a recovery on a new token, at `--amber` events.
    Emergencies,
    /// A hub's year in `--stages`: feeds, edits, pollers and restarts. Runs at a tenth of the sizes first.
    Year,
}

impl Options {
    pub(super) fn is_selected(&self, part: BenchmarkKind) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}
