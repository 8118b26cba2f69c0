//! Reads packets, including the officer packets of releases 0.2 and 0.3, for commands that need a single part.

use std::path::Path;

use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::limits::{ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::approval::Approval;
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::packet::{PACKET_FILE_BYTES_MAX, Packet, PartKind};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature};
use minicbor::{Decode, Encode};

use crate::error::{PacketError, Result};
use crate::files;

const LEGACY_FORMAT: &str = "cresset officer packet 1";

/// One officer's decisions and signed proposal.
#[derive(Encode, Decode)]
#[cbor(map)]
struct LegacyPacket {
    #[n(0)]
    format: String,
    #[n(1)]
    decisions: Vec<Approval>,
    #[n(2)]
    signed: Option<SignedProposal>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct SignedProposal {
    #[cbor(n(0), with = "minicbor::bytes")]
    body: Vec<u8>,
    #[n(1)]
    signature: RosterSignature,
}

/// Parses a packet of either format; `None` if the bytes are another kind of file.
pub(crate) fn parse(bytes: &[u8]) -> Result<Option<Packet>> {
    if Packet::has_header(bytes) {
        return Ok(Some(Packet::from_bytes(bytes).map_err(PacketError::Damaged)?));
    }
    let legacy = codec::decode::<LegacyPacket>(bytes, PACKET_FILE_BYTES_MAX).ok();
    let Some(legacy) = legacy.filter(|legacy| legacy.format == LEGACY_FORMAT) else { return Ok(None) };

    let mut packet = Packet::default();
    for decision in legacy.decisions {
        packet.insert(PartKind::DECISION, decision.to_bytes());
    }
    if let Some(signed) = legacy.signed {
        packet.insert(PartKind::SIGNATURE, codec::encode(&signed.signature));
        packet.insert(PartKind::PROPOSAL, signed.body);
    }
    Ok(Some(packet))
}

/// The packet at this path; `None` if it is any other file.
pub(crate) fn read(path: &Path) -> Result<Option<Packet>> {
    // A pipe can be read only once, and the caller reads it again.
    if path.is_file() { parse(&files::read(path, PACKET_FILE_BYTES_MAX)?) } else { Ok(None) }
}

/// The body of a roster version, from its own file or from a packet.
pub(crate) fn read_proposed_roster_body(path: &Path) -> Result<Vec<u8>> {
    let Some(packet) = read(path)? else {
        return files::read_expected_kind(path, ROSTER_BYTES_MAX, &[FileKind::RosterProposal]);
    };
    let proposals: Vec<_> = packet.of_kind(PartKind::PROPOSAL).collect();
    match proposals.as_slice() {
        [body] => Ok(body.to_vec()),
        others => Err(PacketError::ProposalCount(others.len()).into()),
    }
}

/// Collects the signatures for a roster `body` from files, each of which is a single signature or a packet.
pub(crate) fn read_signatures(
    paths: &[impl AsRef<Path>],
    body: &[u8],
    roster: &VerifiedRoster,
) -> Result<Vec<RosterSignature>> {
    // A single signature is taken as it is, so that assembling the roster reports it if it is wrong.
    let mut signatures: Vec<RosterSignature> = Vec::new();
    let mut packets = Vec::new();
    for path in paths {
        match read(path.as_ref())? {
            Some(packet) => packets.push(packet),
            None => {
                let bytes =
                    files::read_expected_kind(path.as_ref(), STATEMENT_BYTES_MAX, &[FileKind::RosterSignature])?;
                signatures.push(codec::decode(&bytes, STATEMENT_BYTES_MAX)?);
            }
        }
    }

    // Add only valid signatures of `body`, one per officer: packets repeat each other, and may cover other proposals.
    let version = codec::decode::<RosterBody>(body, ROSTER_BYTES_MAX)?.version;
    let message = roster_signing_bytes(&roster.consortium(), version, &roster_digest(body));

    for bytes in packets.iter().flat_map(|packet| packet.of_kind(PartKind::SIGNATURE)) {
        let signature: RosterSignature = codec::decode(bytes, STATEMENT_BYTES_MAX)?;
        let is_new = signatures.iter().all(|known| known.role != signature.role);
        if is_new && is_signed_by_officer(&message, &signature, roster) {
            signatures.push(signature);
        }
    }

    Ok(signatures)
}

/// Whether an officer of `roster` made this signature over `message`.
pub(crate) fn is_signed_by_officer(message: &[u8], signature: &RosterSignature, roster: &VerifiedRoster) -> bool {
    let officer = roster.body().officers.iter().find(|officer| officer.role == signature.role);
    officer.is_some_and(|officer| officer.keys.verify(&Verifier, message, &signature.signatures))
}
