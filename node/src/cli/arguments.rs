//! The global options and the commands of `cresset`, with the groups and examples of `--help`.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::{Parser, Subcommand};
use cresset_cli::HelpLayout;
use cresset_control::export::ExportArguments;
use cresset_control::log::LogArguments;
use cresset_control::recovery::GateCommand;
use cresset_control::renewal::CrlCommand;
use cresset_control::withdrawals::types::WithdrawRequest;
use cresset_control::{
    accounts, activity, benign, console, contacts, contributions, history, impact, leaving, legal_holds, list, log,
    marking, objects, orders, plans, policy, publish, recovery, renewal, review, roster, search, sites, subject,
    withdrawals,
};

use super::config::ConfigCommand;
use super::enrol::EnrolCommand;
use super::{backup, init, join, keys, migrate, recover, run, trial};
use crate::config::DEFAULT_PATH;
use crate::telemetry::LogFormat;

/// Share cyber threat intelligence with the other hubs of your consortium.
#[derive(Debug, Parser)]
#[command(name = "cresset", disable_version_flag = true, max_term_width = 100)]
pub(crate) struct Cli {
    /// Configuration file.
    #[arg(long, global = true, value_name = "FILE", default_value = DEFAULT_PATH)]
    pub(crate) config: PathBuf,
    /// Print results and errors as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Log format [default: human at a terminal, otherwise json].
    #[arg(long, global = true, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<LogFormat>,
    /// Show leaves, units and whole documents, and log more detail; give it twice to log everything.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print the versions of the program, protocol, store and cipher suite.
    #[arg(long, short = 'V')]
    pub(crate) version: bool,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// See which of your events would leave, wait or stay, with stand-in partners on this machine.
    Trial(trial::TrialArguments),
    /// List the objects that arrived or were published, newest first.
    List(list::commands::ListArguments),
    /// Find objects by words, or by an address, network, domain, URL or hash.
    Search(search::commands::SearchArguments),
    /// Show who reported a value, tag or topic, and what it is seen with.
    Lookup(cresset_analysis::commands::lookup::LookupArguments),
    /// Show an object with its title, origin and values.
    Show(objects::commands::ShowArguments),
    /// Work on a stored object: related objects, notes, attachments, withdrawals and legal holds.
    #[command(subcommand)]
    Object(ObjectCommand),
    /// Learn which hubs hold a value, without showing it to them.
    #[command(subcommand)]
    Match(cresset_matching::commands::MatchCommand),
    /// Write the situation report, or share it with other hubs.
    Report(cresset_report::commands::ReportArguments),
    /// List everything that waits for a person, take an item, or leave a note for the next shift.
    Inbox(cresset_control::inbox::commands::InboxArguments),
    /// Warn other hubs, acknowledge their alerts, and ask for information.
    #[command(subcommand)]
    Alert(cresset_alerts::commands::AlertCommand),
    /// Work with other hubs on a joint case.
    #[command(subcommand)]
    Case(cresset_alerts::commands::CaseCommand),
    /// Stop or resume all sharing (emergency stop), and give earlier objects to new members.
    #[command(subcommand)]
    Sharing(SharingCommand),
    /// Share events, advisories, indicator lists, rules or any file with other hubs.
    Publish(publish::commands::PublishArguments),
    /// Decide on held content, contributions, delayed publishes and plans.
    #[command(subcommand)]
    Review(ReviewCommand),
    /// Withdraw a published object from every hub.
    Withdraw(WithdrawRequest),
    /// Find, erase or correct a person's data, and list who received it.
    #[command(subcommand)]
    Subject(subject::commands::SubjectCommand),
    /// Check, adopt and explain the rules for sharing.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Exchange files with another consortium, over a bridge or an air gap.
    #[command(subcommand)]
    Transfer(cresset_transfer::commands::TransferCommand),
    /// Manage HTTPS accounts for MISP servers, scripts and people.
    #[command(subcommand)]
    Account(AccountCommand),
    /// Check and drive the connections to MISP, TAXII, SIEMs, data lakes and mail.
    #[command(subcommand)]
    Connector(ConnectorCommand),
    /// Control what goes into the block lists: sources, benign values and national sites.
    #[command(subcommand)]
    Blocklist(BlocklistCommand),
    /// Load ATT&CK, MISP galaxies and the lists of exploited vulnerabilities.
    #[command(subcommand)]
    Reference(ReferenceCommand),
    /// Show the state of this hub.
    Status,
    /// Check token, clock, disk, ports and roster, and suggest fixes.
    Doctor,
    /// Run the hub.
    Run(run::RunArguments),
    /// Set up this hub, renew its keys, back it up and recover it.
    #[command(subcommand)]
    Hub(HubCommand),
    /// List the other hubs and their contacts; block or quarantine one.
    #[command(subcommand)]
    Peer(PeerCommand),
    /// Import or approve a roster (the signed list of members).
    #[command(subcommand)]
    Roster(RosterCommand),
    /// Read, check or export the signed log of a hub.
    Log(LogArguments),
    /// Export the logs for an auditor, and check who did what.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Run a token's PKCS#11 module in a separate process. The hub starts this itself.
    #[command(hide = true)]
    Signer,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ObjectCommand {
    /// List the objects that share values, actors, campaigns or malware with a given object.
    Related(cresset_analysis::commands::related::RelatedArguments),
    /// List the constituents that an object concerns, or the objects that concern one.
    Concerns(cresset_constituents::commands::ConcernsArguments),
    /// Add a note to an object, and read the notes on it.
    #[command(subcommand)]
    Note(cresset_alerts::commands::NoteCommand),
    /// Share and fetch large files, such as imagery and packet captures.
    #[command(subcommand)]
    Attachment(cresset_attachments::commands::AttachmentCommand),
    /// List withdrawals, and what each hub has done with its copy.
    Withdrawals(withdrawals::commands::WithdrawalsArguments),
    /// Protect objects from destruction, on a legal ground.
    #[command(subcommand)]
    LegalHold(legal_holds::LegalHoldCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SharingCommand {
    #[command(flatten)]
    Switch(orders::ReleaseCommand),
    /// Show the earlier objects that this hub gives to new members or gets as one, and approve a group's TLP:AMBER.
    History(history::HistoryArguments),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReviewCommand {
    #[command(flatten)]
    Cases(review::ReviewCommand),
    /// List content that is held for a missing or unclear label.
    Held,
    /// List publishes that are on hold or were not sent.
    Waiting,
    /// Approve or reject documents that accounts have submitted.
    #[command(subcommand)]
    Contribution(contributions::ContributionCommand),
    /// Show or approve a release plan.
    #[command(subcommand)]
    Plan(plans::PlanCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    #[command(flatten)]
    Rules(Box<policy::commands::PolicyCommand>),
    /// Explain a document's TLP and other labels; works offline.
    Marking(marking::MarkingArguments),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    #[command(flatten)]
    Manage(Box<accounts::commands::AccountCommand>),
    #[command(flatten)]
    Console(console::ConsoleCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConnectorCommand {
    /// Synchronise with the MISP servers in the configuration.
    #[command(subcommand)]
    Misp(cresset_misp::commands::MispCommand),
    /// Poll the TAXII collections in the configuration.
    #[command(subcommand)]
    Taxii(cresset_taxii::commands::TaxiiCommand),
    /// Show or replace the key with which this hub signs CSAF advisories.
    #[command(subcommand)]
    Csaf(cresset_csaf::commands::CsafCommand),
    /// Watch the streams of indicators to OpenSearch, Elasticsearch and syslog.
    #[command(subcommand)]
    Siem(cresset_siem::commands::SiemCommand),
    /// Export the data that an account may read as Parquet tables.
    #[command(subcommand)]
    Lake(cresset_lake::commands::LakeCommand),
    /// Check the mail and webhook channels in the configuration.
    #[command(subcommand)]
    Notify(cresset_notify::commands::NotifyCommand),
    /// Print the OpenAPI 3.1 description of the HTTPS API.
    Openapi,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BlocklistCommand {
    #[command(flatten)]
    Sources(cresset_feeds::commands::BlocklistCommand),
    /// Keep benign values out of block lists and detection streams.
    #[command(subcommand)]
    Benign(benign::BenignCommand),
    /// Declare your country's sites so that no hub blocks them, and review those of others.
    #[command(subcommand)]
    Sites(sites::SitesCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReferenceCommand {
    #[command(flatten)]
    Catalogues(cresset_analysis::commands::reference::ReferenceCommand),
    /// Load and look up vulnerabilities that are known to be exploited (CISA KEV, EUVD).
    #[command(subcommand)]
    Exploited(cresset_analysis::commands::exploited::ExploitedCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum HubCommand {
    /// Create the configuration file and the data directory.
    Init(init::InitArguments),
    /// Join a consortium with an officer's invitation, and wait until the officers have signed.
    Join(Box<join::JoinArguments>),
    /// Join a consortium step by step, with files.
    #[command(subcommand)]
    Enrol(EnrolCommand),
    /// Check the configuration file, and list the feeds that it can name.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// List every key of this hub: algorithm, custody, lifetime, and how to replace it.
    Keys(keys::KeysArguments),
    /// Request new keys and a new certificate.
    Renew(renewal::RenewArguments),
    /// Make an incremental backup, or verify earlier ones. The hub may keep running.
    Backup(backup::BackupArguments),
    /// Restore a backup into an empty data directory.
    Restore(backup::RestoreArguments),
    /// Bring a hub back after the loss of its disk or its token.
    Recover(recover::RecoverArguments),
    /// Override the start-up check that protects a restored log.
    #[command(subcommand)]
    Gate(GateCommand),
    /// Request a new log after this hub's log was lost or forked.
    NextGeneration(recovery::NextGenerationArguments),
    /// Move a stopped hub between its data directory and PostgreSQL.
    Migrate(migrate::MigrateArguments),
    /// Leave the consortium permanently and erase other hubs' data.
    Leave(leaving::LeaveArguments),
}

#[derive(Debug, Subcommand)]
pub(crate) enum PeerCommand {
    #[command(flatten)]
    Restrict(orders::PeerCommand),
    /// List the other hubs with their connection and replication state.
    List,
    /// Summarise what a hub received from you, for example after a breach.
    Impact(impact::ImpactArguments),
    /// Show or set the emergency contacts of the hubs.
    Contacts(contacts::ContactsArguments),
}

#[derive(Debug, Subcommand)]
pub(crate) enum RosterCommand {
    #[command(flatten)]
    Chain(roster::RosterCommand),
    /// Import a certificate revocation list.
    #[command(subcommand)]
    Crl(CrlCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Export the logs as a signed bundle for an auditor.
    Export(ExportArguments),
    /// List hubs whose log forked, and export the proof.
    Evidence(log::EvidenceArguments),
    /// List the recorded operator actions: who, when and why.
    Orders(orders::OrdersArguments),
    /// Check the record of who read, wrote and changed what.
    #[command(subcommand)]
    Activity(activity::ActivityCommand),
}

pub(super) static HELP: LazyLock<HelpLayout> = LazyLock::new(|| {
    let examples = [EXAMPLES, cresset_control::help::EXAMPLES].concat();
    HelpLayout { groups: GROUPS, examples: examples.concat().leak() }
});

const EXAMPLES: &[&[&str]] = &[
    NODE_EXAMPLES,
    cresset_analysis::commands::EXAMPLES,
    cresset_alerts::commands::EXAMPLES,
    cresset_attachments::commands::EXAMPLES,
    cresset_feeds::commands::EXAMPLES,
    cresset_constituents::commands::EXAMPLES,
    cresset_report::commands::EXAMPLES,
    cresset_matching::commands::EXAMPLES,
    cresset_notify::commands::EXAMPLES,
    cresset_misp::commands::EXAMPLES,
    cresset_transfer::commands::EXAMPLES,
    cresset_taxii::commands::EXAMPLES,
    cresset_csaf::commands::EXAMPLES,
    cresset_siem::commands::EXAMPLES,
    cresset_lake::commands::EXAMPLES,
];

const GROUPS: &[(&str, &[&str])] = &[
    ("Try", &["trial"]),
    ("Find", &["list", "search", "lookup", "show", "object", "match", "report"]),
    ("Respond", &["inbox", "alert", "case", "sharing"]),
    ("Share", &["publish", "review", "withdraw", "subject", "policy", "transfer"]),
    ("Connect your tools", &["account", "connector", "blocklist", "reference"]),
    ("Operate", &["status", "doctor", "run", "hub", "peer", "roster", "log", "audit"]),
];

const NODE_EXAMPLES: &[&str] = &[
    "cresset trial events/ --country AT --partners LU,DE",
    "cresset trial --misp https://misp.cert.example --key-file misp.key --country AT --partners LU,DE",
    "cresset trial events/ --country AT --partners LU,DE --policy sharing.toml --to LU --once",
    "cresset hub init --consortium consortium.id",
    "cresset hub join INVITATION --recovery-key-out recovery.key",
    "cresset hub enrol request --consortium consortium.id --country AT --domain hub-at.example --endpoint hub-at.example:7443 \
         --evidence act.pdf --recovery-key-out recovery.key -o hub-at.request",
    "cresset hub enrol finish hub-at.welcome",
    "cresset hub enrol finish --desk desk.example:7480",
    "cresset hub enrol check-recovery-key recovery.key",
    "cresset hub config check",
    "cresset hub config feeds",
    "cresset run --config /etc/cresset/cresset.toml",
    "cresset run --gateway",
    "cresset hub migrate --to postgres",
    "cresset connector openapi > openapi.json",
    "cresset doctor",
    "cresset hub keys",
    "cresset hub keys --cbom > hub.cdx.json",
    "cresset hub backup /var/backups/cresset --keep 30d",
    "cresset hub backup /var/backups/cresset --verify",
    "cresset hub restore /var/backups/cresset --consortium consortium.id",
    "cresset hub recover --recovery-key recovery.key --welcome hub-at.welcome",
    "cresset hub recover --recovery-key recovery.key --new-token --request hub-at.request",
];
