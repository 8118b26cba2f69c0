//! The issuing service as the officers' mailbox (`protocol-spec/23-proposals.md`). It keeps what is open, and assembles a
//! roster that a quorum has signed. It signs nothing for this. Every method blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cresset_crypto::Verifier;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::invitation::{InvitationError, JoinMessage, JoinProgress};
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::proposals::{PartDigest, ProposalMessage, pass_signing_bytes};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalRequest};
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};

use super::parts::OpenParts;
use super::roster_store::RosterStore;
use crate::error::{PkiError, Result};
use crate::{clock, files};

/// If it is lost, the officers' next `continue` posts their parts again. Edited parts fail their checks.
const MAILBOX_FILE: &str = "mailbox.packet";
/// How often all parts are verified again, which drops the expired ones.
const REVERIFY_SECONDS: u64 = 600;
/// Each request for new keys rewrites the file under the lock, so a hub in a loop would delay everybody.
const RENEWAL_INTERVAL_SECONDS_MIN: u64 = 60;

pub(super) struct Mailbox {
    path: PathBuf,
    rosters: Arc<RosterStore>,
    state: Mutex<State>,
}

struct State {
    parts: OpenParts,
    /// The chain and the time of the last full verification.
    chain: Arc<RosterChain>,
    verified: UnixSeconds,
    saved: BTreeSet<PartDigest>,
    last_calls: BTreeMap<HubId, UnixSeconds>,
    last_renewals: BTreeMap<HubId, UnixSeconds>,
}

impl Mailbox {
    /// A damaged file is only logged, because the hubs' certificates must not depend on it.
    pub(super) fn open(directory: &Path, rosters: Arc<RosterStore>) -> Self {
        let path = directory.join(MAILBOX_FILE);
        let stored = files::read_packet(&path).inspect_err(|error| tracing::warn!(%error, "the mailbox starts empty"));
        let stored = stored.ok().flatten().unwrap_or_default();

        let chain = rosters.refresh_and_get_chain();
        let parts = OpenParts::from_unverified(stored.parts(), &chain);
        let state = State {
            saved: parts.digests(),
            parts,
            chain,
            verified: clock::now(),
            last_calls: BTreeMap::new(),
            last_renewals: BTreeMap::new(),
        };
        Self { path, rosters, state: Mutex::new(state) }
    }

    /// Takes an officer's rosters and parts, and returns those that the officer lacks, with the `certificates` of the chain.
    pub(super) fn exchange(
        &self,
        request: &[u8],
        certificates: impl FnOnce(&RosterChain) -> Result<Packet>,
    ) -> Result<Vec<u8>> {
        let message = ProposalMessage::from_bytes(request).map_err(refusal)?;
        let roster = self.rosters.refresh_and_get_chain().effective();
        let signed = pass_signing_bytes(&roster.consortium());
        if !message.pass.as_ref().is_some_and(|pass| files::is_signed_by_officer(&signed, pass, &roster)) {
            return Err(refusal("its roster does not list your keys as an officer's"));
        }

        let mut state = self.lock_and_refresh();
        let imported = self.import_rosters(&mut state, &message.rosters, &message.parts);
        let mut refusals = Vec::from_iter(imported.err().map(|error| error.to_string()));
        refusals.extend(self.merge(&mut state, &message.parts)?);

        if let Some(roster) = state.parts.assemble_signed_roster(state.chain.effective().body().quorum as usize) {
            refusals.extend(self.import_rosters(&mut state, &[roster], &[]).err().map(|error| error.to_string()));
        }

        let certificates = certificates(&state.chain)?;
        let parts = state.parts.iter().chain(certificates.parts().map(|part| (PartDigest::of(part), part)));
        let reply = ProposalMessage::reply_to(&message, parts, Some(&state.chain));
        Ok(ProposalMessage { refusals, last_calls: Vec::from_iter(state.last_calls.clone()), ..reply }.to_bytes())
    }

    /// Takes the request of an invited hub, and says how many officers have signed for it.
    pub(super) fn join(&self, message: &[u8]) -> Result<Vec<u8>> {
        let JoinMessage { invitation, request } = codec::decode(message, ENROLMENT_BYTES_MAX).map_err(refusal)?;
        let encoded_body = EnrolmentRequest::from_bytes(&request).map_err(refusal)?.body;
        let body: EnrolmentBody = codec::decode(&encoded_body, ENROLMENT_BYTES_MAX).map_err(refusal)?;

        let mut state = self.lock_and_refresh();
        let roster = state.chain.effective();
        if roster.is_active(&body.hub) {
            return Ok(codec::encode(&JoinProgress::Admitted));
        }

        invitation.terms.check_age(clock::now())?;
        state.parts.check_invitation_is_open(&invitation.digest(), &body)?;
        if roster.hub_by_domain(&body.domain).is_some_and(|hub| hub.status.in_standing()) {
            return Err(InvitationError::Used.into());
        }
        self.merge_one(&mut state, PacketPart { kind: PartKind::JOIN_REQUEST, bytes: request })?;

        let signed = state.parts.count_signatures_admitting(&body.hub);
        Ok(codec::encode(&JoinProgress::Waiting { signed, quorum: roster.body().quorum }))
    }

    /// Takes a member's request for new keys, in place of its earlier one.
    pub(super) fn submit_renewal(&self, request: &[u8]) -> Result<()> {
        let hub = self.authenticate_member(request)?.hub;
        let part = PacketPart { kind: PartKind::RENEWAL, bytes: request.to_vec() };

        let mut state = self.lock_and_refresh();
        if state.saved.contains(&PartDigest::of(&part)) {
            return Ok(());
        }
        let now = clock::now();
        if state.last_renewals.get(&hub).is_some_and(|last| last.0.abs_diff(now.0) < RENEWAL_INTERVAL_SECONDS_MIN) {
            return Err(refusal("it takes one request a minute from each hub"));
        }

        self.merge_one(&mut state, part)?;
        state.last_renewals.insert(hub, now);
        Ok(())
    }

    /// Notes when a member last signed, which officers need to judge a recovery request. A replay changes nothing.
    pub(super) fn check_in(&self, request: &[u8]) -> Result<()> {
        let body = self.authenticate_member(request)?;

        let mut state = self.lock_and_refresh();
        let last = state.last_calls.entry(body.hub).or_insert(body.created);
        *last = body.created.max(*last);
        Ok(())
    }

    /// The policy bundle of the roster in force, for a member. Empty if no officer has posted it.
    pub(super) fn encode_policy(&self, request: &[u8]) -> Result<Vec<u8>> {
        self.check_in(request)?;
        let state = self.lock_and_refresh();
        let named = state.chain.effective().body().policy;
        Ok(named.and_then(|digest| state.parts.find_policy(&digest)).map_or_default(<[u8]>::to_vec))
    }

    fn authenticate_member(&self, request: &[u8]) -> Result<RenewalBody> {
        let roster = self.rosters.refresh_and_get_chain().effective();
        Ok(RenewalRequest::from_bytes(request)?.authenticate(&roster, clock::now(), &Verifier)?)
    }

    fn lock_and_refresh(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        self.reverify_if_stale(&mut state);
        state
    }

    fn reverify_if_stale(&self, state: &mut State) {
        let chain = self.rosters.refresh_and_get_chain();
        if Arc::ptr_eq(&chain, &state.chain) && state.verified.0.abs_diff(clock::now().0) < REVERIFY_SECONDS {
            return;
        }
        state.parts = OpenParts::from_unverified(state.parts.iter().map(|(_, part)| part), &chain);
        state.chain = chain;
        state.verified = clock::now();
    }

    /// Stores the parts that verify, and returns why others were refused.
    fn merge(&self, state: &mut State, offered: &[PacketPart]) -> Result<Vec<String>> {
        let refusals = state.parts.verify_merge_and_prune(offered.iter(), &state.chain);

        let open = state.parts.digests();
        if open != state.saved {
            let packet: Packet = state.parts.iter().map(|(_, part)| part.clone()).collect();
            files::write(&self.path, &packet.to_bytes())?;
            state.saved = open;
        }
        Ok(refusals)
    }

    /// Fails unless the mailbox has `part` afterwards.
    fn merge_one(&self, state: &mut State, part: PacketPart) -> Result<()> {
        let digest = PartDigest::of(&part);
        let reason = self.merge(state, &[part])?.pop();
        if state.saved.contains(&digest) {
            return Ok(());
        }
        Err(refusal(reason.as_deref().unwrap_or("it has no new keys, or is no newer than the request that waits")))
    }

    /// Adds signed rosters, unless they change to a policy bundle that no hub could get: that would stop releases at every hub.
    fn import_rosters(&self, state: &mut State, rosters: &[SignedRoster], offered: &[PacketPart]) -> Result<()> {
        let Some(last) = rosters.last() else { return Ok(()) };
        let named = codec::decode::<RosterBody>(&last.body, ROSTER_BYTES_MAX)?.policy;
        let roster = state.chain.effective();
        if let Some(digest) = named
            && named != roster.body().policy
        {
            if state.parts.find_policy(&digest).is_none() && !offered.iter().any(|part| is_policy(part, &digest)) {
                return Err(refusal(format!(
                    "the new roster waits for policy bundle {digest}: run `cresset-pki continue BUNDLE`"
                )));
            }

            // Hubs of release 0.5.0 fetch rosters here, but neither check in nor fetch bundles.
            if state.last_calls.is_empty() && roster.active_hubs().next().is_some() {
                return Err(refusal("no hub fetches policy bundles here: give the packet to `cresset roster import`"));
            }
        }

        let outcome = self.rosters.verify_and_add_rosters(rosters);
        self.reverify_if_stale(state);
        outcome
    }
}

fn is_policy(part: &PacketPart, digest: &PolicyDigest) -> bool {
    part.kind == PartKind::POLICY
        && PolicyBundle::from_bytes(&part.bytes).is_ok_and(|bundle| bundle.digest() == *digest)
}

fn refusal(reason: impl ToString) -> PkiError {
    PkiError::Refused(reason.to_string())
}
