//! `cresset-pki root`: the steps of a replacement as single commands, for key holders without a working directory.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_protocol::codec;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::membership::root_key::HandoverFile;
use serde_json::json;

use super::{certificates, handover, review};
use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{consent, files, membership};

#[derive(Debug, Subcommand)]
pub(crate) enum RootCommand {
    /// Create a new root on another token, and offer it as the successor.
    Offer(RootArguments),
    /// Agree to the successor with the old root. The officers then decide.
    HandOver {
        /// The file from `cresset-pki root offer`.
        offer: PathBuf,
        #[command(flatten)]
        arguments: RootArguments,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RootArguments {
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of your root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
    /// Directory with the current root.pem and issuing.pem.
    #[arg(long, value_name = "DIRECTORY")]
    ceremony: PathBuf,
    /// Where to write the result.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

/// Runs one of the two steps that prepare replacing the consortium's root CA. First the holder of the new root key
/// writes an offer. Then the holder of the old one signs a handover to it. The change takes effect only when the
/// officers put that handover into the next version of the member list.
pub(crate) fn run_root_replacement_step(command: &RootCommand) -> Result<CommandReport> {
    // Both steps need the verified member lists, the present CA certificates, and the user's own root key.
    let (RootCommand::Offer(arguments) | RootCommand::HandOver { arguments, .. }) = command;
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let old = certificates::load_current(&chain, &arguments.ceremony)?;
    let holder = Keyholder::open(&arguments.root)?;

    match command {
        RootCommand::Offer(_) => {
            // The holder of the new root writes an offer of its keys.
            let new = handover::create_offer(&holder, &chain, &old)?;
            files::write(&arguments.out, &codec::encode(&new))?;

            let next = "read this digest to the holder of the old root, who runs `cresset-pki root hand-over FILE`";
            Ok(report_root_replacement_step("Offer of", &new, &arguments.out, next))
        }
        RootCommand::HandOver { offer, yes, .. } => {
            let new = read_and_confirm_offer(offer, &chain, &old, *yes)?;
            let signed = handover::sign(&holder, &chain, old, new.clone())?;
            files::write(&arguments.out, &codec::encode(&signed))?;

            let next = "an officer runs `cresset-pki roster next --new-root FILE`";
            Ok(report_root_replacement_step("Handover to", &new, &arguments.out, next))
        }
    }
}

/// Reads the offer of a new root, checks it against the `old` certificates, and has the old root's holder confirm it.
fn read_and_confirm_offer(
    path: &Path,
    chain: &RosterChain,
    old: &CaCertificates,
    skip_question: bool,
) -> Result<CaCertificates> {
    let Some(new) = review::parse_offer(&files::read(path, review::FILE_BYTES_MAX)?) else {
        return Err(PkiError::bad_value("offer from `cresset-pki root offer`", path.display()));
    };
    review::check_offer(chain, old, &new)?;

    // Anybody can make a valid offer, so the holder must compare its keys with the sender, by telephone say.
    eprintln!("Offer of a new root\n{}", review::describe_ca_keys(&new).join("\n"));
    consent::require_confirmation(handover::QUESTION, skip_question)?;
    Ok(new)
}

fn report_root_replacement_step(title: &str, new: &CaCertificates, out: &Path, next: &str) -> CommandReport {
    let key = review::fingerprint(&new.root);
    let lines = vec![
        format!("{title} the new root key {key}."),
        format!("  written to {}", out.display()),
        format!("Next: {next}."),
    ];
    CommandReport::new(lines, json!({ "key": key, "file": out }))
}

/// Reads the file that `root hand-over` wrote.
pub(crate) fn read_handover(path: &Path) -> Result<HandoverFile> {
    let handover = review::parse_handover(&files::read(path, review::FILE_BYTES_MAX)?);
    handover.ok_or_else(|| PkiError::bad_value("handover from `cresset-pki root hand-over`", path.display()))
}
