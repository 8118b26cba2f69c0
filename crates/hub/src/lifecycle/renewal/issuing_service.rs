//! Asks the issuing service (`cresset-pki desk`) for a certificate when one is due, and for the revocation list once a
//! day.
//!
//! Renewal is automatic only if keys, domain and roster entry are unchanged. An unreachable service stops nothing and
//! is retried with back-off.

use std::time::Duration;

use cresset_network::transport::spki_digest;
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::SpkiDigest;
use cresset_protocol::limits::{CERTIFICATE_BYTES_MAX, CERTIFICATE_CHAIN_MAX, REVOCATION_LIST_BYTES_MAX};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::welcome::CertificateDer;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::connection_keys::ConnectionKeys;
use super::validity::{CertificateValidity, judge};
use super::{RenewalError, request};
use crate::http::exchange;
use crate::lifecycle::LifecycleService;
use crate::membership::revocation;

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);
/// How often the revocation list is fetched; a new one comes every 7 days at least.
const LIST_PERIOD: Duration = Duration::from_secs(86_400);
/// All certificates up to the root, and the CBOR around them.
const CERTIFICATES_BYTES_MAX: usize = CERTIFICATE_CHAIN_MAX * (CERTIFICATE_BYTES_MAX + 8);

pub(super) struct IssuerClient {
    address: String,
    certificate: Backoff,
    list: Backoff,
}

#[derive(Clone, Copy)]
struct Backoff {
    not_before: Instant,
    pause: Duration,
}

impl Backoff {
    fn after(period: Duration) -> Self {
        Self { not_before: Instant::now() + period, pause: PAUSE_MIN }
    }

    fn is_due(&self) -> bool {
        Instant::now() >= self.not_before
    }

    fn failed(&mut self) {
        let Self { pause, .. } = *self;
        *self = Self { not_before: Instant::now() + pause, pause: (pause * 2).min(PAUSE_MAX) };
    }
}

impl IssuerClient {
    pub(super) fn new(address: String) -> Self {
        Self { address, certificate: Backoff::after(Duration::ZERO), list: Backoff::after(Duration::ZERO) }
    }

    pub(super) async fn poll(&mut self, lifecycle: &LifecycleService) {
        if self.certificate.is_due() {
            match self.renew(lifecycle).await {
                Ok(()) => self.certificate = Backoff::after(Duration::ZERO),
                Err(error) => {
                    let again = self.certificate.pause.as_secs();
                    tracing::warn!(%error, desk = self.address, again_s = again, "cannot get a certificate from the issuing service");
                    self.certificate.failed();
                }
            }
        }
        if self.list.is_due() {
            match self.fetch_list(lifecycle).await {
                Ok(()) => self.list = Backoff::after(LIST_PERIOD),
                Err(error) => {
                    tracing::info!(%error, desk = self.address, "cannot update the revocation list");
                    self.list.failed();
                }
            }
        }
    }

    async fn renew(&self, lifecycle: &LifecycleService) -> Result<(), IssuerError> {
        let Some((request, key)) = tokio::task::block_in_place(|| due(lifecycle))? else { return Ok(()) };
        let answer = self.call(Method::POST, "/v1/certificate", request.to_bytes(), CERTIFICATES_BYTES_MAX).await?;
        let certificates: Vec<CertificateDer> = codec::decode(&answer, CERTIFICATES_BYTES_MAX)?;
        tokio::task::block_in_place(|| keep(lifecycle, &certificates, key))
    }

    async fn fetch_list(&self, lifecycle: &LifecycleService) -> Result<(), IssuerError> {
        let list = self.call(Method::GET, "/v1/crl", Vec::new(), REVOCATION_LIST_BYTES_MAX).await?;
        tokio::task::block_in_place(|| revocation::take_in(&lifecycle.membership, &list, lifecycle.log.now()))?;
        Ok(())
    }

    async fn call(&self, method: Method, path: &str, body: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, IssuerError> {
        let request = Request::builder().method(method).uri(path).header(hyper::header::HOST, &self.address);
        let request = request.body(Full::new(Bytes::from(body))).map_err(|_| IssuerError::Address)?;
        let conversation = async {
            let stream = TcpStream::connect(&self.address).await.map_err(IssuerError::Unreachable)?;
            exchange(stream, request, bytes_max).await?.ok_or(IssuerError::Cut)
        };
        let answer = tokio::time::timeout(CALL_TIMEOUT, conversation).await.map_err(|_| IssuerError::Silent)?;
        match answer? {
            (StatusCode::OK, answer) => Ok(answer.to_vec()),
            (status, _) => Err(IssuerError::Refused(status.as_u16())),
        }
    }
}

/// The request and its key, if a certificate is due: after two thirds of its lifetime, or at once for a new key.
fn due(lifecycle: &LifecycleService) -> Result<Option<(RenewalRequest, SpkiDigest)>, IssuerError> {
    // Keys that this hub did not request need an operator.
    if !lifecycle.renewal.foreign().is_empty() {
        return Ok(None);
    }
    let snapshot = lifecycle.membership.snapshot();
    let hub = snapshot.roster.hub(&lifecycle.me).ok_or(RenewalError::NotListed)?;
    let keys = ConnectionKeys::read(lifecycle, hub)?;
    let certificates = lifecycle.log.data_dir.certificates().map_err(RenewalError::from)?;
    let life = certificates.chain.first().and_then(|leaf| CertificateValidity::read(leaf));
    let is_due = keys.next_tls.is_some()
        || !keys.is_certified
        || life.is_none_or(|life| life.is_renewal_due(lifecycle.log.now()));
    let key = p384_spki_digest(&keys.next_tls.as_ref().unwrap_or(&keys.tls).1);
    Ok(is_due.then(|| request::certificate_for(lifecycle, &keys)).transpose()?.map(|request| (request, key)))
}

/// Stores the new certificate if peers will accept it, it is for the requested key, and it outlasts the current one. An
/// attacker on the path could replay an old one.
fn keep(lifecycle: &LifecycleService, certificates: &[CertificateDer], key: SpkiDigest) -> Result<(), IssuerError> {
    let known = lifecycle.log.data_dir.certificates().map_err(RenewalError::from)?;
    let [leaf, issuing, root] = certificates else { return Err(IssuerError::Useless) };
    if root.0 != known.root || !follows(&leaf.0, known.chain.first().map(Vec::as_slice), key) {
        return Err(IssuerError::Useless);
    }
    let chain = [leaf, issuing].map(|one| rustls::pki_types::CertificateDer::from(one.0.clone()));
    judge(lifecycle, &chain)?;
    lifecycle.log.data_dir.set_certificates(certificates).map_err(RenewalError::from)?;
    tracing::info!("the issuing desk gave a new certificate");
    Ok(())
}

/// Whether `leaf` certifies `key`, and outlasts `before` if that certifies the same key. Both are in DER.
fn follows(leaf: &[u8], before: Option<&[u8]>, key: SpkiDigest) -> bool {
    let is_for_key = |leaf: &[u8]| spki_digest(&leaf.into()).is_ok_and(|certified| certified == key);
    let until = |leaf| CertificateValidity::read(leaf).map(|life| life.until);
    is_for_key(leaf) && before.is_none_or(|before| !is_for_key(before) || until(leaf) > until(before))
}

#[derive(Debug, Error)]
pub(super) enum IssuerError {
    #[error("cannot connect: {0}")]
    Unreachable(std::io::Error),
    #[error("the configured address is invalid; expected HOST:PORT")]
    Address,
    #[error("the request timed out")]
    Silent,
    #[error("the response is truncated or too long")]
    Cut,
    #[error("the connection failed: {0}")]
    Http(#[from] hyper::Error),
    #[error("the request was rejected with status {0}")]
    Refused(u16),
    #[error("the response is not a new certificate for this hub")]
    Useless,
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    List(#[from] revocation::RevocationError),
    #[error(transparent)]
    Renewal(#[from] RenewalError),
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_network::transport::fixture::{Consortium, hub_params};

    #[test]
    fn an_old_certificate_does_not_come_back() {
        let consortium = Consortium::found(2);
        let hub = &consortium.hubs[0];
        let other = &consortium.hubs[1];
        let issue = |year| {
            let mut params = hub_params("hub-0.example");
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let key = hub.keys.p384(&cresset_network::transport::fixture::name("tls")).unwrap();
            consortium.issue(&params, key.as_bytes())
        };
        let old = issue(2028);
        let new = issue(2029);
        assert!(follows(&new, Some(&old), hub.key));
        assert!(follows(&new, None, hub.key));
        assert!(!follows(&old, Some(&new), hub.key));
        assert!(!follows(&new, Some(&new), hub.key));
        // After a key change the previous certificate is irrelevant. A certificate for a key that was not requested is rejected.
        assert!(follows(&old, Some(&other.chain[0]), hub.key));
        assert!(!follows(&new, Some(&old), other.key));
    }
}
