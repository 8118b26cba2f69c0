//! The command line of `cresset`: what can be asked, and where each question goes.

pub(crate) mod policy;

use std::path::PathBuf;
use std::process::ExitCode as ProcessExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use cresset_gateway::accounts::AccountKind;
use cresset_hub::duration;
use cresset_protocol::membership::roster::Endpoint;

use self::policy::PolicyCommand;
use crate::commands;
use crate::config::DEFAULT_PATH;
use crate::control::leaving::Hold;
use crate::control::recovery::GenerationReason;
use crate::control::renewal::KeyKind;
use crate::exit_code::ExitCode;
use crate::output::Output;
use crate::telemetry::{self, LogFormat};

/// Runs the command that the process was started with.
pub fn main() -> ProcessExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help goes to stdout with 0, a mistake to stderr with 2. Nobody is left to tell if that pipe is closed.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::Usage.into() } else { ExitCode::Ok.into() };
        }
    };
    telemetry::start(cli.log_format, cli.verbose);
    let output = Output { json: cli.json };
    if cli.version {
        commands::version::run(output);
        return ExitCode::Ok.into();
    }
    let Some(command) = &cli.command else {
        eprintln!("{}", Cli::command().render_help());
        return ExitCode::Usage.into();
    };
    match commands::run(command, &cli.config, output) {
        Ok(code) => code.into(),
        Err(error) => {
            error.print();
            error.exit_code().into()
        }
    }
}

/// A hub: share cyber threat intelligence with the hubs of your consortium.
#[derive(Debug, Parser)]
#[command(name = "cresset", about, disable_version_flag = true, max_term_width = 100)]
pub(crate) struct Cli {
    /// Configuration file.
    #[arg(long, global = true, value_name = "FILE", default_value = DEFAULT_PATH)]
    pub(crate) config: PathBuf,
    /// Print one JSON document instead of text.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// How log lines look; people at a terminal get text, everything else JSON.
    #[arg(long, global = true, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<LogFormat>,
    /// Log more; twice for everything.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print the versions of program, protocol, store and suite.
    #[arg(long, short = 'V')]
    pub(crate) version: bool,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write a commented configuration and make the data directory.
    Init(InitArguments),
    /// Join a consortium.
    #[command(subcommand)]
    Enrol(EnrolCommand),
    /// Run the hub.
    Run,
    /// Keep a token's module away from the hub's own process. The hub starts this itself.
    #[command(hide = true)]
    Signer,
    /// Share a document, or see with --dry-run what would be shared with whom.
    Publish(PublishArguments),
    /// Plans of a release: what one would do, and a second person's approval.
    #[command(subcommand)]
    Plan(PlanCommand),
    /// What waits for a person: objects of other hubs that were not taken, and own units that nobody gets yet.
    #[command(subcommand)]
    Review(ReviewCommand),
    /// What is held only because it is unlabelled or unclear, by source, with a request to send.
    Held,
    /// Say how the labels of a document are read, element by element. Needs no running hub.
    Marking(MarkingArguments),
    /// Find out which objects brought a value (an address, a network, a domain, a URL, a hash), in any spelling.
    Search(SearchArguments),
    /// Show an object: its units, its native form, where it stands.
    Show(ShowArguments),
    /// Read a log: this hub's own, or the mirror of another's; look for damage.
    Log(LogArguments),
    /// The other hubs: connection, mirror, lag.
    Peers,
    /// Have nothing to do with another hub, at once and until further notice.
    #[command(subcommand)]
    Peer(PeerCommand),
    /// Stop everything that this hub gives out, at once and until further notice.
    #[command(subcommand)]
    Release(ReleaseCommand),
    /// What this hub released to another, by marking and personal data: for the day on which that one is compromised.
    Impact(ImpactArguments),
    /// Whom to call at each hub, at any hour.
    Contacts(ContactsArguments),
    /// Leave the consortium for good: destroy what this hub holds of others, say so in its log, and end the log.
    Leave(LeaveArguments),
    /// The rules that decide what this hub releases: write them, put them in force, see what they decided and why.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// What people ordered here that only people may decide: who, when and why.
    Orders,
    /// How this hub is doing.
    Status,
    /// Who may call the national side: MISP servers, scripts and persons behind this hub.
    #[command(subcommand)]
    Account(AccountCommand),
    /// MISP servers that this hub exchanges events with: what their organisations publish, and what they may see.
    #[command(subcommand)]
    Misp(MispCommand),
    /// Events that accounts of the national side handed in for you to publish or refuse.
    #[command(subcommand)]
    Contribution(ContributionCommand),
    /// Print the description of the national side's API, for other programs (OpenAPI 3.1).
    Openapi,
    /// The roster of members.
    #[command(subcommand)]
    Roster(RosterCommand),
    /// The issuing CA's list of revoked certificates.
    #[command(subcommand)]
    Crl(CrlCommand),
    /// Logs that signed two histories, with the proof that anybody can verify.
    Evidence(EvidenceArguments),
    /// The start-up gate, which keeps a restored hub from forking its log.
    #[command(subcommand)]
    Gate(GateCommand),
    /// Ask the officers for the next generation of this hub's log, after it was lost or forked.
    NextGeneration(NextGenerationArguments),
    /// Ask the officers for new keys and a new certificate.
    Renew(RenewArguments),
    /// Bring a hub back whose data directory is gone: its log from peers, private openings from backups.
    Recover(RecoverArguments),
    /// Write an audit bundle into a new directory.
    Export(ExportArguments),
    /// Back the hub up, also while it runs; later backups in the same directory add only what is new.
    Backup(BackupArguments),
    /// Bring a backup back into an empty data directory: objects, accounts and wrapped keys.
    Restore(RestoreArguments),
    /// Check token, clock, disk, ports, roster and daemon, and say what to do.
    Doctor,
    /// The configuration file.
    #[command(subcommand)]
    Config(ConfigCommand),
}

#[derive(Debug, Args)]
pub(crate) struct InitArguments {
    /// Consortium id, from out of band: hexadecimal, digits, or a file with it.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum EnrolCommand {
    /// Make the hub's keys on its token and write the request for the officers.
    Request(EnrolRequestArguments),
    /// Take in the welcome bundle that the officers sent back.
    Finish(EnrolFinishArguments),
}

#[derive(Debug, Args)]
pub(crate) struct EnrolRequestArguments {
    /// Member State, two letters.
    #[arg(long)]
    pub(crate) country: String,
    /// Whose law governs relaying; the country if absent.
    #[arg(long, value_name = "COUNTRY")]
    pub(crate) jurisdiction: Option<String>,
    /// DNS name of the hub.
    #[arg(long)]
    pub(crate) domain: String,
    /// Where other hubs reach it; repeatable. NETWORK is `internet` if absent.
    #[arg(long, value_name = "HOST:PORT[@NETWORK]")]
    pub(crate) endpoint: Vec<Endpoint>,
    /// The act that designated the hub; only its SHA-256 is sent.
    #[arg(long, value_name = "FILE")]
    pub(crate) evidence: PathBuf,
    /// Where to write the recovery key. Keep that file offline; the hub does not need it.
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_key_out: PathBuf,
    /// Roster chain of the consortium, to check its id and that the request fits.
    #[arg(long, value_name = "FILE")]
    pub(crate) founding: Option<PathBuf>,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct EnrolFinishArguments {
    /// Welcome bundle.
    pub(crate) welcome: PathBuf,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct PublishArguments {
    #[command(subcommand)]
    pub(crate) command: Option<PublishCommand>,
    /// MISP events as JSON or JSON Lines, also gzipped; a folder stands for such files in it; `-` reads standard input.
    #[arg(required = true)]
    pub(crate) file: Vec<PathBuf>,
    /// TLP for events that have none: clear, green, amber, amber+strict, red. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "TLP")]
    pub(crate) label: Option<String>,
    /// Replace a narrower MISP distribution of your own events: connected, all. Never changes a label; recorded for the auditor.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) distribution: Option<String>,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// Hubs by country, domain or id, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// Give GREEN and CLEAR to the addressed hubs only.
    #[arg(long)]
    pub(crate) only: bool,
    /// Urgent is signed at once and travels inline.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
    /// Let it wait for so long (90s, 5m, 24h) before it goes out; 0 for not at all. `cresset publish undo` takes it back.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    pub(crate) hold: Option<u64>,
    /// Release exactly this plan, or nothing.
    #[arg(long, value_name = "PLAN", conflicts_with_all = ["group", "to", "only", "lane", "dry_run", "label", "distribution"])]
    pub(crate) plan: Option<PathBuf>,
    /// Decide and explain, release nothing.
    #[arg(long, conflicts_with = "hold")]
    pub(crate) dry_run: bool,
    /// Decide as if these were this hub's own policies: a directory with *.cedar files, or one such file.
    #[arg(long, value_name = "POLICIES", requires = "dry_run", conflicts_with = "plan_out")]
    pub(crate) policy: Option<PathBuf>,
    /// Also write the plan into a file, for approval and for --plan.
    #[arg(long, value_name = "PLAN", requires = "dry_run")]
    pub(crate) plan_out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PublishCommand {
    /// Publishes that can still be taken back, and those that did not go out.
    Waiting,
    /// Take one back before it goes out.
    Undo(UndoArguments),
}

#[derive(Debug, Args)]
pub(crate) struct UndoArguments {
    /// Its number in `cresset publish waiting`.
    pub(crate) id: u64,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PlanCommand {
    /// Say in words what a plan releases, and who approved it.
    Show(PlanShowArguments),
    /// Approve a plan, as somebody else than who publishes it.
    Approve(PlanApproveArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PlanShowArguments {
    /// What `cresset publish --dry-run --plan-out` wrote.
    pub(crate) plan: PathBuf,
    /// The document: is it the one that the plan was made for, and would it still go out like this?
    pub(crate) file: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PlanApproveArguments {
    /// What `cresset publish --dry-run --plan-out` wrote.
    pub(crate) plan: PathBuf,
    /// The document, as you have read it.
    #[arg(required = true)]
    pub(crate) file: Vec<PathBuf>,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReviewCommand {
    /// Everything that waits, oldest first.
    List,
    /// One thing that waits: why, its units, and what you can do.
    Show(CaseArguments),
    /// Take another hub's object as it is.
    Release(CaseOrderArguments),
    /// Destroy another hub's object, or leave own units unreleased.
    Drop(CaseOrderArguments),
    /// Say what is open about an own object; its next version is published at once.
    Answer(ReviewAnswerArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CaseArguments {
    /// Its number in `cresset review list`.
    pub(crate) id: u64,
}

#[derive(Debug, Args)]
pub(crate) struct CaseOrderArguments {
    /// Its number in `cresset review list`.
    pub(crate) id: u64,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("answer").required(true).multiple(true).args(["label", "role", "distribution"]))]
pub(crate) struct ReviewAnswerArguments {
    /// Its number in `cresset review list`.
    pub(crate) id: u64,
    /// How it is marked, where no label says so or one cannot be read: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    pub(crate) label: Option<String>,
    /// MISP distribution in place of the one that holds your own file: connected, all.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) distribution: Option<String>,
    /// Whose identifiers they are: attacker, victim, bystander.
    #[arg(long, conflicts_with = "label")]
    pub(crate) role: Option<String>,
    /// Which units the role is about; all that ask, if absent.
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "role")]
    pub(crate) units: Vec<u32>,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
    /// Write the corrected document instead of publishing it.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LaneArgument {
    /// Signed at once.
    Urgent,
    /// Signed within about a second.
    Normal,
}

#[derive(Debug, Args)]
pub(crate) struct MarkingArguments {
    /// MISP event, STIX bundle, CSAF advisory, IntelMQ events or IEP policy as JSON; `-` reads standard input.
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct SearchArguments {
    /// The values. `198.51.100.0/24` finds the addresses in it, `*.evil.example` the names below.
    #[arg(value_name = "VALUE", required_unless_present = "file")]
    pub(crate) values: Vec<String>,
    /// Also look for each line of this file, `-` for standard input.
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// At most this many objects for each value.
    #[arg(long)]
    pub(crate) limit: Option<usize>,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArguments {
    /// UUID of the object.
    pub(crate) uuid: String,
    /// Wait this long for it to come from another hub, 300 at most.
    #[arg(long, value_name = "SECONDS")]
    pub(crate) wait: Option<u64>,
    /// Also write a proof file (C2SP tlog-proof) that its leaf is in its owner's log.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct LogArguments {
    #[command(subcommand)]
    pub(crate) command: Option<LogCommand>,
    /// Country, domain or origin of the log; this hub's own if absent.
    pub(crate) origin: Option<String>,
    /// First index; the newest leaves if absent.
    #[arg(long, value_name = "N")]
    pub(crate) from: Option<u64>,
    /// At most this many leaves.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Look through everything that is stored and say what is damaged.
    Fsck(FsckArguments),
    /// Write a log as static files (layout of C2SP tlog-tiles, no Ed25519 signature) for a web server; again into the same
    /// directory adds what is new. One log per directory.
    ExportTiles(ExportTilesArguments),
    /// Write a proof file (layout of C2SP tlog-proof, no Ed25519 signature) for one leaf.
    Prove(ProveArguments),
}

#[derive(Debug, Args)]
pub(crate) struct FsckArguments {
    /// Mend what can be mended; the node must be stopped. When it runs again it fetches what peers have; what only a backup
    /// has is listed.
    #[arg(long)]
    pub(crate) repair: bool,
    /// Give up the objects and drafts that cannot be decrypted, so that the hub stops reporting them. Try a backup first.
    #[arg(long, requires = "repair")]
    pub(crate) discard_unreadable: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ExportTilesArguments {
    /// Where to write the files.
    pub(crate) directory: PathBuf,
    /// Country, domain or origin of the log; this hub's own if absent.
    #[arg(long, value_name = "LOG")]
    pub(crate) log: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ProveArguments {
    /// Index of the leaf.
    pub(crate) index: u64,
    /// Country, domain or origin of the log; this hub's own if absent.
    #[arg(long, value_name = "LOG")]
    pub(crate) log: Option<String>,
    /// Where to write the proof; standard output if absent.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContributionCommand {
    /// Everything that waits, oldest first.
    List,
    /// What is in one.
    Show(ContributionShowArguments),
    /// Publish one, under the same rules as `cresset publish`.
    Publish(ContributionPublishArguments),
    /// Refuse one. Its author reads the reason.
    Refuse(ContributionRefuseArguments),
}

#[derive(Debug, Args)]
pub(crate) struct ContributionShowArguments {
    /// Its number in `cresset contribution list`.
    pub(crate) id: u64,
    /// Also write its document into a file, for example for a plan that a second person approves.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ContributionPublishArguments {
    /// Its number in `cresset contribution list`.
    pub(crate) id: u64,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// Hubs by country, domain or id, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// Decide and explain, release nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ContributionRefuseArguments {
    /// Its number in `cresset contribution list`.
    pub(crate) id: u64,
    /// Why; its author reads it.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    /// Add an account and print its key, once.
    Add(AccountAddArguments),
    /// All accounts, and what each may see.
    List,
    /// Give an account a new key; the ones before count for two more weeks.
    Key(AccountKeyArguments),
    /// Refuse its calls from now on.
    Disable(AccountArguments),
    /// Take its calls again.
    Enable(AccountArguments),
    /// Forget it, its name and keys included.
    Remove(AccountArguments),
}

#[derive(Debug, Args)]
pub(crate) struct AccountAddArguments {
    /// Name of the person or system.
    pub(crate) name: String,
    /// What it stands for.
    #[arg(long, value_enum)]
    pub(crate) kind: AccountKind,
    /// Name of its organisation.
    #[arg(long, value_name = "NAME")]
    pub(crate) organisation: String,
    /// UUID that its organisation has in MISP; made here if absent.
    #[arg(long, value_name = "UUID")]
    pub(crate) organisation_uuid: Option<String>,
    /// Sector under NIS2, for example `energy`.
    #[arg(long)]
    pub(crate) sector: Option<String>,
    /// Its organisation is a public body.
    #[arg(long)]
    pub(crate) public_body: bool,
    /// A constituent with a need to know of TLP:AMBER.
    #[arg(long)]
    pub(crate) need_to_know: bool,
    /// A person who is cleared for TLP:RED; readings are logged.
    #[arg(long)]
    pub(crate) cleared: bool,
    /// Sharing groups whose content reaches it, by name or id.
    #[arg(long, value_name = "GROUP,..", value_delimiter = ',')]
    pub(crate) group: Vec<String>,
    /// Publish what it hands in, as this hub; own organisation only.
    #[arg(long)]
    pub(crate) publishes: bool,
    /// Take events from it that an operator publishes or refuses: `cresset contribution list`.
    #[arg(long)]
    pub(crate) contributes: bool,
    /// Let it look after the accounts of its organisation, over HTTPS; constituents only.
    #[arg(long)]
    pub(crate) administers: bool,
    /// Who it is to the identity provider in [national.oidc]: its tokens then count like the key.
    #[arg(long)]
    pub(crate) subject: Option<String>,
    /// The key is good for reading only.
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Client certificate in PEM, instead of or beside the key.
    #[arg(long, value_name = "FILE")]
    pub(crate) certificate: Option<PathBuf>,
    /// Days that the key counts.
    #[arg(long, default_value_t = 365)]
    pub(crate) days: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AccountKeyArguments {
    /// Its id, from `account list`.
    pub(crate) account: String,
    /// Days that the key counts.
    #[arg(long, default_value_t = 365)]
    pub(crate) days: u64,
    /// End the keys before at once: one of them is lost.
    #[arg(long)]
    pub(crate) at_once: bool,
    /// The new key is good for reading only.
    #[arg(long)]
    pub(crate) read_only: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AccountArguments {
    /// Its id, from `account list`.
    pub(crate) account: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MispCommand {
    /// The servers of the configuration.
    List,
    /// Ask a server who it is, what this hub may do there, and whom it tells.
    Test(MispArguments),
    /// Publish now what its organisations published.
    Pull(MispArguments),
    /// Give it now what this hub's organisation may see.
    Push(MispArguments),
    /// What became of its events, one by one where somebody may have to do something.
    Status(MispArguments),
    /// Take back from the other hubs what an event said that was deleted on the server.
    Withdraw(MispWithdrawArguments),
}

#[derive(Debug, Args)]
pub(crate) struct MispArguments {
    /// Its name in the configuration.
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct MispWithdrawArguments {
    #[command(flatten)]
    pub(crate) server: MispArguments,
    /// UUID of the event.
    pub(crate) event: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RosterCommand {
    /// Put the newer versions of a roster chain file in force, or an officer's suspension, here and at every hub. Also takes the
    /// policy bundle that a roster names.
    Import(RosterImportArguments),
    /// Agree in this hub's log to a version that no quorum of officers is left to sign.
    Consent(RosterConsentArguments),
}

#[derive(Debug, Args)]
pub(crate) struct RosterConsentArguments {
    /// Unsigned body, from the new officers. `cresset-pki roster diff --body` says what it changes.
    pub(crate) body: PathBuf,
    /// Its digest, over a second channel.
    #[arg(long, value_name = "HEX")]
    pub(crate) digest: String,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RosterImportArguments {
    /// Roster chain file, or what `cresset-pki suspend`, `reinstate` or `policy bundle` wrote.
    pub(crate) file: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CrlCommand {
    /// Refuse the certificates that a list names, until a newer roster lists their keys all the same.
    Import(CrlImportArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CrlImportArguments {
    /// Revocation list, PEM or DER.
    pub(crate) file: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PeerCommand {
    /// Close its connections and refuse new ones; grant and send it nothing. Its log is still mirrored through others.
    Block(PeerOrderArguments),
    /// Deal with it again.
    Unblock(PeerOrderArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PeerOrderArguments {
    /// Country, domain or hub id.
    pub(crate) hub: String,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct ImpactArguments {
    /// Country, domain or hub id.
    pub(crate) hub: String,
    /// A day (2026-12-01) or a moment (2026-12-01T08:00:00Z), in UTC.
    #[arg(long, value_name = "DATE", value_parser = commands::moment)]
    pub(crate) since: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct ContactsArguments {
    #[command(subcommand)]
    pub(crate) command: Option<ContactsCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContactsCommand {
    /// Tell all other hubs whom to call at this one; replaces everything stated before.
    State(ContactsStateArguments),
    /// Say that this hub's contacts are still right.
    Renew,
    /// Destroy this hub's contacts, here and at every other hub.
    Erase,
    /// Encrypt all contacts to a member without a log whose role may read them.
    Copy(ContactsCopyArguments),
}

#[derive(Debug, Args)]
pub(crate) struct ContactsStateArguments {
    /// TOML file with a `[[contact]]` for each person or desk.
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ContactsCopyArguments {
    /// Name of the associate in the roster.
    #[arg(long, value_name = "NAME")]
    pub(crate) to: String,
    /// Where to write the file.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReleaseCommand {
    /// Refuse publishes, and hand out no content of this hub. Receiving goes on.
    Stop(ReleaseOrderArguments),
    /// Release again.
    Start(ReleaseOrderArguments),
}

#[derive(Debug, Args)]
pub(crate) struct ReleaseOrderArguments {
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct LeaveArguments {
    /// Say what would happen, and change nothing.
    #[arg(long, required_unless_present = "confirm", conflicts_with = "confirm")]
    pub(crate) dry_run: bool,
    /// Do it. Takes this hub's domain, so that nobody leaves by mistake: there is no way back.
    #[arg(long, value_name = "DOMAIN", requires = "reason")]
    pub(crate) confirm: Option<String>,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Keep an object of another hub on a legal ground, which the log states; repeatable.
    #[arg(long, value_name = "UUID=GROUND", value_parser = hold)]
    pub(crate) hold: Vec<Hold>,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

fn hold(text: &str) -> Result<Hold, &'static str> {
    let (object, ground) = text.split_once('=').ok_or("it takes an object and the ground: UUID=GROUND")?;
    Ok(Hold { object: object.to_owned(), ground: ground.to_owned() })
}

#[derive(Debug, Subcommand)]
pub(crate) enum GateCommand {
    /// Let the hub sign although too few hubs confirm its newest head. Takes two people: two Unix users, within ten minutes.
    Open(GateOpenArguments),
}

#[derive(Debug, Args)]
pub(crate) struct GateOpenArguments {
    /// Why this disk surely holds the newest state; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct NextGenerationArguments {
    /// Why the current one cannot go on.
    #[arg(long, value_enum)]
    pub(crate) reason: GenerationReason,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RenewArguments {
    /// Keep all keys: a new certificate is enough.
    #[arg(long, conflicts_with_all = ["at_once", "keys"])]
    pub(crate) certificate_only: bool,
    /// Which keys to change.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [KeyKind::Log, KeyKind::Encryption])]
    pub(crate) keys: Vec<KeyKind>,
    /// Let the next encryption key begin as soon as the officers list it, not when the current one's time is over.
    #[arg(long)]
    pub(crate) at_once: bool,
    /// Where to write the new encryption keys, encrypted to the recovery key, and the wrapped `software_keys`. Keep that file with the recovery file.
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_out: Option<PathBuf>,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// The file that `enrol request` wrote with --recovery-key-out.
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_key: PathBuf,
    /// Only write a request for a new welcome bundle, where the one at hand is too old.
    #[arg(long, value_name = "FILE")]
    pub(crate) request: Option<PathBuf>,
    /// What `renew` wrote with --recovery-out since then; repeatable.
    #[arg(long, value_name = "FILE")]
    pub(crate) supplement: Vec<PathBuf>,
    /// Welcome bundle of the officers, if roster and certificates are gone too, or older than the keys.
    #[arg(long, value_name = "FILE")]
    pub(crate) welcome: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct EvidenceArguments {
    /// Write each proof as a file for `cresset-audit evidence verify` into this directory.
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) write: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// Directory that does not exist yet; the daemon writes it.
    pub(crate) directory: PathBuf,
    /// Export the private records of this earlier generation of the hub's log instead of the current one.
    #[arg(long, value_name = "NUMBER")]
    pub(crate) generation: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// Directory for backups, best on another disk.
    pub(crate) directory: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// Directory with backups.
    pub(crate) directory: PathBuf,
    /// Which of them; the newest if absent.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The consortium id, or a file with it, where the data directory does not hold it any more.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check the configuration file and print what it comes to.
    Check,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_coherent() {
        Cli::command().debug_assert();
    }
}
