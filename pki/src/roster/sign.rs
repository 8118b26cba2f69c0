//! Signing the next roster version: an officer's signature, the root key's endorsement after the quorum is lost, and
//! appending the signed body to the chain.
//!
//! For an endorsement, more than half of the active hubs must also consent in their logs.

use std::path::PathBuf;

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::RosterDigest;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::proven_leaf::PROVEN_LEAF_BYTES_MAX;
use cresset_protocol::membership::recovery::is_takeover;
use cresset_protocol::membership::rescue::{Consent, RescueProof, RootEndorsement, rescue_signing_bytes};
use cresset_protocol::membership::root_key::EndorsementFile;
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use cresset_protocol::membership::verify::passed_changeover;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::json;
use x509_cert::der::Encode;

use super::groups::{self, GroupChangeReview};
use super::{changes, recovery};
use crate::authority::ROOT_KEY;
use crate::ceremony::ROOT_FILE;
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder, SigningJournal};
use crate::membership::{self, ChainArguments};
use crate::report::{self, CommandReport};
use crate::{clock, files, root};

#[derive(Args)]
pub(crate) struct SignArguments {
    /// The proposal: an unsigned body, or a packet that holds one.
    body: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Too few officers are left: sign as an officer of the proposed version.
    #[arg(long)]
    rescue: bool,
    /// The digest that the operator of a hub with a new token read to you. With --yes, each takeover needs one.
    #[arg(long, value_name = "HEX")]
    recovery_digest: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Where to write the signature [default: beside the body].
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// A proposal as it was shown to the officer.
pub(crate) struct ReviewedProposal {
    body: RosterBody,
    digest: RosterDigest,
    changes: Vec<String>,
    groups: Vec<GroupChangeReview>,
}

/// Prepares an officer to sign a new version of the consortium's member list (roster). Checks the proposal in
/// `bytes` and the right of `holder` to sign it, and prints everything that it changes to stderr. The changes are
/// computed here, so the proposal's author need not be trusted. Signs nothing, and returns what was shown.
pub(crate) fn check_and_print_proposal(
    chain: &RosterChain,
    holder: &Keyholder,
    bytes: &[u8],
    is_rescue: bool,
) -> Result<ReviewedProposal> {
    // While a roster conflict is unresolved, the officers of the preceding version decide.
    let prev = chain.effective();

    // Our rosters must not be older than those used before, and the proposal must be a valid successor, including
    // any change of root CA.
    keyholder::reject_rollback_and_record_version(holder, chain)?;
    let body = root::check_proposal_and_root(chain, bytes)?;
    let digest = roster_digest(bytes);

    // Normally the present officers sign. In a rescue, too few of them still can, so all the proposed ones must.
    let signers = if is_rescue { &body.officers } else { &prev.body().officers };
    keyholder::check_is_among_officers(holder, signers)?;

    // Sharing groups are encrypted, so their changes are decrypted and listed separately.
    let changes = changes::list_proposed_changes(chain, &body, bytes);
    let groups = if body.groups == prev.body().groups {
        Vec::new()
    } else {
        groups::decrypt_changed_groups(&prev, &body, holder.role()?, &keyholder::load_encryption_key(holder)?)?
    };
    print_proposal(&body, digest, &changes);
    for line in groups.iter().flat_map(GroupChangeReview::format_lines) {
        eprintln!("  {line}");
    }

    warn_of_passed_changeover(&prev, &body);
    recovery::print_last_signatures(chain, &body);

    Ok(ReviewedProposal { body, digest, changes, groups })
}

/// Warns if the proposal changes a hub's log keys at a time that has already passed.
fn warn_of_passed_changeover(previous: &VerifiedRoster, proposed: &RosterBody) {
    // A hub that has lost its token signs nothing meanwhile, so its changeover is immediate on purpose.
    let mut renewed = proposed.clone();
    renewed.hubs.retain(|new| previous.hub(&new.id).is_some_and(|old| !is_takeover(old, new)));

    if let Some((hub, from)) = passed_changeover(previous.body(), &renewed, clock::now()) {
        eprintln!(
            "  warning: the log keys of hub {hub} change at {}, which has passed; its checkpoints are invalid until it receives this version",
            clock::format_time(from)
        );
    }
}

/// Runs `cresset-pki roster sign`: shows an officer what a proposed member list (roster) changes, and after their
/// confirmation writes their signature to a file. Each officer does this on their own machine; the roster becomes
/// valid when enough of these signatures are assembled.
pub(super) fn review_and_sign_proposal(arguments: &SignArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let holder = Keyholder::open(&arguments.officer)?;
    let bytes = files::read_proposed_roster_body(&arguments.body)?;
    let ReviewedProposal { body, digest, changes, groups } =
        check_and_print_proposal(&chain, &holder, &bytes, arguments.rescue)?;

    // `--yes` skips the question about the digest, which is all that shows who takes over a hub.
    if arguments.yes || !arguments.recovery_digest.is_empty() {
        recovery::check_takeover_digests(&arguments.recovery_digest, &chain.effective(), &body)?;
    }
    let question = recovery::extend_signing_question("Sign this version?", &chain.effective(), &body);
    report::require_confirmation(&question, arguments.yes)?;

    // Signing is recorded in a journal, which refuses a second, different roster of the same version.
    let signature = keyholder::record_and_sign_roster(&holder, &chain.effective().consortium(), body.version, digest)
        .map_err(|error| match error {
        // The usual advice, to make the next version, does not work in a rescue.
        PkiError::SecondDigest { version, signed } if arguments.rescue => {
            PkiError::SignedBeforeRescue { version, signed }
        }
        other => other,
    })?;

    // By default, write next to the proposal, with the officer's role in the name so that the files do not collide.
    let out = match &arguments.out {
        Some(path) => path.clone(),
        None => arguments.body.with_extension(format!("{}.signature", signature.role)),
    };
    files::write(&out, &codec::encode(&signature))?;

    let line = format!("`{}` signed version {} ({digest}).", signature.role, body.version);
    let json = json!({
        "role": signature.role, "version": body.version.0, "digest": digest.to_string(), "issued": body.issued.0,
        "expires": body.expires.0, "changes": changes,
        "groups": groups.iter().map(GroupChangeReview::to_json).collect::<Vec<_>>(), "file": out,
    });
    Ok(CommandReport::new(vec![line, format!("  written to {}", out.display())], json))
}

/// Shows on stderr what is about to be signed.
fn print_proposal(body: &RosterBody, digest: RosterDigest, changes: &[String]) {
    eprintln!("Version {} of `{}`, digest {digest}", body.version, body.name);
    eprintln!("  issued {}, expires {}", clock::format_time(body.issued), clock::format_time(body.expires));
    changes.iter().for_each(|change| eprintln!("  {change}"));
}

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
    let bytes = files::read_proposed_roster_body(&arguments.body)?;
    let body = root::check_proposal_and_root(&chain, &bytes)?;
    let digest = roster_digest(&bytes);

    // Refuse rosters older than those that the holder has used before. Then show every change, and ask.
    let holder = Keyholder::open(&arguments.root)?;
    keyholder::reject_rollback_and_record_version(&holder, &chain)?;
    print_proposal(&body, digest, &changes::list_proposed_changes(&chain, &body, &bytes));
    report::require_confirmation("Sign this version with the root key?", arguments.yes)?;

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
    let ml_dsa = keyholder::sign_if_root_is_hybrid(&holder, &classical.root_certificate, &message)?;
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

#[derive(Args)]
pub(crate) struct AssembleArguments {
    /// The body that was signed.
    body: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// An officer's signature or packet.
    #[arg(long, value_name = "FILE", required = true, num_args = 1..)]
    signature: Vec<PathBuf>,
    /// The root key's endorsement, from `cresset-pki roster endorse`.
    #[arg(long, value_name = "FILE", requires = "consent")]
    endorsement: Option<PathBuf>,
    /// A hub's consent, from `cresset roster consent`.
    #[arg(long, value_name = "FILE", requires = "endorsement")]
    consent: Vec<PathBuf>,
    /// Where to write the new roster file.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

/// Joins a proposed roster with its signatures, verifies it as a hub would, and writes the extended chain.
pub(super) fn assemble_signed_roster(arguments: &AssembleArguments) -> Result<CommandReport> {
    let mut chain = membership::load_verified_chain(&arguments.chain)?;
    let body = files::read_proposed_roster_body(&arguments.body)?;
    let mut signatures = files::read_signatures(&arguments.signature, &body, &chain.effective())?;

    let mut rescue = None;
    if let Some(path) = &arguments.endorsement {
        let endorsement: EndorsementFile = files::read_cbor(path, STATEMENT_BYTES_MAX)?;
        let consents = arguments.consent.iter().map(|path| files::read_cbor(path, PROVEN_LEAF_BYTES_MAX));
        let consents =
            trim_consents_to_majority(consents.collect::<Result<_>>()?, &chain.effective(), &roster_digest(&body));
        rescue = Some(RescueProof { endorsement: endorsement.to_endorsement(), consents });
        signatures.extend(endorsement.to_roster_signature());
    }
    let signed = SignedRoster { rescue, ..SignedRoster::new(body, signatures) };

    let newest = match chain.accept(&signed, clock::now(), &Verifier)? {
        RosterAcceptance::Newer(roster) | RosterAcceptance::Rescued(roster) => roster,
        RosterAcceptance::Known => return Err(PkiError::NoChange),

        // The chain already has a different roster of this version. Never write such a conflict out.
        RosterAcceptance::Twin(_) => {
            let current = chain.current();
            return Err(PkiError::SecondDigest { version: current.version(), signed: current.digest() });
        }
    };
    files::write(&arguments.out, &chain.to_file().to_bytes())?;

    let roles = super::show::signer_roles(&signed);
    let mut lines = vec![
        format!("Version {} is valid, signed by {}.", newest.version(), roles.join(", ")),
        format!("  digest {}", newest.digest()),
        format!("  written to {}", arguments.out.display()),
        "Next: `cresset-pki issue` for new hubs; `cresset roster import` at any hub distributes the roster to all others."
            .to_owned(),
    ];
    if chain.has_unconfirmed_authority() {
        lines.push(
            "Then sign one more version (`cresset-pki roster next --renew`): until then, the former keys can undo this one."
                .to_owned(),
        );
    }

    let json = json!({
        "version": newest.version().0, "digest": newest.digest().to_string(), "signed_by": roles, "file": arguments.out,
    });
    Ok(CommandReport::new(lines, json))
}

/// Keeps no more consents than the majority of hubs that is needed, one per log, so that the roster stays small.
fn trim_consents_to_majority(
    consents: Vec<Consent>,
    previous: &VerifiedRoster,
    successor: &RosterDigest,
) -> Vec<Consent> {
    let needed = previous.active_hubs().count() / 2 + 1;
    let is_valid = |consent: &Consent| consent.agrees_to(previous, successor, &Verifier).is_ok();
    let (mut consents, invalid): (Vec<_>, Vec<_>) = consents.into_iter().partition(is_valid);
    consents.sort_by_key(|consent| consent.log);
    consents.dedup_by_key(|consent| consent.log);
    consents.truncate(needed);

    // With too few, include the invalid ones, so that verification reports what is wrong with them.
    if consents.len() < needed {
        consents.extend(invalid);
        consents.sort_by_key(|consent| consent.log);
        consents.dedup_by_key(|consent| consent.log);
    }
    consents
}
