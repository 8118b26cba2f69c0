//! `inspect` output for officer offers, root endorsements, and hubs' consents and departures.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::{CloseShare, DestructionStatus, PublicShare, RosterShare};
use cresset_protocol::membership::officer_offer::{OfferBody, OfficerOffer};
use cresset_protocol::membership::proven_leaf::{PROVEN_LEAF_BYTES_MAX, ProvenLeaf};
use cresset_protocol::membership::root_key::EndorsementFile;

use super::changes::describe_officer_keys;
use crate::certificate::parse;
use crate::clock;
use crate::report::InspectResult;

pub(crate) fn inspect_offer(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = OfficerOffer::from_bytes(bytes) else { return Ok(None) };
    let Ok(body) = codec::decode::<OfferBody>(&parsed.body, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let OfferBody { consortium, officer, created } = parsed.check(&body.consortium, clock::now(), &Verifier)?;
    let mut lines = vec![
        format!("Offer of `{}` to become an officer, signed with both keys", officer.role),
        format!("  consortium  {consortium}"),
        format!("  made        {}", clock::format_time(created)),
    ];
    lines.extend(describe_officer_keys(&officer).iter().map(|key| format!("  {key}")));
    Ok(Some(("officer-offer", lines)))
}

pub(crate) fn inspect_endorsement(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<EndorsementFile>(bytes, STATEMENT_BYTES_MAX) else { return Ok(None) };
    // A CA's ceremony step has the same outer structure, but no certificate in this field.
    if parse(&parsed.to_endorsement().root_certificate).is_err() {
        return Ok(None);
    }
    let line = "The root key's agreement to a version without a quorum (checked by `roster assemble`)";
    Ok(Some(("endorsement", vec![line.to_owned()])))
}

/// Describes, for `cresset-pki inspect`, a file that holds one entry (leaf) of a hub's log with the proof that it
/// is in that log. Hubs use such files to make two kinds of formal statement to the consortium's officers. Returns
/// the kind and the lines to print, or `None` for any other file. The proof is not verified here.
pub(crate) fn inspect_consent_or_departure(bytes: &[u8]) -> InspectResult {
    // Unwrap the file, its proof and the logged record. A failure only means that this is another kind of file.
    let Ok(parsed) = codec::decode::<ProvenLeaf>(bytes, PROVEN_LEAF_BYTES_MAX) else { return Ok(None) };
    let Ok(proof) = ProofFile::parse(&parsed.proof) else { return Ok(None) };
    let Ok(share) = PublicShare::decode(&proof.leaf, &parsed.log, &parsed.opening.share) else { return Ok(None) };

    let log_line = format!("  log         {}", parsed.log);
    match share {
        // The officers have lost their quorum, and the hub agrees to a new member list (roster) without it.
        PublicShare::Roster(RosterShare { version, successor: Some(digest), .. }) => {
            let lines = vec![
                "A hub's agreement to a version without a quorum (signatures not checked: that needs the roster)"
                    .into(),
                log_line,
                format!("  agrees to   {digest}"),
                format!("  after       version {version}"),
            ];
            Ok(Some(("consent", lines)))
        }

        // The hub has closed its log to leave, and says whether it destroyed the data that it had received.
        PublicShare::Close(CloseShare { destruction: Some(destruction), .. }) => {
            let lines = vec![
                "A hub's notice of departure (signatures not checked: that needs the roster)".into(),
                log_line,
                format!("  it says     {}", describe_destruction(destruction)),
            ];
            Ok(Some(("departure", lines)))
        }
        _ => Ok(None),
    }
}

/// Describes what a departed hub declares it did with other hubs' data.
pub(super) fn describe_destruction(destruction: DestructionStatus) -> &'static str {
    match destruction {
        DestructionStatus::Complete => "all data from other hubs is destroyed",
        DestructionStatus::SomeKept => "data from other hubs is destroyed, except for some kept on legal grounds",
    }
}
