//! Drafts the next roster version from everything that waits: admissions, new keys, new officers, a new root and renewal.

use std::collections::BTreeSet;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{Officer, RosterBody};
use data_encoding::HEXLOWER;

use super::open_items::PendingRosterProposal;
use super::state::ConsortiumState;
use crate::clock::{self, DAY};
use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::roster::extensions::{ExtensionChanges, encode_with};
use crate::{consent, root, roster};

/// Time until new log keys take over; the default of `roster next --changeover`.
const CHANGEOVER_SECONDS: u64 = 7 * DAY;

/// Returns an unsigned proposal, or `None` if nothing calls for one. Asks the officer to confirm each request for new keys.
pub(super) fn draft(
    state: &ConsortiumState,
    holder: &Keyholder,
    history_days: u16,
    done: &mut Vec<String>,
) -> Result<Option<PendingRosterProposal>> {
    let chain = &state.chain;
    let Ok(current) = chain.settled() else { return Ok(None) };
    let mut body = roster::draft(chain, roster::LIFE_DAYS);
    let issued = body.issued;
    let mut is_changed = false;
    // Changes are checked one by one, so that one which needs `--exception` does not block the others.
    let mut try_change = |name: &str, change: &dyn Fn(&mut RosterBody) -> Result<()>| -> Result<()> {
        let mut changed = body.clone();
        change(&mut changed)?;
        roster::encrypt_groups(chain, &mut changed, holder)?;
        match chain.check_unsigned(&roster::encode_next(chain, &changed)?, clock::now()) {
            Ok(_) => {
                body = changed;
                is_changed = true;
            }
            Err(error) => done.push(format!("Not proposed: {name}: {error}. See `cresset-pki roster next --help`.")),
        }
        Ok(())
    };
    for request in state.pending.requests.iter().filter(|request| request.is_approved(&current)) {
        try_change(&request.applicant.name(), &|body| request.admit(&current, body))?;
    }
    let mut rotated = BTreeSet::new();
    for renewal in &state.pending.renewals {
        let hub = renewal.body.hub;
        let Some(keys) = renewal.new_keys.as_ref().filter(|_| !rotated.contains(&hub)) else { continue };
        let domain = &renewal.domain;
        eprintln!("{domain} requests new keys\n  digest {}", HEXLOWER.encode(&renewal.digest));
        if consent::agrees(&format!("Did {domain} read you this digest?")) {
            rotated.insert(hub);
            let changeover = UnixSeconds(issued.0.saturating_add(CHANGEOVER_SECONDS));
            try_change(domain, &|body| {
                body.hubs.iter_mut().filter(|entry| entry.id == hub).for_each(|entry| keys.apply(entry, changeover));
                Ok(())
            })?;
        }
    }
    for offer in &state.pending.offers {
        let role = &offer.officer.role;
        let is_taken = current.body().officers.iter().any(|officer| officer.role == *role);
        eprintln!("Offer to {} the officer `{role}`", if is_taken { "REPLACE" } else { "ADD" });
        roster::officer_words(&offer.officer).iter().for_each(|key| eprintln!("  {key}"));
        if consent::agrees("Anybody can write an offer. Did the appointed officer read you these digests?") {
            try_change(role, &|body| {
                appoint(body, &offer.officer);
                Ok(())
            })?;
        }
    }
    let confirmed = state.new_root.handovers.iter().find(|handover| {
        eprintln!("The root hands over to a new root\n{}", root::review::describe(&handover.terms.new).join("\n"));
        consent::agrees("Did the holder of the new root read you this key?")
    });
    let root = confirmed.cloned();
    if root.is_some() {
        try_change("new root", &|_| Ok(()))?;
    }
    if state.is_roster_due() {
        eprintln!("The roster is valid until {}; the next version renews it.", clock::date(current.body().expires));
        try_change("renewal", &|_| Ok(()))?;
    }
    if !is_changed {
        return Ok(None);
    }
    // The first hubs of a consortium have nothing to catch up on.
    let grants_history = history_days > 0 && !current.hubs().is_empty();
    let first_day = (issued.0 / DAY).saturating_sub(history_days.into());
    let history_from = grants_history.then_some(UnixSeconds(first_day * DAY));
    let bytes = encode_with(chain, &body, &ExtensionChanges { history_from, root, ..Default::default() })?;
    let body = chain.check_unsigned(&bytes, clock::now())?;
    Ok(Some(PendingRosterProposal { digest: roster_digest(&bytes), bytes, body, signatures: Default::default() }))
}

/// Adds or replaces an officer, and raises the quorum if it would no longer be a majority.
fn appoint(body: &mut RosterBody, officer: &Officer) {
    body.officers.retain(|other| other.role != officer.role);
    body.officers.push(officer.clone());
    body.officers.sort_by(|a, b| a.role.cmp(&b.role));
    body.quorum = body.quorum.max(u32::try_from(body.officers.len() / 2 + 1).unwrap_or(u32::MAX));
}
