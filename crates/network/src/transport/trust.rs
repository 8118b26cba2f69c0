//! The CA certificates that the transport trusts, also while the root is being replaced.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CERTIFICATE_CHAIN_MAX;
use cresset_protocol::membership::root_handover::CaCertificates;
use rustls::pki_types::{CertificateDer, TrustAnchor};

use super::profile::Roots;

#[derive(Clone, Debug)]
pub(super) struct TrustStore {
    /// The root in force, followed by the one that it replaced, if any.
    roots: Vec<CertificateDer<'static>>,
    /// The same roots as webpki needs them.
    anchors: Vec<TrustAnchor<'static>>,
    /// The issuing CA's certificates from the roster chain. They complete the path of a hub certified under the other root.
    intermediates: Vec<CertificateDer<'static>>,
    /// When the replaced root stops being trusted.
    overlap_end: UnixSeconds,
}

impl TrustStore {
    pub(super) fn new(root: &CertificateDer<'_>) -> Result<Self, webpki::Error> {
        let anchors = vec![webpki::anchor_from_trusted_cert(root)?.to_owned()];
        Ok(Self {
            roots: vec![root.clone().into_owned()],
            anchors,
            intermediates: Vec::new(),
            overlap_end: UnixSeconds(0),
        })
    }

    pub(super) fn add_intermediate(&mut self, der: &[u8]) {
        self.intermediates.push(CertificateDer::from(der.to_vec()));
    }

    pub(super) fn add_replaced_root(&mut self, old: &CaCertificates, until: UnixSeconds) -> Result<(), webpki::Error> {
        let root = CertificateDer::from(old.root.clone());
        self.anchors.push(webpki::anchor_from_trusted_cert(&root)?.to_owned());
        self.roots.push(root);
        self.add_intermediate(&old.issuing);
        self.overlap_end = until;
        Ok(())
    }

    /// The roots that are trusted at `now`.
    pub(super) fn trusted_roots_at(&self, now: UnixSeconds) -> Roots<'_> {
        let count = if now < self.overlap_end { self.anchors.len() } else { 1 };
        Roots { certificates: &self.roots, anchors: self.anchors.get(..count).unwrap_or_default() }
    }

    /// `certificates`, followed by the known intermediates that they lack.
    pub(super) fn append_missing_intermediates(
        &self,
        certificates: &[CertificateDer<'_>],
    ) -> Vec<CertificateDer<'static>> {
        let mut all: Vec<_> = certificates.iter().map(|der| der.clone().into_owned()).collect();
        for der in &self.intermediates {
            if !all.contains(der) {
                all.push(der.clone());
            }
        }
        all
    }

    /// The chain to send in a handshake. During the overlap it leads to both roots, so that a peer which has missed the
    /// replacement can connect and learn of it.
    pub(super) fn build_presented_chain(
        &self,
        own: &[CertificateDer<'static>],
        now: UnixSeconds,
    ) -> Vec<CertificateDer<'static>> {
        if now >= self.overlap_end {
            return own.to_vec();
        }
        let mut chain = self.append_missing_intermediates(own);
        chain.truncate(CERTIFICATE_CHAIN_MAX);
        chain
    }
}
