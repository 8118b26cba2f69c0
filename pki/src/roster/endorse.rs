//! `roster endorse`: the root key endorses a version after the quorum is lost. More than half of the active hubs must also consent
//! in their logs.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, RosterDigest, RosterVersion};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::rescue::{RootEndorsement, rescue_signing_bytes};
use cresset_protocol::membership::root_key::EndorsementFile;
use cresset_protocol::signing::P384Signature;
use cresset_token::KeyName;
use serde_json::json;
use x509_cert::der::Encode;

use super::arguments::EndorseArguments;
use super::{changes, sign};
use crate::authority::ROOT_KEY;
use crate::ceremony::ROOT_FILE;
use crate::certificate::{CertificateError, parse_pem};
use crate::error::{PkiError, Result};
use crate::journal::SigningJournal;
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::{clock, consent, files, membership, packet, rollback, root, root_ml_dsa};

const PEM_BYTES_MAX: usize = 64 << 10;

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
    root::review::check_proposed_root(&chain, &body, &bytes)?;
    let digest = roster_digest(&bytes);

    // Refuse rosters older than those that the holder has used before. Then show every change, and ask.
    let holder = Keyholder::open(&arguments.root)?;
    rollback::reject_rollback_and_record_version(&holder, &chain)?;
    sign::print_proposal(&body, digest, &changes::list_proposed_changes(&chain, &body, &bytes));
    consent::require_confirmation("Sign this version with the root key?", arguments.yes)?;

    // Hubs know only the hash of the root certificate, so it is sent along. A replaced root must not sign.
    let root_certificate = load_root_certificate(&chain, arguments)?;
    if root::handover::find_root_key(&holder)?.is_some_and(|key| root::review::is_retired_root_key(&chain, &key)) {
        return Err(PkiError::WrongAuthority("current root: this root key has been replaced"));
    }

    // Sign, unless this key's journal shows that it has signed a different roster of the same version.
    // Verify the result as the hubs will, so that an unusable file is never written.
    let signature = record_and_sign_endorsement(&holder, &previous.consortium(), body.version, digest)?;
    let classical = RootEndorsement { root_certificate, signature };
    classical.verify(&previous, body.version, &digest, &Verifier)?;

    let message = rescue_signing_bytes(&previous.consortium(), body.version, &digest);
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

    let certificate = parse_pem(&files::read(&arguments.ceremony.join(ROOT_FILE), PEM_BYTES_MAX)?)?;
    Ok(certificate.to_der().map_err(CertificateError::from)?)
}

/// Signs a roster with the root key, unless the journal shows another roster of this version.
fn record_and_sign_endorsement(
    holder: &Keyholder,
    consortium: &ConsortiumId,
    version: RosterVersion,
    digest: RosterDigest,
) -> Result<P384Signature> {
    // Log in before writing the journal, so that a mistyped PIN commits to nothing.
    let store = holder.get_or_open_key_store()?;

    // The journal stays locked until the roster is signed.
    let mut journal = SigningJournal::open(&holder.directory)?;
    journal.record_before_signing(version, digest)?;
    let message = rescue_signing_bytes(consortium, version, &digest);
    Ok(store.sign_p384(&KeyName::new(ROOT_KEY)?, &message)?)
}
