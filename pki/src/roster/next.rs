//! Makes the unsigned body of the next version.

use std::collections::BTreeSet;

use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::{CLOCK_SKEW_SECONDS_MAX, ENROLMENT_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::manifest::EndReason;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::membership::approval::Approval;
use cresset_protocol::membership::departure::Departure;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::packet::PartKind;
use cresset_protocol::membership::proven_leaf::{PROVEN_LEAF_BYTES_MAX, ProvenLeafError};
use cresset_protocol::membership::renewal::{RenewalError, RenewalRequest};
use cresset_protocol::membership::roster::{HubStatus, RosterBody, VersionRange};
use cresset_protocol::membership::succession::SuccessionRequest;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::json;

use super::arguments::{GroupChanges, NextArguments};
use super::hubs::find;
use super::inspect::destruction_words;
use super::{changes, extensions, groups, officers, place};
use crate::applicant::Applicant;
use crate::clock::{self, DAY};
use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::{files, membership, packet, policy};

/// Drafts the next roster version with unchanged content, valid from now for `days`.
pub(crate) fn draft(chain: &RosterChain, days: u64) -> RosterBody {
    let issued = clock::now();
    RosterBody { issued, expires: UnixSeconds(issued.0.saturating_add(days.saturating_mul(DAY))), ..chain.draft() }
}

/// Encrypts the sharing groups, unchanged, for the members of a new body.
pub(crate) fn encrypt_groups(chain: &RosterChain, body: &mut RosterBody, officer: &Keyholder) -> Result<()> {
    groups::rebuild(chain, body, &GroupChanges::default(), Some(officer)).map(drop)
}

pub(super) fn run(arguments: &NextArguments) -> Result<CommandReport> {
    let chain = membership::load(&arguments.chain)?;
    let prev = chain.effective();
    let mut body = draft(&chain, arguments.days);
    let now = body.issued;

    admit(&prev, &mut body, arguments)?;
    let mut notes = continue_logs(&prev, &mut body, arguments)?;
    notes.extend(record_departures(&prev, &mut body, arguments)?);
    renew_keys(&chain, &mut body, arguments)?;
    set_status(&mut body, &arguments.suspend, HubStatus::Suspended)?;
    set_status(&mut body, &arguments.reinstate, HubStatus::Active)?;
    set_status(&mut body, &arguments.remove, HubStatus::Removed)?;
    remove_associates(&mut body, &arguments.remove_associate)?;
    place::change(&mut body, arguments)?;
    body.exceptions.extend(arguments.exception.iter().cloned());
    if let Some(text) = &arguments.policy {
        body.policy = policy::named(text)?;
    }
    if let Some(version) = arguments.wire_version {
        body.versions = VersionRange { min: version, max: version };
    }
    officers::change(&mut body, &prev.consortium(), &arguments.officers)?;
    let needs_officer = !prev.body().groups.is_empty() && !arguments.groups.dissolve_unread;
    let officer = arguments.officer.as_deref().filter(|_| needs_officer).map(Keyholder::open).transpose()?;
    let history_groups = groups::rebuild(&chain, &mut body, &arguments.groups, officer.as_ref())?;

    let bytes = extensions::encode_requested(&chain, &body, arguments, history_groups)?;
    let mut changes = changes::proposed(&chain, &body, &bytes);
    changes.extend(notes);
    if changes.is_empty() && !arguments.renew && !chain.is_disputed() {
        return Err(PkiError::NoChange);
    }
    chain.check_unsigned(&bytes, now)?;
    files::write(&arguments.out, &bytes)?;
    let digest = roster_digest(&bytes);
    let mut lines = vec![format!("Version {} of `{}`, not signed yet", body.version, body.name)];
    lines.push(format!("  digest {digest}"));
    if chain.is_disputed() {
        lines.push("  resolves the conflicting rosters: their changes are undone".to_owned());
        lines.push(
            "  hubs that either roster excluded are suspended: pass `--remove` or `--reinstate` for each; hubs that they added must be admitted again"
                .to_owned(),
        );
    }
    lines.extend(changes.iter().map(|change| format!("  {change}")));
    let RosterBody { quorum, officers, .. } = prev.body();
    lines.push(format!("  written to {}; {quorum} of {} officers sign it", arguments.out.display(), officers.len()));
    let json = json!({
        "version": body.version.0, "digest": digest.to_string(), "changes": changes, "file": arguments.out,
    });
    Ok(CommandReport::new(lines, json))
}

fn admit(prev: &VerifiedRoster, body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    let mut approvals = Vec::new();
    let mut packed = BTreeSet::new();
    for path in &arguments.approval {
        match packet::read(path)? {
            Some(packet) => packed.extend(packet.of_kind(PartKind::DECISION).map(<[u8]>::to_vec)),
            None => {
                let bytes = files::read_as(path, STATEMENT_BYTES_MAX, &[FileKind::Approval])?;
                approvals.push(Approval::from_bytes(&bytes)?);
            }
        }
    }
    // A packet also holds the decisions of other officers, which may have been given as files too.
    let mut packed = packed.iter().map(|bytes| Approval::from_bytes(bytes)).collect::<Result<Vec<_>, _>>()?;
    packed.retain(|decision| !approvals.contains(decision));
    let now = clock::now();
    let mut used = 0;
    for path in &arguments.request {
        let request = Applicant::load(path, &prev.consortium())?;
        let about_it = |all: &[Approval]| -> Result<Vec<Approval>> {
            let mut own = Vec::new();
            for approval in all {
                if approval.verify(prev, now, &Verifier)?.request == *request.digest() {
                    own.push(approval.clone());
                }
            }
            Ok(own)
        };
        let mut own = about_it(&approvals)?;
        used += own.len();
        // An officer's packet file may hold decisions about other requests too, so filter them.
        own.extend(about_it(&packed)?);
        request.admit(&own, prev, body, now)?;
    }
    if used < approvals.len() {
        return Err(PkiError::Needs("the request that each approval refers to"));
    }
    body.hubs.sort_by_key(|hub| hub.id);
    Ok(())
}

/// Adds the requested log generations; signing the roster is their only approval. Returns notes on where the previous logs end,
/// which the roster does not record.
fn continue_logs(prev: &VerifiedRoster, body: &mut RosterBody, arguments: &NextArguments) -> Result<Vec<String>> {
    let mut ends = Vec::new();
    for path in &arguments.generation {
        let request =
            SuccessionRequest::from_bytes(&files::read_as(path, STATEMENT_BYTES_MAX, &[FileKind::GenerationRequest])?)?;
        let checked = request.check(prev, body.issued, &Verifier)?;
        let hub = checked.manifest().hub;
        // A hub stops signing before it creates the next manifest.
        let end = key_period_end(body.issued, checked.manifest().created)?;
        body.hubs.iter_mut().filter(|entry| entry.id == hub).for_each(|entry| checked.apply(entry, end));
        let before = checked.before();
        let reason = match before.reason {
            EndReason::Planned => "as planned",
            EndReason::Lost => "log entries were lost",
            EndReason::Forked => "it forked",
            EndReason::KeyCompromise => "a key was compromised",
        };
        ends.push(format!("! log {} ends at size {}: {reason}", before.origin, before.size));
    }
    Ok(ends)
}

/// Records hubs' departures, and returns what each declares about the data that it held.
fn record_departures(prev: &VerifiedRoster, body: &mut RosterBody, arguments: &NextArguments) -> Result<Vec<String>> {
    let mut words = Vec::new();
    for path in &arguments.left {
        let departure: Departure = codec::decode(&files::read(path, PROVEN_LEAF_BYTES_MAX)?, PROVEN_LEAF_BYTES_MAX)?;
        let checked = departure.departs(prev, &Verifier)?;
        let end = key_period_end(body.issued, checkpoint_time(&departure)?)?;
        for hub in body.hubs.iter_mut().filter(|hub| hub.id == checked.hub) {
            checked.apply(hub, end);
            words.push(format!("! {} has left and says: {}", hub.domain, destruction_words(checked.destruction)));
        }
    }
    Ok(words)
}

fn checkpoint_time(departure: &Departure) -> Result<UnixSeconds, ProvenLeafError> {
    let (_, time) = SignedCheckpoint::claims(&ProofFile::parse(&departure.proof)?.note)?;
    Ok(time)
}

/// The exclusive end of a log's last key period. The hub's clock may be ahead of this one, and a checkpoint outside the period would
/// make the log invalid for good.
fn key_period_end(issued: UnixSeconds, last_signed: UnixSeconds) -> Result<UnixSeconds> {
    if last_signed.0.saturating_sub(issued.0) > CLOCK_SKEW_SECONDS_MAX {
        return Err(PkiError::LogEndsInFuture { ended: clock::words(last_signed), now: clock::words(issued) });
    }
    Ok(issued.max(UnixSeconds(last_signed.0.saturating_add(1))))
}

/// Applies hubs' key renewals. Signing the roster is their only approval.
fn renew_keys(chain: &RosterChain, body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    let prev = chain.effective();
    let ahead = u64::try_from(arguments.changeover.as_secs()).ok().filter(|ahead| *ahead > 0);
    let bad = || PkiError::bad_value("changeover delay (must be positive)", arguments.changeover);
    let changeover = UnixSeconds(body.issued.0.saturating_add(ahead.ok_or_else(bad)?));
    for path in &arguments.renewal {
        let request =
            RenewalRequest::from_bytes(&files::read_as(path, ENROLMENT_BYTES_MAX, &[FileKind::RenewalRequest])?)?;
        let checked = request.check(&prev, body.issued, &Verifier)?;
        if checked.ends_newer_key(chain) {
            return Err(RenewalError::Overtaken.into());
        }
        let hub = checked.body().hub;
        body.hubs.iter_mut().filter(|entry| entry.id == hub).for_each(|entry| checked.apply(entry, changeover));
    }
    Ok(())
}

fn set_status(body: &mut RosterBody, hubs: &[String], status: HubStatus) -> Result<()> {
    for text in hubs {
        let id = find(body, text)?;
        body.hubs.iter_mut().filter(|hub| hub.id == id).for_each(|hub| hub.status = status);
    }
    Ok(())
}

fn remove_associates(body: &mut RosterBody, names: &[String]) -> Result<()> {
    for name in names {
        let before = body.associates.len();
        body.associates.retain(|associate| associate.name != *name);
        if body.associates.len() == before {
            return Err(PkiError::UnknownAssociate(name.clone()));
        }
    }
    Ok(())
}
