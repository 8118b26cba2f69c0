//! The parts that a hub carries, each verified against the roster and the clock. Each signer has a fixed number of slots, and cannot
//! displace another's parts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::Verifier;
use cresset_hub::lifecycle::renewal::certificate::CertificateValidity;
use cresset_hub::membership::{Membership, MembershipSnapshot};
use cresset_network::transport;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_SECONDS_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::digest::{p384_spki_digest, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::EnrolmentRequest;
use cresset_protocol::membership::packet::{PacketPart, PartKind};
use cresset_protocol::membership::proposals::{CARRIED_KINDS, CERTIFICATE_CHAIN, PartDigest};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalError, RenewalRequest};
use cresset_protocol::membership::roster::{HubEntry, RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::{RosterChain, welcome};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

/// How many decisions of one officer are kept: enough for all Member States to apply at once.
pub(crate) const DECISIONS_PER_OFFICER_MAX: usize = 32;

/// A part with its verified content.
pub(crate) struct Slot<T> {
    pub(crate) value: T,
    /// A part replaces the one in its slot only if this time is later, so that a replay changes nothing.
    time: UnixSeconds,
    digest: PartDigest,
    part: PacketPart,
}

#[derive(Default)]
pub(crate) struct OpenParts {
    pub(crate) requests: BTreeMap<[u8; 32], Slot<RequestSummary>>,
    pub(crate) renewals: BTreeMap<HubId, Slot<RequestSummary>>,
    pub(crate) proposals: BTreeMap<RosterDigest, Slot<RosterBody>>,
    pub(crate) certificates: BTreeMap<HubId, Slot<UnixSeconds>>,
    /// By officer, request, and whether it is a rejection.
    decisions: BTreeMap<(String, [u8; 32], bool), Slot<ApprovalBody>>,
    /// By officer. Signatures do not expire: the officer's journal refuses any other proposal for this version.
    signatures: BTreeMap<String, Slot<(RosterDigest, RosterSignature)>>,
    policies: BTreeMap<PolicyDigest, Slot<()>>,
}

impl OpenParts {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PartDigest, &PacketPart)> {
        iter_parts(&self.requests)
            .chain(iter_parts(&self.renewals))
            .chain(iter_parts(&self.proposals))
            .chain(iter_parts(&self.certificates))
            .chain(iter_parts(&self.decisions))
            .chain(iter_parts(&self.signatures))
            .chain(iter_parts(&self.policies))
    }

    pub(crate) fn digests(&self) -> BTreeSet<PartDigest> {
        self.iter().map(|(digest, _)| digest).collect()
    }

    /// Adds the parts that verify, and returns why others were refused.
    pub(crate) fn verify_merge_and_prune(&mut self, offered: &[PacketPart], verifier: &PartVerifier) -> Vec<String> {
        let known = self.digests();
        let mut refusals = Vec::new();
        for kind in CARRIED_KINDS {
            let limit = max_parts_of_kind(kind, verifier.snapshot.roster.body());
            let mut new = offered.iter().filter(|part| part.kind == kind && !known.contains(&PartDigest::of(part)));
            for part in new.by_ref().take(limit) {
                if let Err(refusal) = self.verify_and_add(part, verifier) {
                    refusals.push(refusal.to_string());
                }
            }
            if new.next().is_some() {
                refusals.push(format!("more than {limit} new parts of kind {}", kind.0));
            }
        }

        self.drop_surplus_and_unsigned();
        refusals
    }

    /// Verifies a part and stores it in its slot. It replaces the part in that slot only if it is newer, so a
    /// replay changes nothing.
    ///
    /// A part is one document of a pending change to the membership, such as a request to join or an officer's
    /// signature. Its slot is its key in the map for its kind. Unknown kinds are ignored.
    fn verify_and_add(&mut self, part: &PacketPart, verifier: &PartVerifier) -> Result<(), Refusal> {
        let bytes = part.bytes.as_slice();
        match part.kind {
            // An officer has approved or rejected a request.
            PartKind::DECISION => {
                let body = verifier.verify_decision(bytes)?;

                // Rejections have their own slots, so that an approval cannot displace one.
                let is_rejection = body.verdict == ApprovalVerdict::Reject;
                let key = (body.role.clone(), body.request, is_rejection);
                insert_if_newer(&mut self.decisions, key, body.issued, body, part);
            }

            // A new hub asks to join.
            PartKind::JOIN_REQUEST => {
                let request = verifier.verify_join_request(bytes)?;
                insert_if_newer(&mut self.requests, request.digest, request.created, request, part);
            }

            // A member asks to have new keys listed. Only its latest request is kept.
            PartKind::RENEWAL => {
                // A renewal without new keys needs no officer, and is dropped.
                if let Some((hub, request)) = verifier.verify_renewal(bytes)? {
                    insert_if_newer(&mut self.renewals, hub, request.created, request, part);
                }
            }

            // A draft of the next member list. The officers' signatures arrive as separate parts.
            PartKind::PROPOSAL => {
                let body = verifier.chain.check_unsigned(bytes, verifier.now)?;
                insert_if_newer(&mut self.proposals, roster_digest(bytes), body.issued, body, part);
            }
            PartKind::SIGNATURE => self.verify_and_add_signature(part, verifier)?,
            PartKind::POLICY => {
                // A bundle is identified by its content, so it has no newer version and needs no time.
                let digest = PolicyBundle::from_bytes(bytes)?.digest();
                insert_if_newer(&mut self.policies, digest, UnixSeconds(0), (), part);
            }
            CERTIFICATE_CHAIN => {
                // Of a hub's certificates, the one that expires last is kept.
                let (hub, until) = verifier.verify_certificate(bytes)?;
                insert_if_newer(&mut self.certificates, hub, until, until, part);
            }
            _ => {}
        }

        Ok(())
    }

    /// Stores an officer's signature if it verifies over one of the open proposals.
    fn verify_and_add_signature(&mut self, part: &PacketPart, verifier: &PartVerifier) -> Result<(), Refusal> {
        let signature: RosterSignature = codec::decode(&part.bytes, STATEMENT_BYTES_MAX)?;
        let signed = self
            .proposals
            .iter()
            .find(|(digest, slot)| verifier.is_valid_officer_signature(&signature, slot.value.version, digest));
        let (digest, proposal) = signed.ok_or("a signature is not by a listed officer over an open proposal")?;

        insert_if_newer(&mut self.signatures, signature.role.clone(), proposal.time, (*digest, signature), part);
        Ok(())
    }

    /// Drops each officer's surplus decisions, and every part that no officer's signature covers.
    fn drop_surplus_and_unsigned(&mut self) {
        // A rejection stays without its request: it must block that request if another officer approves it later.
        self.decisions.retain(|(_, request, is_rejection), _| *is_rejection || self.requests.contains_key(request));
        self.drop_surplus_decisions();

        // A request needs an approval, a proposal a signature, and a policy bundle a proposal that names it.
        let approvals = self.decisions.values().filter(|slot| slot.value.verdict == ApprovalVerdict::Approve);
        let approved: BTreeSet<_> = approvals.map(|slot| slot.value.request).collect();
        self.requests.retain(|digest, _| approved.contains(digest));
        self.proposals.retain(|digest, _| self.signatures.values().any(|slot| slot.value.0 == *digest));
        self.policies.retain(|digest, _| self.proposals.values().any(|slot| slot.value.policy == Some(*digest)));
    }

    /// Keeps only the newest [`DECISIONS_PER_OFFICER_MAX`] decisions of each officer.
    fn drop_surplus_decisions(&mut self) {
        let mut newest_first: Vec<_> =
            self.decisions.iter().map(|(key, slot)| (Reverse(slot.time), key.clone())).collect();
        newest_first.sort();

        let mut counts = BTreeMap::<String, usize>::new();
        for (_, key) in newest_first {
            let (officer, ..) = &key;
            let count = counts.entry(officer.clone()).or_default();
            *count += 1;
            if *count > DECISIONS_PER_OFFICER_MAX {
                self.decisions.remove(&key);
            }
        }
    }

    /// The officers who decided on a request in this way.
    pub(crate) fn list_officers_with_verdict(&self, request: &[u8; 32], verdict: ApprovalVerdict) -> Vec<String> {
        let decisions = self.decisions.values().map(|slot| &slot.value);
        let matching = decisions.filter(|body| body.request == *request && body.verdict == verdict);
        matching.map(|body| body.role.clone()).collect()
    }

    pub(crate) fn list_signatures(&self, proposal: RosterDigest) -> impl Iterator<Item = &RosterSignature> {
        self.signatures.values().filter(move |slot| slot.value.0 == proposal).map(|slot| &slot.value.1)
    }

    /// The proposal that a quorum has signed. There is at most one, because each officer has one slot.
    pub(crate) fn assemble_signed_roster(&self, quorum: usize) -> Option<SignedRoster> {
        let (digest, slot) =
            self.proposals.iter().find(|(digest, _)| self.list_signatures(**digest).count() >= quorum)?;
        Some(SignedRoster::new(slot.part.bytes.clone(), self.list_signatures(*digest).cloned().collect()))
    }
}

/// How many parts of a kind a hub can hold. No more are verified from one message.
fn max_parts_of_kind(kind: PartKind, roster: &RosterBody) -> usize {
    match kind {
        PartKind::DECISION | PartKind::JOIN_REQUEST => roster.officers.len() * DECISIONS_PER_OFFICER_MAX,
        PartKind::RENEWAL | CERTIFICATE_CHAIN => roster.hubs.len(),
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

/// A verified request to join, or for new keys.
pub(crate) struct RequestSummary {
    /// The applicant or hub, for display.
    pub(crate) name: String,
    /// The digest that people compare by telephone.
    pub(crate) digest: [u8; 32],
    pub(crate) created: UnixSeconds,
}

/// The membership and time against which parts are verified.
pub(crate) struct PartVerifier {
    pub(crate) snapshot: Arc<MembershipSnapshot>,
    pub(crate) chain: RosterChain,
    pub(crate) now: UnixSeconds,
    transport: Arc<transport::Membership>,
}

impl PartVerifier {
    pub(crate) fn new(membership: &Membership, now: UnixSeconds) -> Self {
        let snapshot = membership.snapshot();
        let transport = membership.subscribe_transport().borrow().clone();
        Self { snapshot, chain: membership.chain(), now, transport }
    }

    fn verify_decision(&self, bytes: &[u8]) -> Result<ApprovalBody, Refusal> {
        let body = Approval::from_bytes(bytes)?.verify(&self.snapshot.roster, self.now, &Verifier)?;
        if self.now.0.saturating_sub(body.issued.0) >= ENROLMENT_SECONDS_MAX {
            return Err("the decision is older than 14 days".into());
        }
        Ok(body)
    }

    fn verify_join_request(&self, bytes: &[u8]) -> Result<RequestSummary, Refusal> {
        let roster = &self.snapshot.roster;
        if AssociateRequest::from_bytes(bytes).is_ok() {
            let checked = CheckedAssociate::read(bytes, &roster.consortium(), self.now)?;
            checked.check_against(roster)?;
            let request = checked.request();
            let name = format!("{} ({})", request.name, request.role.word());
            return Ok(RequestSummary { name, digest: *checked.digest(), created: request.created });
        }

        let checked = EnrolmentRequest::from_bytes(bytes)?.check(&roster.consortium(), self.now, &Verifier)?;
        checked.check_against(roster)?;
        let body = checked.body();
        let name = format!("{} ({})", body.domain, body.country);
        Ok(RequestSummary { name, digest: *checked.digest(), created: body.created })
    }

    /// `None` if the roster already lists all keys of the request, so that the officers have nothing to do.
    fn verify_renewal(&self, bytes: &[u8]) -> Result<Option<(HubId, RequestSummary)>, Refusal> {
        let roster = &self.snapshot.roster;
        let request = RenewalRequest::from_bytes(bytes)?;
        let body = request.authenticate(roster, self.now, &Verifier)?;
        let Some(hub) = roster.hub(&body.hub).filter(|hub| has_keys_missing_from_roster(&request, &body, hub)) else {
            return Ok(None);
        };

        if !self.snapshot.may_receive(&hub.id) {
            return Err(format!("{} is suspended or blocked, so its request must travel as a file", hub.domain).into());
        }
        if request.check(roster, self.now, &Verifier)?.ends_newer_key(&self.chain) {
            return Err(RenewalError::Overtaken.into());
        }

        let name = format!("{} ({})", hub.domain, hub.country);
        Ok(Some((hub.id, RequestSummary { name, digest: request.digest(), created: body.created })))
    }

    /// Whether a listed officer made this signature over this proposal.
    fn is_valid_officer_signature(
        &self,
        signature: &RosterSignature,
        version: RosterVersion,
        digest: &RosterDigest,
    ) -> bool {
        let roster = &self.snapshot.roster;
        let message = roster_signing_bytes(&roster.consortium(), version, digest);
        let officer = roster.body().officers.iter().find(|officer| officer.role == signature.role);
        officer.is_some_and(|officer| officer.keys.verify(&Verifier, &message, &signature.signatures))
    }

    /// Returns the hub and the end of its certificate. An expired one is accepted, because officers must see that date too.
    fn verify_certificate(&self, bytes: &[u8]) -> Result<(HubId, UnixSeconds), Refusal> {
        let chain: Vec<welcome::CertificateDer> = codec::decode(bytes, STATEMENT_BYTES_MAX)?;
        let chain: Vec<CertificateDer<'_>> = chain.into_iter().map(|der| CertificateDer::from(der.0)).collect();
        let (leaf, issuers) = chain.split_first().ok_or("the certificate chain is empty")?;
        let until = CertificateValidity::from_der(leaf).ok_or("invalid certificate")?.until;

        let key = transport::spki_digest(leaf)?;
        let hub = self.snapshot.roster.hub_by_spki(&key).ok_or("the roster does not list the certificate's key")?;

        // Without revocations: a replayed certificate must not raise the alarm that its hub has connected with it.
        let membership = transport::Membership::clone(&self.transport).with_revocations(Arc::default());
        let last_valid = UnixTime::since_unix_epoch(Duration::from_secs(self.now.0.min(until.0.saturating_sub(1))));
        transport::judge_certificate(watch::channel(Arc::new(membership)).1, leaf, issuers, last_valid)?;
        Ok((hub.id, until))
    }
}

fn has_keys_missing_from_roster(request: &RenewalRequest, body: &RenewalBody, hub: &HubEntry) -> bool {
    let log_keys = || hub.logs.iter().flat_map(|log| &log.keys);
    body.next_tls_key.as_ref().is_some_and(|key| !hub.tls_keys.contains(&p384_spki_digest(key)))
        || body.log.as_ref().is_some_and(|next| !log_keys().any(|period| period.keys == next.keys))
        || body.next_authentication_key.as_ref().is_some_and(|key| *key != hub.authentication_key)
        || body.encryption_keys.iter().any(|key| !hub.encryption_keys.contains(key))
        || request.next_recovery_key().is_some_and(|key| key != hub.recovery_key)
}
