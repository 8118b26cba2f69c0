//! The parts that the mailbox keeps, each verified against the roster and the clock. Each signer has a fixed number of slots, and
//! cannot displace another's parts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cresset_crypto::Verifier;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, RosterDigest, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_SECONDS_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::EnrolmentBody;
use cresset_protocol::membership::invitation::{InvitationError, SignedInvitation};
use cresset_protocol::membership::packet::{PacketPart, PartKind};
use cresset_protocol::membership::proposals::{CARRIED_KINDS, PartDigest};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalError, RenewalRequest};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use crate::membership::has_keys_missing_from_roster;
use crate::request::Applicant;
use crate::{clock, files};

/// How many decisions, and how many invitations, of one officer are kept: enough for all Member States to apply at once.
const PER_OFFICER_MAX: usize = 32;

/// A part with its verified content.
struct Slot<T> {
    value: T,
    /// A part replaces the one in its slot only if this time is later, so that a replay changes nothing.
    time: UnixSeconds,
    digest: PartDigest,
    part: PacketPart,
}

#[derive(Default)]
pub(super) struct OpenParts {
    /// By domain.
    invitations: BTreeMap<String, Slot<SignedInvitation>>,
    /// Each with the digest of the invitation that it answers, if any.
    requests: BTreeMap<[u8; 32], Slot<Option<[u8; 32]>>>,
    renewals: BTreeMap<HubId, Slot<()>>,
    proposals: BTreeMap<RosterDigest, Slot<RosterBody>>,
    /// By officer, request, and whether it is a rejection.
    decisions: BTreeMap<(String, [u8; 32], bool), Slot<ApprovalBody>>,
    /// By officer. Signatures do not expire: the officer's journal refuses any other proposal for this version.
    signatures: BTreeMap<String, Slot<(RosterDigest, RosterSignature)>>,
    policies: BTreeMap<PolicyDigest, Slot<()>>,
}

impl OpenParts {
    /// Those of `parts` that are open under `chain`.
    pub(super) fn from_unverified<'a>(parts: impl Iterator<Item = &'a PacketPart>, chain: &RosterChain) -> Self {
        let mut open = Self::default();
        open.verify_merge_and_prune(parts, chain);
        open
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PartDigest, &PacketPart)> {
        iter_parts(&self.requests)
            .chain(iter_parts(&self.renewals))
            .chain(iter_parts(&self.proposals))
            .chain(iter_parts(&self.invitations))
            .chain(iter_parts(&self.decisions))
            .chain(iter_parts(&self.signatures))
            .chain(iter_parts(&self.policies))
    }

    pub(super) fn digests(&self) -> BTreeSet<PartDigest> {
        self.iter().map(|(digest, _)| digest).collect()
    }

    /// Adds the parts that verify, and returns why others were refused.
    pub(super) fn verify_merge_and_prune<'a>(
        &mut self,
        offered: impl Iterator<Item = &'a PacketPart>,
        chain: &RosterChain,
    ) -> Vec<String> {
        let roster = chain.effective();
        let known = self.digests();
        let offered: Vec<_> = offered.filter(|part| !known.contains(&PartDigest::of(part))).collect();

        let mut refusals = Vec::new();
        for kind in CARRIED_KINDS {
            let limit = max_parts_of_kind(kind, roster.body());
            let mut new = offered.iter().filter(|part| part.kind == kind);
            for part in new.by_ref().take(limit) {
                if let Err(refusal) = self.verify_and_add(part, chain) {
                    refusals.push(refusal.to_string());
                }
            }
            if new.next().is_some() {
                refusals.push(format!("more than {limit} new parts of kind {}", kind.0));
            }
        }

        self.drop_surplus_and_unsigned(&roster);
        refusals
    }

    /// Verifies a part and stores it in its slot. It replaces the part in that slot only if it is newer, so a
    /// replay changes nothing.
    ///
    /// A part is one document of a pending change to the membership, such as a request to join or an officer's
    /// signature. Its slot is its key in the map for its kind. Unknown kinds are ignored.
    fn verify_and_add(&mut self, part: &PacketPart, chain: &RosterChain) -> Result<(), Refusal> {
        let roster = chain.effective();
        let bytes = part.bytes.as_slice();
        match part.kind {
            PartKind::INVITATION => {
                let signed = SignedInvitation::verify(bytes, &roster, clock::now(), &Verifier)?;
                insert_if_newer(&mut self.invitations, signed.terms.domain.clone(), signed.terms.created, signed, part);
            }

            // An officer has approved or rejected a request.
            PartKind::DECISION => {
                let body = verify_decision(bytes, &roster)?;

                // Rejections have their own slots, so that an approval cannot displace one.
                let is_rejection = body.verdict == ApprovalVerdict::Reject;
                let key = (body.role.clone(), body.request, is_rejection);
                insert_if_newer(&mut self.decisions, key, body.issued, body, part);
            }

            PartKind::JOIN_REQUEST => self.verify_and_add_request(part, &roster)?,

            // A member asks to have new keys listed. Only its latest request is kept.
            PartKind::RENEWAL => {
                // A renewal without new keys needs no officer, and is dropped.
                if let Some(body) = verify_renewal(bytes, chain)? {
                    insert_if_newer(&mut self.renewals, body.hub, body.created, (), part);
                }
            }

            // A draft of the next member list. The officers' signatures arrive as separate parts.
            PartKind::PROPOSAL => {
                let body = chain.check_unsigned(bytes, clock::now())?;
                insert_if_newer(&mut self.proposals, roster_digest(bytes), body.issued, body, part);
            }
            PartKind::SIGNATURE => self.verify_and_add_signature(part, &roster)?,
            PartKind::POLICY => {
                // A bundle is identified by its content, so it has no newer version and needs no time.
                let digest = PolicyBundle::from_bytes(bytes)?.digest();
                insert_if_newer(&mut self.policies, digest, UnixSeconds(0), (), part);
            }
            _ => {}
        }

        Ok(())
    }

    /// An invitation lets in only the first request, so that a theft shows when the invited hub tries it.
    fn verify_and_add_request(&mut self, part: &PacketPart, roster: &VerifiedRoster) -> Result<(), Refusal> {
        let applicant = Applicant::parse_and_check(&part.bytes, &roster.consortium())?;
        applicant.check_can_join_roster(roster)?;

        let invitation = applicant.invitation();
        if invitation.is_some() && !self.invitations.values().any(|slot| applicant.answers(&slot.value)) {
            return Err(InvitationError::Unknown.into());
        }
        if invitation.is_some() && self.requests.values().any(|slot| slot.value == invitation) {
            return Err(InvitationError::Used.into());
        }

        insert_if_newer(&mut self.requests, *applicant.digest(), applicant.created(), invitation, part);
        Ok(())
    }

    /// Stores an officer's signature if it verifies over one of the open proposals.
    fn verify_and_add_signature(&mut self, part: &PacketPart, roster: &VerifiedRoster) -> Result<(), Refusal> {
        let signature: RosterSignature = codec::decode(&part.bytes, STATEMENT_BYTES_MAX)?;
        let signed = self.proposals.iter().find(|(digest, slot)| {
            let message = roster_signing_bytes(&roster.consortium(), slot.value.version, digest);
            files::is_signed_by_officer(&message, &signature, roster)
        });
        let (digest, proposal) = signed.ok_or("a signature is not by a listed officer over an open proposal")?;

        insert_if_newer(&mut self.signatures, signature.role.clone(), proposal.time, (*digest, signature), part);
        Ok(())
    }

    /// Drops each officer's surplus, and every part that no officer's signature covers.
    fn drop_surplus_and_unsigned(&mut self, roster: &VerifiedRoster) {
        // A rejection stays without its request: it must block that request if another officer approves it later.
        self.decisions.retain(|(_, request, is_rejection), _| *is_rejection || self.requests.contains_key(request));
        drop_surplus(&mut self.decisions, |body| &body.role);
        drop_surplus(&mut self.invitations, |signed| &signed.signature.role);

        // A request needs an approval or an invitation, a proposal a signature, and a policy bundle a roster that names it.
        let approvals = self.decisions.values().filter(|slot| slot.value.verdict == ApprovalVerdict::Approve);
        let approved: BTreeSet<_> = approvals.map(|slot| slot.value.request).collect();
        let invited: BTreeSet<_> = self.invitations.values().map(|slot| Some(slot.value.digest)).collect();
        self.requests.retain(|digest, slot| approved.contains(digest) || invited.contains(&slot.value));
        self.proposals.retain(|digest, _| self.signatures.values().any(|slot| slot.value.0 == *digest));

        let bodies = self.proposals.values().map(|slot| &slot.value).chain([roster.body()]);
        let named: BTreeSet<_> = bodies.filter_map(|body| body.policy).collect();
        self.policies.retain(|digest, _| named.contains(digest));
    }

    /// Checks that `request` answers the invitation with this digest, and that no officer has rejected either.
    pub(super) fn check_invitation_is_open(
        &self,
        digest: &[u8; 32],
        request: &EnrolmentBody,
    ) -> Result<(), InvitationError> {
        let invitation = self.invitations.get(&request.domain).map(|slot| &slot.value);
        if !invitation.is_some_and(|signed| signed.digest == *digest && signed.is_answered_by(request)) {
            return Err(InvitationError::Unknown);
        }

        let subjects = [*digest, request.digest()];
        let mut decisions = self.decisions.values().map(|slot| &slot.value);
        match decisions.find(|body| body.verdict == ApprovalVerdict::Reject && subjects.contains(&body.request)) {
            Some(body) => Err(InvitationError::Rejected {
                role: body.role.clone(),
                reason: body.reason.clone().unwrap_or_default(),
            }),
            None => Ok(()),
        }
    }

    /// The signatures of the leading proposal that lists `hub`.
    pub(super) fn count_signatures_admitting(&self, hub: &HubId) -> u32 {
        let admitting = self.proposals.iter().filter(|(_, slot)| slot.value.hub(hub).is_some());
        let count = admitting.map(|(digest, _)| self.list_signatures(*digest).count()).max().unwrap_or(0);
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    pub(super) fn find_policy(&self, digest: &PolicyDigest) -> Option<&[u8]> {
        self.policies.get(digest).map(|slot| slot.part.bytes.as_slice())
    }

    fn list_signatures(&self, proposal: RosterDigest) -> impl Iterator<Item = &RosterSignature> {
        self.signatures.values().filter(move |slot| slot.value.0 == proposal).map(|slot| &slot.value.1)
    }

    /// The proposal that a quorum has signed. There is at most one, because each officer has one slot.
    pub(super) fn assemble_signed_roster(&self, quorum: usize) -> Option<SignedRoster> {
        let (digest, slot) =
            self.proposals.iter().find(|(digest, _)| self.list_signatures(**digest).count() >= quorum)?;
        Some(SignedRoster::new(slot.part.bytes.clone(), self.list_signatures(*digest).cloned().collect()))
    }
}

/// Keeps only the newest [`PER_OFFICER_MAX`] slots of each officer.
fn drop_surplus<K: Ord + Clone, T>(slots: &mut BTreeMap<K, Slot<T>>, signer: fn(&T) -> &String) {
    let mut newest_first: Vec<_> =
        slots.iter().map(|(key, slot)| (Reverse(slot.time), key.clone(), signer(&slot.value).clone())).collect();
    newest_first.sort();

    let mut counts = BTreeMap::<String, usize>::new();
    for (_, key, officer) in newest_first {
        let count = counts.entry(officer).or_default();
        *count += 1;
        if *count > PER_OFFICER_MAX {
            slots.remove(&key);
        }
    }
}

/// How many parts of a kind the mailbox can hold. No more are verified from one message.
fn max_parts_of_kind(kind: PartKind, roster: &RosterBody) -> usize {
    match kind {
        PartKind::DECISION | PartKind::INVITATION => roster.officers.len() * PER_OFFICER_MAX,
        PartKind::JOIN_REQUEST => 2 * roster.officers.len() * PER_OFFICER_MAX,
        PartKind::RENEWAL => roster.hubs.len(),
        // An officer also sends the bundle that is in force.
        PartKind::POLICY => roster.officers.len() + 1,
        _ => roster.officers.len(),
    }
}

fn insert_if_newer<K: Ord, T>(
    slots: &mut BTreeMap<K, Slot<T>>,
    key: K,
    time: UnixSeconds,
    value: T,
    part: &PacketPart,
) {
    if slots.get(&key).is_none_or(|held| held.time < time) {
        slots.insert(key, Slot { value, time, digest: PartDigest::of(part), part: part.clone() });
    }
}

fn iter_parts<K, T>(slots: &BTreeMap<K, Slot<T>>) -> impl Iterator<Item = (PartDigest, &PacketPart)> {
    slots.values().map(|slot| (slot.digest, &slot.part))
}

/// Why a part is refused. It is only ever shown to the sender.
type Refusal = Box<dyn std::error::Error>;

fn verify_decision(bytes: &[u8], roster: &VerifiedRoster) -> Result<ApprovalBody, Refusal> {
    let body = Approval::from_bytes(bytes)?.verify(roster, clock::now(), &Verifier)?;
    if clock::now().0.saturating_sub(body.issued.0) >= ENROLMENT_SECONDS_MAX {
        return Err("the decision is older than 14 days".into());
    }
    Ok(body)
}

/// `None` if the roster already lists all keys of the request, so that the officers have nothing to do.
fn verify_renewal(bytes: &[u8], chain: &RosterChain) -> Result<Option<RenewalBody>, Refusal> {
    let roster = chain.effective();
    let request = RenewalRequest::from_bytes(bytes)?;
    let body = request.authenticate(&roster, clock::now(), &Verifier)?;
    let Some(hub) = roster.hub(&body.hub).filter(|hub| has_keys_missing_from_roster(&request, &body, hub)) else {
        return Ok(None);
    };

    if !roster.is_active(&hub.id) {
        return Err(format!("{} is not active, so its request must travel as a file", hub.domain).into());
    }
    if request.check(&roster, clock::now(), &Verifier)?.ends_newer_key(chain) {
        return Err(RenewalError::Overtaken.into());
    }
    Ok(Some(body))
}
