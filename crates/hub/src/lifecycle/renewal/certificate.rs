//! The certificate of a running hub, and whether the hub can use it. A new one is loaded without a restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cresset_network::transport::{judge_certificate, spki_digest};
use cresset_protocol::ids::{RosterDigest, UnixSeconds};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::RenewalError;
use super::connection_keys::build_identity;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::lifecycle::LifecycleService;
use crate::text::format_utc_time;

const LOOK_PERIOD: Duration = Duration::from_secs(5);
const PEER_LOOK_PERIOD: Duration = Duration::from_millis(500);
/// How long a new key waits for peers. Hubs that are away get the roster from other peers or from the issuing service.
const PEER_WAIT: Duration = Duration::from_secs(15);

/// Watches the certificate files, the roster and the clock.
pub async fn watch_certificate(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    let mut job = job.watching(lifecycle.membership.subscribe()).woken_by(&lifecycle.renewal.new_certificate);
    let mut presented = PresentedCertificate::default();
    loop {
        let outcome = cresset_tasks::block_in_place(|| presented.activate_stored_certificate_chain(&lifecycle));
        job.record(outcome.map_err(|error| {
            ServiceError::internal(format!("cannot use the certificate in the data directory: {error}"))
        }));

        let period = if presented.waiting_since.is_some() { PEER_LOOK_PERIOD } else { LOOK_PERIOD };
        job.wait(Next::NoticeOrAfter(period)).await;
    }
}

#[derive(Default)]
struct PresentedCertificate {
    /// The roster and key-change count that were last loaded. Failures are retried, since the HSM token may recover.
    seen: Option<(RosterDigest, u64)>,
    chain: Vec<CertificateDer<'static>>,
    /// Since when a stored chain waits for peers to get the roster.
    waiting_since: Option<Instant>,
}

impl PresentedCertificate {
    /// Presents the stored certificate chain to peers, if it, the roster or the keys have changed.
    fn activate_stored_certificate_chain(&mut self, lifecycle: &LifecycleService) -> Result<(), RenewalError> {
        let certificates = lifecycle.log.data_dir.load_certificates()?;
        let stored: Vec<_> = certificates.chain.into_iter().map(CertificateDer::from).collect();
        let chain = if self.update_and_check_peer_wait(lifecycle, &stored) { self.chain.clone() } else { stored };

        let roster = lifecycle.membership.snapshot().roster.digest();
        let seen = Some((roster, lifecycle.renewal.key_changes.load(Ordering::Relaxed)));
        if self.seen == seen && self.chain == chain {
            return Ok(());
        }

        validate_own_chain(lifecycle, &chain)?;
        lifecycle.network.present(&build_identity(lifecycle.me, &lifecycle.keys, chain.clone())?)?;
        self.seen = seen;

        if self.chain != chain {
            // Record and log when the certificate that has come into use expires.
            let validity = chain.first().and_then(|leaf| CertificateValidity::from_der(leaf));
            let until = validity.map_or(0, |validity| validity.until.0);
            lifecycle.renewal.certificate_expiry.store(until, Ordering::Relaxed);
            tracing::info!(until = format_utc_time(until), "the certificate is in use");

            self.chain = chain;
        }
        Ok(())
    }

    /// Whether to keep presenting the current chain. Peers refuse a new key or root until they have the roster that lists it, and this
    /// hub may be the only one that can give them that roster.
    fn update_and_check_peer_wait(&mut self, lifecycle: &LifecycleService, next: &[CertificateDer<'static>]) -> bool {
        let key = |chain: &[CertificateDer<'static>]| spki_digest(chain.first()?).ok();
        let needs_roster = key(next) != key(&self.chain) || next.get(1) != self.chain.get(1);
        if !needs_roster
            || lifecycle.membership.is_roster_known_everywhere()
            || validate_own_chain(lifecycle, &self.chain).is_err()
        {
            self.waiting_since = None;
            return false;
        }

        self.waiting_since.get_or_insert_with(Instant::now).elapsed() < PEER_WAIT
    }
}

/// When the certificate in use expires, or 0 if there is none. It may be older than the one on disk.
pub fn expiry_time(lifecycle: &LifecycleService) -> UnixSeconds {
    let presented_until = lifecycle.renewal.certificate_expiry.load(Ordering::Relaxed);
    if presented_until != 0 {
        return UnixSeconds(presented_until);
    }

    let certificates = lifecycle.log.data_dir.load_certificates().ok();
    let validity = certificates.and_then(|certificates| CertificateValidity::from_der(certificates.chain.first()?));
    validity.map_or(UnixSeconds(0), |validity| validity.until)
}

/// Warnings about revoked certificates.
pub fn revocation_warnings(lifecycle: &LifecycleService) -> Vec<String> {
    let mut warnings = Vec::new();
    let snapshot = lifecycle.membership.snapshot();
    for hub in lifecycle.membership.revocations().refused(snapshot.roster.version()) {
        let domain = snapshot.roster.hub(&hub).map_or_else(|| hub.to_string(), |hub| hub.domain.clone());
        warnings.push(format!(
            "{domain} gets rosters only: the issuing CA has revoked its certificate; ask the officers, whose next roster decides"
        ));
    }
    warnings
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateValidity {
    /// The start of the period.
    pub from: UnixSeconds,
    /// The expiry time.
    pub until: UnixSeconds,
}

impl CertificateValidity {
    /// Reads it from a DER certificate; `None` if that is invalid.
    pub fn from_der(certificate: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(certificate).ok()?;
        let validity = certificate.tbs_certificate().validity();
        let seconds = |at: x509_cert::time::Time| UnixSeconds(at.to_unix_duration().as_secs());
        Some(Self { from: seconds(validity.not_before), until: seconds(validity.not_after) })
    }

    /// Whether two thirds of the validity period have passed.
    pub(super) fn is_renewal_due(&self, now: UnixSeconds) -> bool {
        now.0 >= self.from.0.saturating_add(self.until.0.saturating_sub(self.from.0) / 3 * 2)
    }
}

/// Validates a certificate of this hub as peers will.
pub(super) fn validate_own_chain(
    lifecycle: &LifecycleService,
    chain: &[CertificateDer<'_>],
) -> Result<(), RenewalError> {
    let (leaf, issuers) = chain.split_first().ok_or(RenewalError::KeyMissing("the certificate"))?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(lifecycle.log.now().0));
    Ok(judge_certificate(lifecycle.membership.subscribe_transport(), leaf, issuers, now)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_after_60_of_its_90_days() {
        let day = |day: u64| UnixSeconds(1_800_000_000 + day * 86_400);
        let life = CertificateValidity { from: day(0), until: day(90) };
        assert_eq!([59, 60, 100].map(|at| life.is_renewal_due(day(at))), [false, true, true]);
    }
}
