//! Verifies all input against what the key holder already trusts. Nothing is stored until all of it has been checked.

use cresset_crypto::Verifier;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::chain::ChainError;
use cresset_protocol::membership::digest::{consortium_id, roster_digest};
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::{RosterChain, RosterFile};

use super::Workdir;
use super::inbox::{Inbox, Origin, Source};
use super::state::{ConsortiumState, load_saved_packet};
use crate::ceremony::FoundingParts;
use crate::error::{PacketError, PkiError, Result};
use crate::{clock, files, membership};

const FOUNDING_KINDS: [PartKind; 2] = [PartKind::PLAN, PartKind::FOUNDING_STEP];

pub(super) struct MergedInput {
    consortium: Option<ConsortiumId>,
    pub(super) founding: FoundingParts,
    /// `None` until the holder has both the consortium id and a signed roster.
    pub(super) state: Option<ConsortiumState>,
    pub(super) warnings: Vec<String>,
}

impl MergedInput {
    /// What the working directory and its exchange folder hold.
    pub(super) fn load(workdir: &Workdir) -> Result<Self> {
        Self::verify_and_merge_inbox(workdir, Inbox::read(workdir, &[])?, None)
    }

    /// Turns the untrusted files that a user has received (the inbox) into verified knowledge about the consortium,
    /// without storing anything. The trust anchor is the consortium id, which the user confirmed earlier or gives
    /// now as `id_argument`.
    ///
    /// A bad file is an error if the user named it, and otherwise only a warning.
    pub(super) fn verify_and_merge_inbox(
        workdir: &Workdir,
        mut inbox: Inbox,
        id_argument: Option<&str>,
    ) -> Result<Self> {
        let consortium = resolve_trusted_id(workdir, id_argument)?;
        let mut warnings = std::mem::take(&mut inbox.warnings);

        // First verify the versions of the member list (roster), since the other documents are checked against
        // them.
        let chain = match &consortium {
            Some(id) => merge_roster_chains(workdir, id, &mut inbox, &mut warnings)?,
            None => None,
        };

        // The messages of the founding ceremony matter only until the first roster, version 0, has a successor.
        let is_founding = chain.as_ref().is_none_or(|chain| chain.current().version().0 == 0);
        let founding = if is_founding {
            merge_founding_parts(workdir, &inbox, consortium.as_ref(), &mut warnings)?
        } else {
            FoundingParts::default()
        };

        // Fail if a named file cannot be verified yet, and warn if it brings nothing new.
        warnings.extend(check_command_line_files(workdir, &inbox, consortium.as_ref(), chain.as_ref())?);

        // Without a roster there is no more to verify. With one, collect the pending requests and the certificates.
        let Some(chain) = chain else { return Ok(Self { consortium, founding, state: None, warnings }) };
        let state = ConsortiumState::build_from_inbox(workdir, &inbox, chain)?;
        warnings.extend_from_slice(&state.pending.warnings);
        Ok(Self { consortium, founding, state: Some(state), warnings })
    }

    /// Saves the consortium id, the founding steps and the roster chain.
    pub(super) fn store(&self, workdir: &Workdir) -> Result<()> {
        if let Some(id) = &self.consortium {
            super::save_consortium_id_if_absent(id)?;
        }
        self.founding.store(&workdir.exchange)?;
        if let Some(state) = &self.state {
            super::save_chain(&state.chain)?;
        }
        Ok(())
    }
}

/// Fails if a file that the user named cannot be verified yet, and returns warnings for those that bring nothing new.
fn check_command_line_files(
    workdir: &Workdir,
    inbox: &Inbox,
    consortium: Option<&ConsortiumId>,
    chain: Option<&RosterChain>,
) -> Result<Vec<String>> {
    let saved = load_saved_packet(workdir);
    let mut warnings = Vec::new();
    for source in inbox.sources.iter().filter(|source| source.origin == Origin::Argument) {
        let needs_roster = source.packet.parts().any(|part| !FOUNDING_KINDS.contains(&part.kind));
        if needs_roster && chain.is_none() {
            let missing = if consortium.is_some() { PacketError::NoRoster } else { PacketError::NoConsortium };
            source.fail_or_warn(missing.into())?;
        }
        warnings.extend(staleness_warning(source, chain, &saved));
    }
    Ok(warnings)
}

/// Combines the plan and founding steps of the exchange folder with those of the inbox.
fn merge_founding_parts(
    workdir: &Workdir,
    inbox: &Inbox,
    consortium: Option<&ConsortiumId>,
    warnings: &mut Vec<String>,
) -> Result<FoundingParts> {
    let mut founding = FoundingParts::read(&workdir.exchange)?;
    // The holder's own packet would only bring back steps that were deleted on purpose.
    for source in inbox.sources.iter().filter(|source| source.path != workdir.packet_path()) {
        if let Err(error) = founding.merge(&source.packet, consortium) {
            warnings.push(source.fail_or_warn(error)?);
        }
    }
    Ok(founding)
}

/// The id that the holder has confirmed, now or earlier. A confirmed id is never replaced.
fn resolve_trusted_id(workdir: &Workdir, argument: Option<&str>) -> Result<Option<ConsortiumId>> {
    match (super::load_consortium_id()?, argument.map(|text| workdir.parse_trusted_id(text)).transpose()?) {
        (Some(known), Some(given)) if known != given => Err(PkiError::OtherWorkdir(format!("consortium {known}"))),
        (known, given) => Ok(known.or(given)),
    }
}

/// Merges the stored history of the member list (the roster chain) with the copies in the files that the user has
/// received, all verified against the consortium `id`. Returns the longest history, or `None` if there is none yet.
/// Also edits `inbox`: drops the files that contradict that history, and marks those that are behind it.
fn merge_roster_chains(
    workdir: &Workdir,
    id: &ConsortiumId,
    inbox: &mut Inbox,
    warnings: &mut Vec<String>,
) -> Result<Option<RosterChain>> {
    // An id that is not saved yet has only just been typed in, and could be wrong.
    let is_confirmed = super::load_consortium_id()?.is_some();
    let mut chain = workdir.load_stored_chain(id)?;

    // Each accepted source is kept with the number of rosters that its writer knew, if it shows that.
    let mut accepted = Vec::new();
    let mut other_consortium = None;
    for source in std::mem::take(&mut inbox.sources) {
        let length = match source.packet.rosters() {
            Some(rosters) => extend_chain(&mut chain, rosters, id).map(Some),
            // Founding steps without a roster were written before the first one.
            None => Ok(source.has_part_of_kinds(&FOUNDING_KINDS).then_some(0)),
        };

        match length {
            Ok(length) => accepted.push((source, length)),

            // Either the new id or this file in the shared folder is wrong. Decide after the loop.
            Err(error @ PkiError::OtherConsortium { .. }) if !is_confirmed && source.origin == Origin::Folder => {
                other_consortium = Some(error);
            }

            // A bad file is an error if the user named it, and otherwise only a warning.
            Err(error) => warnings.push(source.fail_or_warn(error)?),
        }
    }

    // If every roster belongs to another consortium, the id is probably mistyped. Reject it before it is saved.
    if let Some(error) = other_consortium
        && chain.is_none()
    {
        return Err(error);
    }

    let longest = chain.as_ref().map_or(0, |chain| chain.iter().count());
    for (source, length) in accepted {
        inbox.sources.push(Source { is_outdated: length.is_some_and(|length| length < longest), ..source });
    }

    Ok(chain)
}

/// Replaces `chain` if the encoded chain continues it, and returns the number of encoded rosters.
fn extend_chain(chain: &mut Option<RosterChain>, bytes: &[u8], id: &ConsortiumId) -> Result<usize> {
    let file = RosterFile::from_bytes(bytes)?;
    membership::check_consortium(id, &consortium_id(&file.rosters.first().ok_or(ChainError::Empty)?.body))?;
    let has_all =
        |known: &RosterChain| file.rosters.iter().all(|one| known.by_digest(&roster_digest(&one.body)).is_some());
    if !chain.as_ref().is_some_and(has_all) {
        let offered = RosterChain::verify_file(id, &file, clock::now(), &Verifier)?;
        *chain = Some(super::choose_longer_consistent_chain(chain.clone(), offered)?);
    }
    Ok(file.rosters.len())
}

/// A warning if the source is outdated, or was read before.
fn staleness_warning(source: &Source, chain: Option<&RosterChain>, saved: &Packet) -> Option<String> {
    let path = files::quote_path(&source.path);
    if let Some(chain) = chain
        && source.is_outdated
    {
        let version = chain.current().version();
        return Some(format!("{path} is outdated: it lacks roster version {version}, which your packet has"));
    }
    let known: std::collections::BTreeSet<_> = saved.parts().collect();
    let is_known = source.packet.parts().all(|part| part.kind == PartKind::WELCOME || known.contains(&part));
    is_known.then(|| format!("{path} has nothing new"))
}
