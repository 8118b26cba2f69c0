//! Officers of the next version.

use std::path::Path;

use cresset_crypto::Verifier;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::officer_offer::OfficerOffer;
use cresset_protocol::membership::roster::{Officer, RosterBody};

use super::arguments::OfficerChanges;
use crate::error::{PkiError, Result};
use crate::{clock, files};

/// Removes, replaces and adds officers. Like any change, this needs the previous version's quorum.
pub(super) fn apply_changes(body: &mut RosterBody, consortium: &ConsortiumId, changes: &OfficerChanges) -> Result<()> {
    for role in &changes.remove_officer {
        remove_officer(body, role)?;
    }

    for path in &changes.replace_officer {
        replace_officer(body, path, consortium)?;
    }

    for path in &changes.add_officer {
        let offered = read_and_verify_offer(path, consortium)?;
        if body.officers.iter().any(|officer| officer.role == offered.role) {
            return Err(PkiError::Seated(offered.role));
        }
        body.officers.push(offered);
    }

    body.officers.sort_by(|a, b| a.role.cmp(&b.role));
    body.quorum = changes.quorum.unwrap_or(body.quorum);
    Ok(())
}

/// Removes the officer who has `role`.
fn remove_officer(body: &mut RosterBody, role: &str) -> Result<()> {
    let index = body.officers.iter().position(|officer| officer.role == role);
    body.officers.remove(index.ok_or_else(|| PkiError::NoSeat(role.to_owned()))?);
    Ok(())
}

/// Gives an officer the new keys in the offer at `path`.
fn replace_officer(body: &mut RosterBody, path: &Path, consortium: &ConsortiumId) -> Result<()> {
    let offered = read_and_verify_offer(path, consortium)?;
    let Some(officer) = body.officers.iter_mut().find(|officer| officer.role == offered.role) else {
        return Err(PkiError::NoSeat(offered.role));
    };
    *officer = offered;
    Ok(())
}

fn read_and_verify_offer(path: &Path, consortium: &ConsortiumId) -> Result<Officer> {
    let offer = OfficerOffer::from_bytes(&files::read(path, STATEMENT_BYTES_MAX)?)?;
    Ok(offer.check(consortium, clock::now(), &Verifier)?.officer)
}
