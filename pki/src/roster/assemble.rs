//! Appends a signed roster body to the chain.

use std::path::PathBuf;

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::ids::RosterDigest;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::proven_leaf::PROVEN_LEAF_BYTES_MAX;
use cresset_protocol::membership::rescue::{Consent, RescueProof};
use cresset_protocol::membership::root_key::EndorsementFile;
use cresset_protocol::membership::roster::SignedRoster;
use serde_json::json;

use crate::error::{PkiError, Result};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, files, packet};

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
    let body = packet::read_proposed_roster_body(&arguments.body)?;
    let mut signatures = packet::read_signatures(&arguments.signature, &body, &chain.effective())?;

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
