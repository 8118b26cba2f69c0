//! Arguments of `cresset-pki ceremony`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use cresset_protocol::membership::extensions::CertificateRenewal;

#[derive(Debug, Subcommand)]
pub(crate) enum CeremonyCommand {
    /// Run the whole ceremony on one machine that has all tokens.
    Found(FoundArguments),
    /// Create the keys of an officer or of the issuing CA.
    Keys(KeysArguments),
    /// Create the root's key, certify the issuing CA, and write version 0 of the roster.
    Draft(DraftArguments),
    /// Show version 0 of the roster, and sign it.
    Sign(SignArguments),
    /// Show which key holder must do the next ceremony step.
    Status(FolderArguments),
    /// Write roster, certificates and transcript, after all officers have signed.
    Finish(FolderArguments),
    /// Verify a ceremony from its transcript.
    Verify(VerifyArguments),
    /// Show a consortium id as digits and as a QR code.
    Id(IdArguments),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("terms").required(true).args(["plan", "name"])))]
pub(crate) struct FoundArguments {
    /// Plan file with name, officers, quorum, days and wire version.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["quorum", "days", "wire_version"])]
    pub(super) plan: Option<PathBuf>,
    /// Name of the consortium, if there is no plan file.
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(super) root: PathBuf,
    /// Configuration of the issuing CA's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(super) issuing: PathBuf,
    /// Configuration of an officer's key store; once per officer.
    #[arg(long, value_name = "CONFIG", required = true)]
    pub(super) officer: Vec<PathBuf>,
    /// Number of officers who must sign a roster [default: a majority].
    #[arg(long)]
    pub(super) quorum: Option<u32>,
    /// Days for which roster version 0 is valid.
    #[arg(long, default_value_t = 365)]
    pub(super) days: u64,
    /// Wire version that every hub must support [default: 3].
    #[arg(long, value_name = "N")]
    pub(super) wire_version: Option<u16>,
    /// Address at which hubs will renew their certificates, or `manual`.
    #[arg(long, value_name = "HOST:PORT|manual")]
    pub(super) desk: Option<CertificateRenewal>,
    /// New directory for the public files, or the directory of the interrupted ceremony.
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct FolderArguments {
    /// Ceremony directory, containing `plan.toml`.
    #[arg(value_name = "DIRECTORY")]
    pub(super) folder: PathBuf,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("holder").required(true).args(["officer", "issuing"])))]
pub(crate) struct KeysArguments {
    /// Ceremony directory, containing `plan.toml`.
    #[arg(value_name = "DIRECTORY")]
    pub(super) folder: PathBuf,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(super) officer: Option<PathBuf>,
    /// Configuration of the issuing CA's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(super) issuing: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct DraftArguments {
    /// Ceremony directory.
    #[arg(value_name = "DIRECTORY")]
    pub(super) folder: PathBuf,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(super) root: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct SignArguments {
    /// Ceremony directory.
    #[arg(value_name = "DIRECTORY")]
    pub(super) folder: PathBuf,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(super) officer: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// Transcript of the ceremony.
    pub(super) transcript: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    pub(super) consortium: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct IdArguments {
    /// Consortium id: hexadecimal, digits, or a file with it.
    #[arg(value_name = "ID")]
    pub(super) consortium: String,
}
