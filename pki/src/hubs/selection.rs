//! Decides which parts go to a hub, and which are taken from one.

use std::collections::BTreeSet;

use cresset_crypto::Verifier;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{PolicyDigest, RosterVersion};
use cresset_protocol::limits::{HUBS_MAX, OFFICERS_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalVerdict};
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::proposals::{CARRIED_KINDS, CERTIFICATE_CHAIN};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use x509_cert::Certificate;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode, EncodePem};

use crate::applicant::Applicant;
use crate::clock;

/// The parts that hubs may carry: a request to join only with an officer's approval, and a proposal or its policy only with a signature.
/// Hubs therefore neither learn of an applicant early, nor can they put a request or a proposal of their own before an officer.
pub(super) fn select_parts_hubs_may_relay(packet: &Packet, chain: &RosterChain) -> Packet {
    let roster = chain.effective();
    let consortium = roster.consortium();
    let approved = find_approved_requests(packet, &roster);
    let next_version = RosterVersion(chain.current().version().0.saturating_add(1));
    let signed = find_signed_proposals(packet, &roster, next_version);
    let policies = list_policy_digests(&signed, &roster);

    let is_carried = |part: &&PacketPart| match part.kind {
        PartKind::JOIN_REQUEST => Applicant::parse_and_check(&part.bytes, &consortium)
            .is_ok_and(|applicant| approved.contains(applicant.digest())),
        PartKind::PROPOSAL => signed.contains(&part.bytes.as_slice()),
        PartKind::POLICY => {
            PolicyBundle::from_bytes(&part.bytes).is_ok_and(|bundle| policies.contains(&bundle.digest()))
        }
        kind => CARRIED_KINDS.contains(&kind),
    };
    packet.parts().filter(is_carried).cloned().collect()
}

/// The digests of the policy bundles that the roster, or one of the encoded `proposals`, names.
fn list_policy_digests(proposals: &[&[u8]], roster: &VerifiedRoster) -> BTreeSet<PolicyDigest> {
    let bodies = proposals.iter().filter_map(|bytes| codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX).ok());
    bodies.filter_map(|body| body.policy).chain(roster.body().policy).collect()
}

/// The digests of the requests to join for which the packet has an officer's valid approval.
fn find_approved_requests(packet: &Packet, roster: &VerifiedRoster) -> BTreeSet<[u8; 32]> {
    let mut approved = BTreeSet::new();
    for bytes in packet.of_kind(PartKind::DECISION) {
        if let Ok(approval) = Approval::from_bytes(bytes)
            && let Ok(body) = approval.verify(roster, clock::now(), &Verifier)
            && body.verdict == ApprovalVerdict::Approve
        {
            approved.insert(body.request);
        }
    }
    approved
}

/// The packet's proposals that at least one officer has signed as `version`.
fn find_signed_proposals<'a>(packet: &'a Packet, roster: &VerifiedRoster, version: RosterVersion) -> Vec<&'a [u8]> {
    // An officer signs one proposal per version, so `OFFICERS_MAX` bounds the work that a hub can cause.
    let encoded = packet.of_kind(PartKind::SIGNATURE).take(OFFICERS_MAX);
    let signatures: Vec<RosterSignature> =
        encoded.filter_map(|bytes| codec::decode(bytes, STATEMENT_BYTES_MAX).ok()).collect();

    let mut signed = Vec::new();
    for body in packet.of_kind(PartKind::PROPOSAL).take(OFFICERS_MAX) {
        let message = roster_signing_bytes(&roster.consortium(), version, &roster_digest(body));
        let is_signed = signatures.iter().any(|signature| {
            let officer = roster.body().officers.iter().find(|officer| officer.role == signature.role);
            officer.is_some_and(|officer| officer.keys.verify(&Verifier, &message, &signature.signatures))
        });
        if is_signed {
            signed.push(body);
        }
    }
    signed
}

/// Turns a hub's parts into a packet as another key holder would have written it.
pub(super) fn build_received_packet(parts: &Packet, chain: &RosterChain) -> Packet {
    let mut packet = select_parts_hubs_may_relay(parts, chain);
    packet.insert(PartKind::ROSTERS, chain.to_file().to_bytes());
    for bytes in parts.of_kind(CERTIFICATE_CHAIN).take(HUBS_MAX) {
        let certificates: Vec<CertificateDer> = codec::decode(bytes, STATEMENT_BYTES_MAX).unwrap_or_default();
        for pem in certificates.iter().filter_map(|der| Certificate::from_der(&der.0).ok()?.to_pem(LineEnding::LF).ok())
        {
            packet.insert(PartKind::CERTIFICATE, pem.into_bytes());
        }
    }
    packet
}
