//! Verifies single parts against the roster and the clock.

use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::Verifier;
use cresset_hub::lifecycle::renewal::certificate::CertificateValidity;
use cresset_hub::membership::{Membership, MembershipSnapshot};
use cresset_network::transport;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_SECONDS_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalBody};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::digest::{p384_spki_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::EnrolmentRequest;
use cresset_protocol::membership::renewal::{RenewalBody, RenewalError, RenewalRequest};
use cresset_protocol::membership::roster::{HubEntry, RosterSignature};
use cresset_protocol::membership::{RosterChain, welcome};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

/// Why a part is refused. It is only ever shown to the sender.
pub(crate) type Refusal = Box<dyn std::error::Error>;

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

    pub(crate) fn verify_decision(&self, bytes: &[u8]) -> Result<ApprovalBody, Refusal> {
        let body = Approval::from_bytes(bytes)?.verify(&self.snapshot.roster, self.now, &Verifier)?;
        if self.now.0.saturating_sub(body.issued.0) >= ENROLMENT_SECONDS_MAX {
            return Err("the decision is older than 14 days".into());
        }
        Ok(body)
    }

    pub(crate) fn verify_join_request(&self, bytes: &[u8]) -> Result<RequestSummary, Refusal> {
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
    pub(crate) fn verify_renewal(&self, bytes: &[u8]) -> Result<Option<(HubId, RequestSummary)>, Refusal> {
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
    pub(crate) fn is_valid_officer_signature(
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
    pub(crate) fn verify_certificate(&self, bytes: &[u8]) -> Result<(HubId, UnixSeconds), Refusal> {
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
