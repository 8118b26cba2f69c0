//! Arguments of `cresset-pki roster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::roster::WIRE_VERSION;

use crate::membership::ChainArguments;

/// How long a new version is valid, unless the officers say otherwise.
pub(crate) const LIFE_DAYS: u64 = 365;

#[derive(Debug, Subcommand)]
pub(crate) enum RosterCommand {
    /// Propose the next version; writes an unsigned body.
    Next(Box<NextArguments>),
    /// Show what a proposal changes, and sign it.
    Sign(SignArguments),
    /// Add a proposal and its signatures to the roster file.
    Assemble(AssembleArguments),
    /// Show the members, suspensions and expiry of the newest version.
    Show(MembersArguments),
    /// Verify every version of a roster file.
    Verify(VerifyArguments),
    /// Show the changes between two versions.
    Diff(DiffArguments),
    /// Show every version: when, by whom, and what it changed.
    History(ShowArguments),
    /// Show the sharing groups; needs an officer's key.
    Groups(GroupsArguments),
    /// Sign a proposal with the root key, when too few officers are left.
    Endorse(EndorseArguments),
}

#[derive(Debug, Args)]
pub(crate) struct NextArguments {
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Admit the hub or associate of this request; needs its approvals.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) request: Vec<PathBuf>,
    /// An officer's approval or packet.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) approval: Vec<PathBuf>,
    /// Accept a hub's request to start a new log that continues its old one.
    #[arg(long, value_name = "FILE")]
    pub(crate) generation: Vec<PathBuf>,
    /// Accept a hub's request for new keys (from `cresset hub renew`).
    #[arg(long, value_name = "FILE")]
    pub(crate) renewal: Vec<PathBuf>,
    /// Replace the keys of a hub that has lost its token, at once (from `cresset hub recover --new-token`).
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery: Vec<PathBuf>,
    /// Time until new log keys take over (`72h`, `90m`). Every hub must have this version by then.
    #[arg(long, value_name = "DURATION", default_value = "168h")]
    pub(crate) changeover: jiff::SignedDuration,
    /// Remove a hub permanently.
    #[arg(long, value_name = "HUB")]
    pub(crate) remove: Vec<String>,
    /// Remove an associate (a member without a hub).
    #[arg(long, value_name = "NAME")]
    pub(crate) remove_associate: Vec<String>,
    /// Record that a hub has left (the file from `cresset hub leave`).
    #[arg(long, value_name = "FILE")]
    pub(crate) left: Vec<PathBuf>,
    /// Suspend a hub until it is reinstated.
    #[arg(long, value_name = "HUB")]
    pub(crate) suspend: Vec<String>,
    /// End a suspension.
    #[arg(long, value_name = "HUB")]
    pub(crate) reinstate: Vec<String>,
    /// Set a hub's roles: HUB=ROLE,ROLE
    #[arg(long, value_name = "HUB=ROLES")]
    pub(crate) roles: Vec<String>,
    /// Replace all endpoints of a hub: `HUB=HOST:PORT[@NETWORK],...`
    #[arg(long, value_name = "HUB=ENDPOINTS")]
    pub(crate) endpoints: Vec<String>,
    /// Change the jurisdiction that applies to a hub's relaying: HUB=COUNTRY
    #[arg(long, value_name = "HUB=COUNTRY")]
    pub(crate) jurisdiction: Vec<String>,
    /// Note that a hub was vetted, and when it is to be vetted again: HUB=YYYY-MM-DD
    #[arg(long, value_name = "HUB=DATE")]
    pub(crate) vetted: Vec<String>,
    /// Policy bundle to put in force at every hub: its file, or `none`.
    #[arg(long, value_name = "BUNDLE")]
    pub(crate) policy: Option<String>,
    /// Allow a country more than one active hub: "CC: reason".
    #[arg(long, value_name = "TEXT")]
    pub(crate) exception: Vec<String>,
    /// Raise the wire version that every hub must support. Other hubs are cut off; check `cresset status` first.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(i64::from(WIRE_VERSION)..=i64::from(WIRE_VERSION)))]
    pub(crate) wire_version: Option<u16>,
    /// Where hubs renew their certificates: `HOST:PORT[@NETWORK]` of `cresset-pki desk`, or `manual`.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) desk: Option<CertificateRenewal>,
    /// Replace the root key: the file from `cresset-pki root hand-over`.
    #[arg(long, value_name = "FILE")]
    pub(crate) new_root: Option<PathBuf>,
    /// Extend the validity of the roster, with no other change.
    #[arg(long)]
    pub(crate) renew: bool,
    /// Days for which the version is valid.
    #[arg(long, default_value_t = LIFE_DAYS)]
    pub(crate) days: u64,
    /// Configuration of an officer's key store; needed if sharing groups exist.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: Option<PathBuf>,
    /// Where to write the unsigned body.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
    #[command(flatten)]
    pub(crate) groups: GroupChanges,
    #[command(flatten)]
    pub(crate) officers: OfficerChanges,
    #[command(flatten)]
    pub(crate) partners: PartnerChanges,
}

#[derive(Debug, Args)]
pub(crate) struct SignArguments {
    /// The proposal: an unsigned body, or a packet that holds one.
    pub(crate) body: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: PathBuf,
    /// Too few officers are left: sign as an officer of the proposed version.
    #[arg(long)]
    pub(crate) rescue: bool,
    /// The digest that the operator of a hub with a new token read to you. With --yes, each takeover needs one.
    #[arg(long, value_name = "HEX")]
    pub(crate) recovery_digest: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Where to write the signature [default: beside the body].
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AssembleArguments {
    /// The body that was signed.
    pub(crate) body: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// An officer's signature or packet.
    #[arg(long, value_name = "FILE", required = true, num_args = 1..)]
    pub(crate) signature: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) rescue: RescueFiles,
    /// Where to write the new roster file.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArguments {
    /// Roster file, with all signed versions.
    pub(crate) roster: PathBuf,
    /// Consortium id. Without it, nothing checks that the roster is yours.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct MembersArguments {
    #[command(flatten)]
    pub(crate) chain: ShowArguments,
    /// An officer's suspension or reinstatement file. Those in the roster's directory are found automatically.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) suspension: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// Roster file, with all signed versions.
    pub(crate) roster: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: String,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Officers")]
pub(crate) struct OfficerChanges {
    /// Add an officer: the file from `cresset-pki officer offer`.
    #[arg(long, value_name = "FILE")]
    pub(crate) add_officer: Vec<PathBuf>,
    /// Replace an officer's keys with those in this file from `cresset-pki officer offer`.
    #[arg(long, value_name = "FILE")]
    pub(crate) replace_officer: Vec<PathBuf>,
    /// Remove an officer.
    #[arg(long, value_name = "ROLE")]
    pub(crate) remove_officer: Vec<String>,
    /// Number of officers who must sign later versions [default: unchanged].
    #[arg(long)]
    pub(crate) quorum: Option<u32>,
}

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Sharing groups")]
pub(crate) struct GroupChanges {
    /// Create a sharing group, or replace its members: NAME=HUB,HUB,...
    #[arg(long, value_name = "NAME=HUBS")]
    pub(crate) group: Vec<String>,
    /// Give a sharing group that `--group` creates the UUID of a sharing group in MISP.
    #[arg(long, value_name = "NAME=UUID")]
    pub(crate) group_uuid: Vec<String>,
    /// Rename a sharing group.
    #[arg(long, value_name = "OLD=NEW")]
    pub(crate) rename_group: Vec<String>,
    /// Give new hubs the CLEAR and GREEN objects released since DATE. With NAME: give new members that group's objects.
    #[arg(long, value_name = "[NAME=]DATE")]
    pub(crate) history_from: Vec<String>,
    /// Exclude hubs whose post-quantum keys are not on a token from a sharing group.
    #[arg(long, value_name = "NAME")]
    pub(crate) refuse_software_keys: Vec<String>,
    /// Allow hubs with software post-quantum keys in a sharing group again.
    #[arg(long, value_name = "NAME")]
    pub(crate) accept_software_keys: Vec<String>,
    /// Dissolve a sharing group.
    #[arg(long, value_name = "NAME")]
    pub(crate) dissolve: Vec<String>,
    /// Dissolve all sharing groups, when no remaining officer can read them.
    #[arg(long)]
    pub(crate) dissolve_unread: bool,
}

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Partners")]
pub(crate) struct PartnerChanges {
    /// Add another consortium as a partner, by the id that its `roster show` prints. It needs the next four options.
    #[arg(long, value_name = "NAME=ID")]
    pub(crate) partner: Vec<String>,
    /// Our hub that exchanges files with a partner. Without the role `bridge`, it is the isolated end of an air gap.
    #[arg(long, value_name = "NAME=HUB")]
    pub(crate) partner_hub: Vec<String>,
    /// The agreement with a partner. The roster lists its SHA-256.
    #[arg(long, value_name = "NAME=FILE")]
    pub(crate) agreement: Vec<String>,
    /// Strictest TLP label that may be transferred: clear, green or amber; over an air gap also amber+strict.
    #[arg(long, value_name = "NAME=TLP")]
    pub(crate) ceiling: Vec<String>,
    /// Last day (UTC) on which objects are transferred. Withdrawals continue afterwards.
    #[arg(long, value_name = "NAME=DATE")]
    pub(crate) until: Vec<String>,
    /// Accept files from only this hub of a partner: its hub id, or `any`.
    #[arg(long, value_name = "NAME=ID")]
    pub(crate) partner_sender: Vec<String>,
    /// Remove a partner. Withdrawals are no longer transferred, and imported objects stay. To stop only objects, set `--until`.
    #[arg(long, value_name = "NAME")]
    pub(crate) remove_partner: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArguments {
    #[command(flatten)]
    pub(crate) chain: ShowArguments,
    /// Show what an unsigned body would change, with its digest.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "to"])]
    pub(crate) body: Option<PathBuf>,
    /// Version to compare with [default: the one before `--to`].
    #[arg(long, value_name = "VERSION")]
    pub(crate) from: Option<u64>,
    /// Version to show the changes of [default: the newest].
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct GroupsArguments {
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct EndorseArguments {
    /// The proposal: an unsigned body, or a packet that holds one.
    pub(crate) body: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) root: PathBuf,
    /// Directory with the public files of the ceremony (root.pem).
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) ceremony: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Where to write the endorsement.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

// The root key's and the hubs' approvals, which authorise a roster when too few officers are left.
#[derive(Debug, Args)]
pub(crate) struct RescueFiles {
    /// The root key's endorsement, from `cresset-pki roster endorse`.
    #[arg(long, value_name = "FILE", requires = "consent")]
    pub(crate) endorsement: Option<PathBuf>,
    /// A hub's consent, from `cresset roster consent`.
    #[arg(long, value_name = "FILE", requires = "endorsement")]
    pub(crate) consent: Vec<PathBuf>,
}
