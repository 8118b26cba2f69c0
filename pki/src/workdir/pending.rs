//! Finds the requests, offers and proposals that wait in a key holder's input. Every signature is verified against the
//! roster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cresset_crypto::Verifier;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, RosterDigest, UnixSeconds};
use cresset_protocol::limits::{
    ENROLMENT_BYTES_MAX, ENROLMENT_SECONDS_MAX, HUBS_MAX, OFFICERS_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX,
};
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::AssociateRequest;
use cresset_protocol::membership::digest::{p384_spki_digest, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::invitation::{InvitationError, SignedInvitation};
use cresset_protocol::membership::officer_offer::{OfferBody, OfficerOffer};
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::recovery::{CheckedRecovery, RecoveryRequest};
use cresset_protocol::membership::renewal::{CheckedRenewal, RenewalBody, RenewalRequest};
use cresset_protocol::membership::roster::{HubEntry, Officer, RosterBody, RosterSignature};
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;

use super::inbox::{Inbox, Origin, Source, sanitise_error};
use crate::error::{PacketError, PkiError, Result};
use crate::membership::has_keys_missing_from_roster;
use crate::report::short_hex;
use crate::request::{self, Applicant};
use crate::roster::recovery;
use crate::{clock, files};

/// Maximum number of competing proposals to consider. Normally there is one.
const PROPOSALS_MAX: usize = 8;
/// Maximum number of open requests to join, of renewal requests, and of recovery requests.
const REQUESTS_MAX: usize = 2 * HUBS_MAX;

type PartReader = fn(&mut PendingParts, &Source, &[u8], &RosterChain) -> Result<()>;

#[derive(Default)]
pub(super) struct PendingParts {
    /// The newest invitation for each domain.
    pub(super) invitations: BTreeMap<String, PendingInvitation>,
    /// Requests of hubs and associates that are not in the roster.
    pub(super) requests: Vec<PendingJoinRequest>,
    /// Proposals for the next roster version, the one with most signatures first.
    pub(super) proposals: Vec<PendingRosterProposal>,
    /// Enrolment requests of hubs that are now active in the roster.
    admitted: Vec<AdmittedHubRequest>,
    /// Renewal requests of members, newest first.
    pub(super) renewals: Vec<PendingRenewal>,
    pub(super) recoveries: Vec<PendingRecovery>,
    pub(super) offers: Vec<PendingOffer>,
    /// The policy bundles that the roster or a proposal names.
    pub(super) policies: BTreeMap<PolicyDigest, Vec<u8>>,
    /// Hubs for which there is a welcome file.
    pub(super) welcomed: BTreeSet<HubId>,
    /// Parts that were left out, and why.
    pub(super) warnings: Vec<String>,
}

impl PendingParts {
    /// Finds the unfinished business in the files that a user has received: requests to join or to change keys,
    /// officers' votes, and proposed member lists with their signatures. Each such document (part) is verified
    /// against the member lists in `chain`, and kept only if it is still open.
    pub(super) fn collect_verified_open_parts(inbox: &Inbox, chain: &RosterChain) -> Result<Self> {
        // Each kind comes after those that it refers to: a vote after its request, a signature after its proposal.
        let readers: [(PartKind, PartReader); 9] = [
            (PartKind::INVITATION, Self::add_invitation),
            (PartKind::JOIN_REQUEST, Self::add_request),
            (PartKind::RENEWAL, Self::add_renewal),
            (PartKind::RECOVERY, Self::add_recovery),
            (PartKind::OFFICER_OFFER, Self::add_offer),
            (PartKind::DECISION, Self::add_decision),
            (PartKind::PROPOSAL, Self::add_proposal),
            (PartKind::SIGNATURE, Self::add_signature),
            (PartKind::POLICY, Self::add_policy_if_referenced),
        ];

        let mut pending = Self::default();
        for (kind, add) in readers {
            for (source, bytes) in inbox.parts(kind) {
                if let Err(error) = add(&mut pending, source, bytes, chain) {
                    // Depending on where it came from, a bad part is an error, a warning, or a harmless leftover.
                    pending.warnings.extend(classify_invalid_part(source, kind, bytes, error)?);
                }
            }
        }

        // A welcome carries a hub's certificate. It is encrypted to that hub, so note only who has been sent one.
        let welcomes = inbox.parts(PartKind::WELCOME).filter_map(|(_, bytes)| WelcomeBundle::from_bytes(bytes).ok());
        pending.welcomed = welcomes.map(|welcome| welcome.hub).collect();

        for invitation in pending.invitations.values().filter(|invitation| invitation.rejection.is_some()) {
            pending.requests.retain(|request| !request.applicant.answers(&invitation.signed));
        }

        // Callers rely on the proposal with the most signatures being first.
        pending.proposals.sort_by_key(|proposal| Reverse(proposal.signatures.len()));
        pending.drop_superseded_renewals();
        Ok(pending)
    }

    /// Adds everything that is open, except proposals that nobody has signed.
    pub(super) fn add_to_packet(&self, packet: &mut Packet) {
        for PendingInvitation { signed, rejection } in self.invitations.values() {
            packet.insert(PartKind::INVITATION, codec::encode(signed));
            rejection.iter().for_each(|(_, decision)| packet.insert(PartKind::DECISION, decision.to_bytes()));
        }
        for request in &self.requests {
            packet.insert(PartKind::JOIN_REQUEST, request.bytes.clone());
            request.decisions.iter().for_each(|(_, decision)| packet.insert(PartKind::DECISION, decision.to_bytes()));
        }
        for proposal in self.proposals.iter().filter(|proposal| !proposal.signatures.is_empty()) {
            packet.insert(PartKind::PROPOSAL, proposal.bytes.clone());
            proposal.signatures.values().for_each(|one| packet.insert(PartKind::SIGNATURE, codec::encode(one)));
        }
        self.admitted.iter().for_each(|request| packet.insert(PartKind::JOIN_REQUEST, request.bytes.clone()));
        self.renewals.iter().for_each(|renewal| packet.insert(PartKind::RENEWAL, renewal.bytes.clone()));
        self.offers.iter().for_each(|offer| packet.insert(PartKind::OFFICER_OFFER, offer.bytes.clone()));
        self.policies.values().for_each(|bundle| packet.insert(PartKind::POLICY, bundle.clone()));

        // Anybody can write a recovery request, so it is passed on only once an officer has signed for it.
        for recovery in &self.recoveries {
            let signed = self.proposals.iter().filter(|proposal| !proposal.signatures.is_empty());
            let mut proposed_hubs = signed.flat_map(|proposal| &proposal.body.hubs);
            if recovery.new_keys.is_none() || proposed_hubs.any(|hub| recovery.request.body().is_listed_in(hub)) {
                packet.insert(PartKind::RECOVERY, recovery.request.to_bytes());
            }
        }
    }

    /// Whether `key` is the TLS key of a recovery request that the officers have accepted.
    pub(super) fn is_recovered_tls_key(&self, key: &P384PublicKey) -> bool {
        self.recoveries.iter().any(|recovery| recovery.new_keys.is_none() && recovery.request.body().tls_key == *key)
    }

    /// The listed key that the hub's newest request wants certified, and the earliest time of issue that satisfies it.
    pub(super) fn find_certificate_request(&self, hub: &HubEntry) -> Option<(&P384PublicKey, UnixSeconds)> {
        let mut renewals = self.renewals.iter().filter(|one| one.body.hub == hub.id && one.new_keys.is_none());
        if let Some(renewal) = renewals.find(|one| one.is_certificate_only() || one.body.next_tls_key.is_some()) {
            return Some((renewal.body.certificate_key(hub), renewal.body.created));
        }

        let mut recoveries = self.recoveries.iter().map(|recovery| recovery.request.body());
        if let Some(recovery) = recoveries.find(|body| body.is_listed_in(hub) && hub.tls_keys.len() == 1) {
            return Some((&recovery.tls_key, recovery.created));
        }

        // With a second key in the roster, the hub has moved on from the key with which it joined.
        let admitted = self.admitted.iter().find(|one| one.body.hub == hub.id && hub.tls_keys.len() == 1)?;
        Some((&admitted.body.tls_key, admitted.body.created))
    }

    /// Invitations that have expired, or whose author was replaced, stay in old packets, so those that fail are skipped.
    fn add_invitation(&mut self, _: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let Ok(signed) = SignedInvitation::verify(bytes, &chain.effective(), clock::now(), &Verifier) else {
            return Ok(());
        };
        let known = self.invitations.get(&signed.terms.domain);
        if known.is_none_or(|known| known.signed.terms.created < signed.terms.created) {
            self.invitations.insert(signed.terms.domain.clone(), PendingInvitation { signed, rejection: None });
        }
        Ok(())
    }

    /// Verifies a hub's or an associate's request to join, and keeps it as open unless its sender was already
    /// admitted.
    fn add_request(&mut self, source: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        if self.requests.iter().any(|known| known.bytes == bytes) {
            return Ok(());
        }
        let roster = chain.effective();

        // Requests stay in the folder after the admission. They must not bring back a member that was removed since.
        if let Ok(request) = AssociateRequest::from_bytes(bytes) {
            if chain.iter().flat_map(|old| &old.body().associates).any(|old| old.encryption == request.encryption) {
                return Ok(());
            }
        } else {
            let body: EnrolmentBody = codec::decode(&EnrolmentRequest::from_bytes(bytes)?.body, ENROLMENT_BYTES_MAX)?;
            if let Some(hub) = roster.hub(&body.hub) {
                // Keep the request with which an active hub joined, because the issuing CA takes the key to certify from it.
                let is_listed = roster.is_active(&hub.id) && hub.tls_keys.contains(&p384_spki_digest(&body.tls_key));
                let is_new = !self.admitted.iter().any(|other| other.body.hub == hub.id);
                if is_listed && is_new && request::check_hub_request(bytes, &roster.consortium(), clock::now()).is_ok()
                {
                    self.admitted.push(AdmittedHubRequest { bytes: bytes.to_vec(), body });
                }
                return Ok(());
            }
        }
        let applicant = Applicant::parse_and_check(bytes, &roster.consortium())?;

        // A request ends with its invitation.
        let invitation = self.invitations.values().find(|invitation| applicant.answers(&invitation.signed));
        let invited_by = invitation.map(|invitation| invitation.signed.signature.role.clone());
        if invited_by.is_none() && applicant.invitation().is_some() {
            return if source.is_single_file { Err(InvitationError::Unknown.into()) } else { Ok(()) };
        }
        applicant.check_can_join_roster(&roster)?;

        if !self.requests.iter().any(|other| other.applicant.digest() == applicant.digest()) {
            check_item_count_below_limit(&self.requests, REQUESTS_MAX, "requests to join")?;
            self.requests.push(PendingJoinRequest {
                path: source.path_if_loose_exchange_file(),
                bytes: bytes.to_vec(),
                applicant,
                decisions: Vec::new(),
                invited_by,
                is_code_confirmed: false,
            });
        }
        Ok(())
    }

    fn add_renewal(&mut self, source: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let request = RenewalRequest::from_bytes(bytes)?;
        let digest = request.digest();
        if self.renewals.iter().any(|known| known.digest == digest) {
            return Ok(());
        }

        let roster = chain.effective();
        let body = request.authenticate(&roster, clock::now(), &Verifier)?;
        let Some(hub) = roster.hub(&body.hub) else { return Ok(()) };
        // A request that was already applied fails this check, and then only asks for a certificate.
        let checked = request.check(&roster, clock::now(), &Verifier).ok();
        let has_recovery_key = request.next_recovery_key().is_some();
        let has_new_keys = has_keys_missing_from_roster(&request, &body, hub);
        let new_keys = checked.filter(|checked| has_new_keys && !checked.ends_newer_key(chain));

        check_item_count_below_limit(&self.renewals, REQUESTS_MAX, "renewal requests")?;
        let path = source.path_if_loose_exchange_file();
        let domain = hub.domain.clone();
        self.renewals.push(PendingRenewal {
            path,
            bytes: bytes.to_vec(),
            digest,
            domain,
            body,
            has_recovery_key,
            new_keys,
        });
        Ok(())
    }

    fn add_recovery(&mut self, source: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let request = RecoveryRequest::from_bytes(bytes)?;
        if self.recoveries.iter().any(|known| known.request.body() == request.body()) {
            return Ok(());
        }

        let roster = chain.effective();
        let hub = request.verify(&roster, clock::now(), &Verifier)?;
        let is_accepted = request.body().is_listed_in(hub);
        let new_keys = if is_accepted { None } else { Some(recovery::check_request(&request, chain)?) };

        check_item_count_below_limit(&self.recoveries, REQUESTS_MAX, "recovery requests")?;
        let path = source.path_if_loose_exchange_file();
        self.recoveries.push(PendingRecovery { path, request, domain: hub.domain.clone(), new_keys });
        Ok(())
    }

    /// Once a hub's request for new keys is in the roster, its earlier requests must not be proposed.
    fn drop_superseded_renewals(&mut self) {
        self.renewals
            .sort_by_key(|renewal| Reverse((renewal.body.created, renewal.new_keys.is_some(), renewal.digest)));
        let mut applied = BTreeSet::new();
        self.renewals.retain(|renewal| {
            if renewal.new_keys.is_none() && !renewal.is_certificate_only() {
                applied.insert(renewal.body.hub);
            }
            renewal.new_keys.is_none() || !applied.contains(&renewal.body.hub)
        });
    }

    fn add_offer(&mut self, _: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let consortium = chain.founding().consortium();
        let officer = OfficerOffer::from_bytes(bytes)?.check(&consortium, clock::now(), &Verifier)?.officer;
        // An old offer must not bring back keys that were replaced since.
        let was_listed = chain.iter().flat_map(|old| &old.body().officers).any(|old| old.keys == officer.keys);
        if !was_listed && self.offers.iter().all(|known| known.officer != officer) {
            check_item_count_below_limit(&self.offers, OFFICERS_MAX, "offers of new officers")?;
            self.offers.push(PendingOffer { bytes: bytes.to_vec(), officer });
        }
        Ok(())
    }

    fn add_decision(&mut self, source: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let roster = chain.effective();
        let decision = Approval::from_bytes(bytes)?;
        let body: ApprovalBody = codec::decode(&decision.body, STATEMENT_BYTES_MAX)?;
        if let Some(request) = self.requests.iter_mut().find(|request| *request.applicant.digest() == body.request) {
            if !request.decisions.iter().any(|(_, known)| known.body == decision.body) {
                request.decisions.push((decision.verify(&roster, clock::now(), &Verifier)?, decision));
            }
            return Ok(());
        }

        if let Some(invitation) = self.invitations.values_mut().find(|one| one.signed.digest == body.request) {
            if body.verdict == ApprovalVerdict::Reject {
                invitation.rejection = Some((decision.verify(&roster, clock::now(), &Verifier)?, decision));
            }
            return Ok(());
        }

        if self.should_report_missing_request(source, &body, &roster) {
            let role = decision.verify(&roster, clock::now(), &Verifier)?.role;
            return Err(PacketError::NoRequest { role, digest: short_hex(&body.request) }.into());
        }
        Ok(())
    }

    /// Whether the user should hear of a `decision` that matches no open request.
    fn should_report_missing_request(&self, source: &Source, decision: &ApprovalBody, roster: &VerifiedRoster) -> bool {
        // The decisions in a packet lapse with their request.
        let is_settled = source.has_part_of_kinds(&[PartKind::JOIN_REQUEST, PartKind::INVITATION])
            || self.admitted.iter().any(|admitted| admitted.body.digest() == decision.request);
        if is_settled {
            return false;
        }

        match source.origin {
            Origin::Argument => true,
            // Old decisions stay in the folder.
            Origin::Folder => decision.issued >= roster.body().issued && !is_expired(decision.issued),
            // The service carries the rejection of a request that nobody has approved, but not the request.
            Origin::Service => false,
        }
    }

    fn add_proposal(&mut self, _: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let digest = roster_digest(bytes);
        let is_old = codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX)?.version <= chain.current().version();
        if is_old || self.proposals.iter().any(|other| other.digest == digest) {
            return Ok(());
        }
        check_item_count_below_limit(&self.proposals, PROPOSALS_MAX, "proposals for the next version")?;
        let body = crate::root::check_proposal_and_root(chain, bytes)?;
        self.proposals.push(PendingRosterProposal { bytes: bytes.to_vec(), body, digest, signatures: BTreeMap::new() });
        Ok(())
    }

    fn add_signature(&mut self, source: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let signature: RosterSignature = codec::decode(bytes, STATEMENT_BYTES_MAX)?;
        let roster = chain.effective();
        if self.proposals.iter_mut().any(|open| open.add_signature_if_valid(&signature, &roster)) || source.is_outdated
        {
            return Ok(());
        }
        Err(PacketError::NoProposal(signature.role.escape_debug().to_string()).into())
    }

    fn add_policy_if_referenced(&mut self, _: &Source, bytes: &[u8], chain: &RosterChain) -> Result<()> {
        let digest = PolicyBundle::from_bytes(bytes)?.digest();
        let is_named = |body: &RosterBody| body.policy == Some(digest);
        if is_named(chain.effective().body()) || self.proposals.iter().any(|proposal| is_named(&proposal.body)) {
            self.policies.insert(digest, bytes.to_vec());
        }
        Ok(())
    }
}

/// Decides what a part that failed its check means: an error, a warning, or nothing if such parts are normally left over.
fn classify_invalid_part(source: &Source, kind: PartKind, bytes: &[u8], error: PkiError) -> Result<Option<String>> {
    let is_argument = source.origin == Origin::Argument;
    if !source.is_single_file && (source.is_outdated || read_creation_time(bytes).is_some_and(is_expired)) {
        let warning =
            || format!("ignored an outdated part of {}: {}", files::quote_path(&source.path), sanitise_error(&error));
        return Ok(is_argument.then(warning));
    }
    let is_left_over = match kind {
        // A hub is down and waits, so the officer must learn why its request does not count.
        PartKind::RECOVERY => read_creation_time(bytes).is_some_and(is_expired),
        _ => [PartKind::RENEWAL, PartKind::OFFICER_OFFER, PartKind::SIGNATURE].contains(&kind),
    };
    if is_left_over && !is_argument { Ok(None) } else { source.fail_or_warn(error).map(Some) }
}

/// The unverified creation time of a request or an offer.
fn read_creation_time(bytes: &[u8]) -> Option<UnixSeconds> {
    if let Ok(request) = RenewalRequest::from_bytes(bytes) {
        codec::decode(&request.body, ENROLMENT_BYTES_MAX).ok().map(|body: RenewalBody| body.created)
    } else if let Ok(request) = EnrolmentRequest::from_bytes(bytes) {
        codec::decode(&request.body, ENROLMENT_BYTES_MAX).ok().map(|body: EnrolmentBody| body.created)
    } else if let Ok(request) = RecoveryRequest::from_bytes(bytes) {
        Some(request.body().created)
    } else if let Ok(offer) = OfficerOffer::from_bytes(bytes) {
        codec::decode(&offer.body, STATEMENT_BYTES_MAX).ok().map(|body: OfferBody| body.created)
    } else {
        AssociateRequest::from_bytes(bytes).ok().map(|request| request.created)
    }
}

fn is_expired(created: UnixSeconds) -> bool {
    created.0.saturating_add(ENROLMENT_SECONDS_MAX) <= clock::now().0
}

fn check_item_count_below_limit<T>(items: &[T], max: usize, what: &'static str) -> Result<()> {
    if items.len() < max { Ok(()) } else { Err(PkiError::TooMany { what, max }) }
}

pub(super) struct PendingInvitation {
    pub(super) signed: SignedInvitation,
    pub(super) rejection: Option<(ApprovalBody, Approval)>,
}

pub(super) struct PendingJoinRequest {
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
    pub(super) bytes: Vec<u8>,
    pub(super) applicant: Applicant,
    pub(super) decisions: Vec<(ApprovalBody, Approval)>,
    /// The role of the officer whose invitation it answers.
    pub(super) invited_by: Option<String>,
    /// Whether this officer has typed its code during this command. That approval is given by signing the roster.
    pub(super) is_code_confirmed: bool,
}

pub(super) struct PendingRosterProposal {
    pub(super) bytes: Vec<u8>,
    pub(super) body: RosterBody,
    pub(super) digest: RosterDigest,
    /// The signatures so far, keyed by officer role.
    pub(super) signatures: BTreeMap<String, RosterSignature>,
}

struct AdmittedHubRequest {
    bytes: Vec<u8>,
    body: EnrolmentBody,
}

pub(super) struct PendingRenewal {
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
    pub(super) bytes: Vec<u8>,
    pub(super) digest: [u8; 32],
    pub(super) domain: String,
    pub(super) body: RenewalBody,
    has_recovery_key: bool,
    /// Present if it asks for keys that the roster does not list yet.
    pub(super) new_keys: Option<CheckedRenewal>,
}

/// The request of a member that has lost its token.
pub(super) struct PendingRecovery {
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
    pub(super) request: RecoveryRequest,
    pub(super) domain: String,
    /// Present until the roster lists its keys. From then on it asks for a certificate.
    pub(super) new_keys: Option<CheckedRecovery>,
}

/// The keys of a new officer.
pub(super) struct PendingOffer {
    pub(super) bytes: Vec<u8>,
    pub(super) officer: Officer,
}

impl PendingJoinRequest {
    pub(super) fn approver_roles(&self) -> BTreeSet<&str> {
        let approvals = self.decisions.iter().filter(|(body, _)| body.verdict == ApprovalVerdict::Approve);
        approvals.map(|(body, _)| body.role.as_str()).collect()
    }

    /// Returns an officer's rejection, if any. A single one blocks the request.
    pub(super) fn rejection(&self) -> Option<&ApprovalBody> {
        self.decisions.iter().map(|(body, _)| body).find(|body| body.verdict == ApprovalVerdict::Reject)
    }

    /// Whether nobody has rejected, and this officer has confirmed the code, or a quorum has approved an uninvited request.
    pub(super) fn is_approved(&self, roster: &VerifiedRoster) -> bool {
        let has_quorum = self.invited_by.is_none() && self.approver_roles().len() >= roster.body().quorum as usize;
        self.rejection().is_none() && (self.is_code_confirmed || has_quorum)
    }

    /// Adds the applicant to a body, after the same checks as `roster next` makes.
    pub(super) fn admit(&self, roster: &VerifiedRoster, body: &mut RosterBody) -> Result<()> {
        if self.is_code_confirmed {
            body.hubs.extend(self.applicant.to_invited_entry());
        } else {
            let decisions: Vec<_> = self.decisions.iter().map(|(_, decision)| decision.clone()).collect();
            self.applicant.clone().admit_if_quorum_approved(&decisions, roster, body, clock::now())?;
        }
        body.hubs.sort_by_key(|hub| hub.id);
        Ok(())
    }
}

impl PendingRosterProposal {
    /// Adds the signature if it is an officer's over this body, and returns whether it is.
    pub(super) fn add_signature_if_valid(&mut self, signature: &RosterSignature, roster: &VerifiedRoster) -> bool {
        let message = roster_signing_bytes(&roster.consortium(), self.body.version, &self.digest);
        let is_valid = files::is_signed_by_officer(&message, signature, roster);
        if is_valid {
            self.signatures.insert(signature.role.clone(), signature.clone());
        }
        is_valid
    }

    pub(super) fn signer_roles(&self) -> BTreeSet<&str> {
        self.signatures.keys().map(String::as_str).collect()
    }

    pub(super) fn has_quorum(&self, roster: &VerifiedRoster) -> bool {
        self.signatures.len() >= roster.body().quorum as usize
    }
}

impl PendingRenewal {
    fn is_certificate_only(&self) -> bool {
        let body = &self.body;
        body.next_tls_key.is_none()
            && body.log.is_none()
            && body.next_authentication_key.is_none()
            && body.encryption_keys.is_empty()
            && !self.has_recovery_key
    }

    /// Whether applying this request to `current` gives exactly the keys of `proposed`, apart from those that are spent at `issued`.
    pub(super) fn matches_key_change(&self, current: &HubEntry, proposed: &HubEntry, issued: UnixSeconds) -> bool {
        if self.body.hub != current.id {
            return false;
        }
        let Some(keys) = &self.new_keys else { return false };
        let Some(period) = proposed.logs.last().and_then(|log| log.keys.last()) else { return false };

        let mut expected = current.clone();
        keys.apply(&mut expected, period.from);
        expected.tls_keys == proposed.tls_keys
            && expected.authentication_key == proposed.authentication_key
            && proposed.encryption_keys.ends_with(expected.list_unspent_keys(issued))
            && proposed.encryption_keys.iter().all(|key| expected.encryption_keys.contains(key))
            && expected.recovery_key == proposed.recovery_key
            && expected.logs == proposed.logs
    }
}
