//! `officer offer`: a new officer creates keys on their own machine and submits them to the current officers.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_crypto::Verifier;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::officer_offer::{OfferBody, OfficerOffer};
use cresset_protocol::membership::roster::Officer;
use serde_json::json;

use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::roster::describe_officer_keys;
use crate::{clock, files, keyholder, membership};

#[derive(Subcommand)]
pub(crate) enum OfficerCommand {
    /// Create your keys, and the file with which the officers add you.
    Offer(OfferArguments),
}

#[derive(Args)]
pub(crate) struct OfferArguments {
    /// Configuration of the new officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    consortium: String,
    /// Where to write the offer.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

pub(crate) fn create_officer_offer(command: &OfficerCommand) -> Result<CommandReport> {
    let OfficerCommand::Offer(arguments) = command;
    let consortium = membership::parse_or_read_consortium_id(&arguments.consortium)?;
    let holder = Keyholder::open(&arguments.officer)?;
    let officer = keyholder::ensure_officer_keys(&holder)?;
    let offer = sign(&holder, consortium, officer.clone())?;
    files::write(&arguments.out, &offer.to_bytes())?;
    let mut lines = vec![format!("`{}` offers these keys for 14 days:", officer.role)];
    let keys = describe_officer_keys(&officer);
    lines.extend(keys.iter().map(|key| format!("  {key}")));
    lines.push(format!("  written to {}", arguments.out.display()));
    lines.push("Read the digests to the officers over a second channel; they see them before they sign.".to_owned());
    Ok(CommandReport::new(lines, json!({ "role": officer.role, "keys": keys, "file": arguments.out })))
}

/// Signs an offer of the holder's own keys.
pub(crate) fn sign(holder: &Keyholder, consortium: ConsortiumId, officer: Officer) -> Result<OfficerOffer> {
    let body = OfferBody { consortium, officer, created: clock::now() };
    let signatures = keyholder::sign_as_officer(holder, &body.signing_bytes())?;
    let offer = body.sign_with(signatures);
    offer.check(&consortium, clock::now(), &Verifier)?;
    Ok(offer)
}
