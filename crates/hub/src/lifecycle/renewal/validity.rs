//! A certificate's validity period, and whether the hub can use the certificate.

use std::time::Duration;

use cresset_network::transport::judge_certificate;
use cresset_protocol::ids::UnixSeconds;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::RenewalError;
use crate::lifecycle::LifecycleService;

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
