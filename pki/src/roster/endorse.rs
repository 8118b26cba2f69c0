//! `roster endorse`: the root key endorses a version after the quorum is lost. More than half of the active hubs must also consent
//! in their logs.

use std::path::PathBuf;

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::rescue::{RootEndorsement, rescue_signing_bytes};
use cresset_protocol::membership::root_key::EndorsementFile;
use serde_json::json;
use x509_cert::der::Encode;

use super::{changes, sign};
use crate::authority::ROOT_KEY;
use crate::ceremony::ROOT_FILE;
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::officer::SigningJournal;
use crate::report::CommandReport;
use crate::{clock, consent, files, packet, root, root_ml_dsa};

#[derive(Args)]
pub(crate) struct EndorseArguments {
    /// The proposal: an unsigned body, or a packet that holds one.
    body: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
    /// Directory with the public files of the ceremony (root.pem).
    #[arg(long, value_name = "DIRECTORY")]
    ceremony: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Where to write the endorsement.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

/// The root key holder's part in an emergency. A new version of the member list (roster) normally needs a quorum of
/// officers. If too many have lost their keys, the root key and a majority of the hubs can authorise it instead, if
/// every officer that it lists signs too. This shows the proposal, asks for confirmation, and writes the root's
/// signature to a file.
pub(super) fn review_and_endorse_roster(arguments: &EndorseArguments) -> Result<CommandReport> {
    // Apart from its signatures, the proposal must be a valid successor of the roster in force.
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let previous = chain.effective();
    let bytes = packet::read_proposed_roster_body(&arguments.body)?;
    let body = chain.check_unsigned(&bytes, clock::now())?;
    root::check_proposed_root(&chain, &body, &bytes)?;
    let digest = roster_digest(&bytes);

    // Refuse rosters older than those that the holder has used before. Then show every change, and ask.
    let holder = Keyholder::open(&arguments.root)?;
    keyholder::reject_rollback_and_record_version(&holder, &chain)?;
    sign::print_proposal(&body, digest, &changes::list_proposed_changes(&chain, &body, &bytes));
    consent::require_confirmation("Sign this version with the root key?", arguments.yes)?;

    // Hubs know only the hash of the root certificate, so it is sent along. A replaced root must not sign.
    let root_certificate = load_root_certificate(&chain, arguments)?;
    if root::find_root_key(&holder)?.is_some_and(|key| root::is_retired_root_key(&chain, &key)) {
        return Err(PkiError::WrongAuthority("current root: this root key has been replaced"));
    }

    // Sign, unless this key's journal shows that it has signed a different roster of the same version.
    // The login comes first, so that a mistyped PIN commits to nothing.
    holder.get_or_open_key_store()?;
    let mut journal = SigningJournal::open(&holder.directory)?;
    journal.record_before_signing(body.version, digest)?;
    let message = rescue_signing_bytes(&previous.consortium(), body.version, &digest);
    let signature = holder.sign_p384(ROOT_KEY, &message)?;
    drop(journal);

    // Verify the result as the hubs will, so that an unusable file is never written.
    let classical = RootEndorsement { root_certificate, signature };
    classical.verify(&previous, body.version, &digest, &Verifier)?;
    let ml_dsa = root_ml_dsa::sign_if_hybrid(&holder, &classical.root_certificate, &message)?;
    let endorsement = EndorsementFile::new(classical, ml_dsa);
    files::write(&arguments.out, &codec::encode(&endorsement))?;

    let lines = vec![
        format!("The root key agrees to version {} ({digest}).", body.version),
        format!("  written to {}", arguments.out.display()),
        format!("  more than half of {} active hubs have to agree as well", previous.active_hubs().count()),
    ];
    let json = json!({ "version": body.version.0, "digest": digest.to_string(), "file": arguments.out });
    Ok(CommandReport::new(lines, json))
}

/// Returns the root's certificate as DER. The chain carries it only once the founding root has been replaced.
fn load_root_certificate(chain: &RosterChain, arguments: &EndorseArguments) -> Result<Vec<u8>> {
    if let Some(carried) = chain.ca_certificates() {
        return Ok(carried.root.clone());
    }

    let certificate = files::read_certificate(&arguments.ceremony.join(ROOT_FILE))?;
    Ok(certificate.to_der()?)
}
