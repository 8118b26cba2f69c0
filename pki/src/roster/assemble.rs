//! Appends a signed roster body to the chain.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::RosterDigest;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::proven_leaf::PROVEN_LEAF_BYTES_MAX;
use cresset_protocol::membership::rescue::{Consent, RescueProof};
use cresset_protocol::membership::root_key::{EndorsementFile, ROOT_SIGNER};
use cresset_protocol::membership::roster::SignedRoster;
use serde_json::json;

use super::arguments::{AssembleArguments, RescueFiles};
use crate::error::{PkiError, Result};
use crate::report::CommandReport;
use crate::{clock, files, membership, packet};

/// Joins a proposed roster with its signatures, verifies it as a hub would, and writes the extended chain.
pub(super) fn assemble_signed_roster(arguments: &AssembleArguments) -> Result<CommandReport> {
    let mut chain = membership::load_verified_chain(&arguments.chain)?;
    let body = packet::read_proposed_roster_body(&arguments.body)?;
    let mut signatures = packet::read_signatures(&arguments.signature, &body, &chain.effective())?;

    let mut rescue = None;
    if let Some(path) = &arguments.rescue.endorsement {
        let endorsement: EndorsementFile =
            codec::decode(&files::read(path, STATEMENT_BYTES_MAX)?, STATEMENT_BYTES_MAX)?;
        let consents = read_consents(&chain.effective(), &roster_digest(&body), &arguments.rescue)?;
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

    Ok(report_assembled_roster(&newest, &signed, arguments, chain.has_unconfirmed_authority()))
}

/// Describes the roster that was assembled, and says what to do next.
fn report_assembled_roster(
    newest: &VerifiedRoster,
    signed: &SignedRoster,
    arguments: &AssembleArguments,
    has_unconfirmed_authority: bool,
) -> CommandReport {
    let roles: Vec<_> =
        signed.signatures.iter().map(|signature| signature.role.as_str()).filter(|role| *role != ROOT_SIGNER).collect();
    let mut lines = vec![
        format!("Version {} is valid, signed by {}.", newest.version(), roles.join(", ")),
        format!("  digest {}", newest.digest()),
        format!("  written to {}", arguments.out.display()),
        "Next: `cresset-pki issue` for new hubs; `cresset roster import` at any hub distributes the roster to all others."
            .to_owned(),
    ];
    if signed.signatures.iter().any(|signature| signature.role == ROOT_SIGNER) {
        lines.push(
            "warning: the root is hybrid, so hubs, partners and verifiers of release 0.4.0 or earlier refuse this rescue until they upgrade."
                .to_owned(),
        );
    }
    if has_unconfirmed_authority {
        lines.push(
            "Then sign one more version (`cresset-pki roster next --renew`): until then, the former keys can undo this one."
                .to_owned(),
        );
    }

    let json = json!({
        "version": newest.version().0, "digest": newest.digest().to_string(), "signed_by": roles, "file": arguments.out,
    });
    CommandReport::new(lines, json)
}

/// Reads the hubs' consents, which with the root's endorsement authorise a roster when too few officers are left.
fn read_consents(previous: &VerifiedRoster, successor: &RosterDigest, files: &RescueFiles) -> Result<Vec<Consent>> {
    let mut consents = Vec::new();
    for path in &files.consent {
        let consent: Consent = codec::decode(&files::read(path, PROVEN_LEAF_BYTES_MAX)?, PROVEN_LEAF_BYTES_MAX)?;
        consents.push(consent);
    }
    Ok(trim_consents_to_majority(consents, previous, successor))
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
