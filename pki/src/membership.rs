//! Loads and verifies the roster chain (all signed versions of the member list) for a command, and finds the member
//! that an argument names.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, Country, HubId};
use cresset_protocol::limits::ROSTER_FILE_BYTES_MAX;
use cresset_protocol::membership::chain::ChainError;
use cresset_protocol::membership::digest::{consortium_id, p384_spki_digest};
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::renewal::{RenewalBody, RenewalRequest};
use cresset_protocol::membership::roster::{HubEntry, RosterBody};
use cresset_protocol::membership::snapshot::FindHubError;
use cresset_protocol::membership::spoken::read_consortium_id;
use cresset_protocol::membership::{RosterChain, RosterFile};

use crate::error::{PacketError, PkiError, Result};
use crate::{clock, files};

const ID_FILE_BYTES_MAX: usize = 256;

/// The roster chain and the consortium id to verify it against.
#[derive(Clone, Args)]
pub(crate) struct ChainArguments {
    /// Roster file, with all signed versions.
    #[arg(long, value_name = "FILE")]
    pub(crate) roster: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: String,
}

/// Reads a chain and verifies it against the consortium id.
pub(crate) fn load_verified_chain(arguments: &ChainArguments) -> Result<RosterChain> {
    read_and_verify_chain(&arguments.roster, &parse_or_read_consortium_id(&arguments.consortium)?)
}

pub(crate) fn read_and_verify_chain(path: &Path, consortium: &ConsortiumId) -> Result<RosterChain> {
    let file = read_unverified_roster_file(path)?;
    check_consortium(consortium, &derive_consortium_id(&file)?)?;
    Ok(RosterChain::verify_file(consortium, &file, clock::now(), &Verifier)?)
}

pub(crate) fn check_consortium(expected: &ConsortiumId, found: &ConsortiumId) -> Result<()> {
    if found != expected {
        return Err(PkiError::OtherConsortium { expected: expected.to_string(), found: found.to_string() });
    }
    Ok(())
}

/// Checks only internal consistency, using the consortium id derived from the chain's own version 0.
pub(crate) fn load_self_consistent_chain(path: &Path) -> Result<RosterChain> {
    let file = read_unverified_roster_file(path)?;
    Ok(RosterChain::verify_file(&derive_consortium_id(&file)?, &file, clock::now(), &Verifier)?)
}

pub(crate) fn derive_consortium_id(file: &RosterFile) -> Result<ConsortiumId> {
    Ok(consortium_id(&file.rosters.first().ok_or(ChainError::Empty)?.body))
}

/// A consortium id in hexadecimal or digits, or from a file that holds it.
pub(crate) fn parse_or_read_consortium_id(text: &str) -> Result<ConsortiumId> {
    // Try the literal first, so that a file named like an id cannot override it.
    let literal = read_consortium_id(text);
    if literal.is_ok() || !Path::new(text).is_file() {
        return Ok(literal?);
    }
    let bytes = files::read_expected_kind(
        Path::new(text),
        ID_FILE_BYTES_MAX,
        &[FileKind::ConsortiumId, FileKind::Text, FileKind::Empty],
    )?;
    Ok(read_consortium_id(&String::from_utf8_lossy(&bytes))?)
}

/// Reads a roster file without verifying it.
pub(crate) fn read_unverified_roster_file(path: &Path) -> Result<RosterFile> {
    let bytes = files::read_expected_kind(path, ROSTER_FILE_BYTES_MAX, &[FileKind::Roster, FileKind::Packet])?;
    if FileKind::Packet.matches_content(&bytes) {
        let packet = Packet::from_bytes(&bytes).map_err(PacketError::Damaged)?;
        return Ok(RosterFile::from_bytes(packet.rosters().ok_or(PacketError::NoRoster)?)?);
    }
    Ok(RosterFile::from_bytes(&bytes)?)
}

/// Finds a current member in a draft roster by country, domain or hub id.
pub(crate) fn find_member_id(body: &RosterBody, text: &str) -> Result<HubId> {
    let country = Country::parse(&text.to_ascii_uppercase()).ok();
    let fits = |hub: &&HubEntry| {
        hub.status.in_standing()
            && (hub.domain == text
                || Some(hub.country) == country
                || HubId::from_hex(text).is_ok_and(|id| id == hub.id))
    };
    let mut hubs = body.hubs.iter().filter(fits);
    let first = hubs.next().ok_or_else(|| FindHubError::Unknown(text.to_owned()))?;
    match (hubs.next(), country) {
        (Some(_), Some(country)) => Err(FindHubError::Ambiguous(country).into()),
        _ => Ok(first.id),
    }
}

/// Whether a renewal request has keys that the officers must still list.
pub(crate) fn has_keys_missing_from_roster(request: &RenewalRequest, body: &RenewalBody, hub: &HubEntry) -> bool {
    let log_keys = || hub.logs.iter().flat_map(|log| &log.keys);
    body.next_tls_key.as_ref().is_some_and(|key| !hub.tls_keys.contains(&p384_spki_digest(key)))
        || body.log.as_ref().is_some_and(|next| !log_keys().any(|period| period.keys == next.keys))
        || body.next_authentication_key.as_ref().is_some_and(|key| *key != hub.authentication_key)
        || body.encryption_keys.iter().any(|key| !hub.encryption_keys.contains(key))
        || request.next_recovery_key().is_some_and(|key| key != hub.recovery_key)
}
