//! Arguments of `cresset-pki roster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_protocol::membership::roster::WIRE_VERSIONS;

use crate::membership::ChainArguments;

#[derive(Debug, Subcommand)]
pub(crate) enum RosterCommand {
    /// Write the body of the next version.
    Next(Box<NextArguments>),
    /// Sign a body as an officer, after showing what changes.
    Sign(SignArguments),
    /// Add a signed body to the chain.
    Assemble(AssembleArguments),
    /// Show the newest version.
    Show(ShowArguments),
    /// Verify a chain from version 0.
    Verify(VerifyArguments),
    /// Show what one version changed, or several.
    Diff(DiffArguments),
    /// Show every version: when, by whom, and what it changed.
    History(ShowArguments),
    /// Show the sharing groups, which officers and members alone can read.
    Groups(GroupsArguments),
    /// Agree with the root key to a version for which the quorum is lost.
    Endorse(EndorseArguments),
}

#[derive(Debug, Args)]
pub(crate) struct NextArguments {
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Admit the hub or associate of this request; needs its approvals.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) request: Vec<PathBuf>,
    /// An officer's approval of any of the requests.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) approval: Vec<PathBuf>,
    /// List the next log generation that this request of an enrolled hub asks for.
    #[arg(long, value_name = "FILE")]
    pub(crate) generation: Vec<PathBuf>,
    /// List the new keys that this request of an enrolled hub asks for.
    #[arg(long, value_name = "FILE")]
    pub(crate) renewal: Vec<PathBuf>,
    /// When new log keys take over, counted from now (`72h`, `90m`). Officers sign and every hub gets the version before.
    #[arg(long, value_name = "DURATION", default_value = "168h")]
    pub(crate) changeover: jiff::SignedDuration,
    /// Remove a hub for good.
    #[arg(long, value_name = "HUB")]
    pub(crate) remove: Vec<String>,
    /// Remove an associate, a member without a log.
    #[arg(long, value_name = "NAME")]
    pub(crate) remove_associate: Vec<String>,
    /// List a hub as gone that has left in order: the file of `cresset leave`.
    #[arg(long, value_name = "FILE")]
    pub(crate) left: Vec<PathBuf>,
    /// Suspend a hub until it is reinstated.
    #[arg(long, value_name = "HUB")]
    pub(crate) suspend: Vec<String>,
    /// End a suspension.
    #[arg(long, value_name = "HUB")]
    pub(crate) reinstate: Vec<String>,
    #[command(flatten)]
    pub(crate) groups: GroupChanges,
    #[command(flatten)]
    pub(crate) officers: OfficerChanges,
    /// Set a hub's roles: HUB=ROLE,ROLE
    #[arg(long, value_name = "HUB=ROLES")]
    pub(crate) roles: Vec<String>,
    /// Say anew where other hubs reach a hub: `HUB=HOST:PORT[@NETWORK],...` (all of its endpoints).
    #[arg(long, value_name = "HUB=ENDPOINTS")]
    pub(crate) endpoints: Vec<String>,
    /// Change whose law governs relaying through a hub: HUB=COUNTRY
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
    /// Set the wire version that every hub must speak. Hubs that do not are cut off: `cresset status` names them beforehand.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(WIRE_VERSIONS.max)))]
    pub(crate) wire_version: Option<u16>,
    /// Extend the life of the roster without any other change.
    #[arg(long)]
    pub(crate) renew: bool,
    /// Life of the version in days.
    #[arg(long, default_value_t = 365)]
    pub(crate) days: u64,
    /// Configuration of an officer's key store; opens group documents.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: Option<PathBuf>,
    /// Where to write the unsigned body.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct SignArguments {
    /// Unsigned body.
    pub(crate) body: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: PathBuf,
    /// The quorum is lost: sign as an officer whom this very version seats.
    #[arg(long)]
    pub(crate) rescue: bool,
    /// Do not ask.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Where to write the signature; beside the body if absent.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AssembleArguments {
    /// The body that was signed.
    pub(crate) body: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// An officer's signature.
    #[arg(long, value_name = "FILE", required = true, num_args = 1..)]
    pub(crate) signature: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) rescue: RescueFiles,
    /// Where to write the longer chain.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArguments {
    /// Roster chain file.
    pub(crate) roster: PathBuf,
    /// Consortium id; without it the chain is only shown to be consistent in itself.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// Roster chain file.
    pub(crate) roster: PathBuf,
    /// Consortium id, from out of band: hexadecimal, digits, or a file with it.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: String,
}

#[derive(Debug, Args)]
pub(crate) struct OfficerChanges {
    /// Give a new officer a seat: the file of `cresset-pki officer offer`.
    #[arg(long, value_name = "FILE")]
    pub(crate) add_officer: Vec<PathBuf>,
    /// Give an officer with a seat the keys of this offer.
    #[arg(long, value_name = "FILE")]
    pub(crate) replace_officer: Vec<PathBuf>,
    /// Take an officer's seat.
    #[arg(long, value_name = "ROLE")]
    pub(crate) remove_officer: Vec<String>,
    /// Officers whose signatures make later versions valid; as before if absent.
    #[arg(long)]
    pub(crate) quorum: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct GroupChanges {
    /// Create a sharing group, or give one other members: NAME=HUB,HUB,...
    #[arg(long, value_name = "NAME=HUBS")]
    pub(crate) group: Vec<String>,
    /// Give a sharing group that `--group` creates the UUID of a sharing group in MISP.
    #[arg(long, value_name = "NAME=UUID")]
    pub(crate) group_uuid: Vec<String>,
    /// Rename a sharing group.
    #[arg(long, value_name = "OLD=NEW")]
    pub(crate) rename_group: Vec<String>,
    /// From when on members may ask for a group's history: a date.
    #[arg(long, value_name = "NAME=DATE")]
    pub(crate) history_from: Vec<String>,
    /// Let a sharing group refuse hubs whose post-quantum keys live in software.
    #[arg(long, value_name = "NAME")]
    pub(crate) refuse_software_keys: Vec<String>,
    /// Let a sharing group take in such hubs again.
    #[arg(long, value_name = "NAME")]
    pub(crate) accept_software_keys: Vec<String>,
    /// Dissolve a sharing group.
    #[arg(long, value_name = "NAME")]
    pub(crate) dissolve: Vec<String>,
    /// Dissolve all sharing groups unread: the way out where no officer is left who can read them.
    #[arg(long)]
    pub(crate) dissolve_unread: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArguments {
    #[command(flatten)]
    pub(crate) chain: ShowArguments,
    /// Show what an unsigned body would change, with its digest.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "to"])]
    pub(crate) body: Option<PathBuf>,
    /// Version to compare with; the one before `--to` if absent.
    #[arg(long, value_name = "VERSION")]
    pub(crate) from: Option<u64>,
    /// Version to show the changes of; the newest if absent.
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
    /// Unsigned body.
    pub(crate) body: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) root: PathBuf,
    /// Directory with the public files of the ceremony (root.pem).
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) ceremony: PathBuf,
    /// Do not ask.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Where to write the endorsement.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

/// What stands in for a lost quorum.
#[derive(Debug, Args)]
pub(crate) struct RescueFiles {
    /// The root key's agreement, of `cresset-pki roster endorse`.
    #[arg(long, value_name = "FILE", requires = "consent")]
    pub(crate) endorsement: Option<PathBuf>,
    /// A hub's agreement, of `cresset roster consent`.
    #[arg(long, value_name = "FILE", requires = "endorsement")]
    pub(crate) consent: Vec<PathBuf>,
}
