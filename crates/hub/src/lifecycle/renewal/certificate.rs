//! The certificate of a running hub. A new one is loaded without a restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cresset_protocol::ids::{RosterDigest, UnixSeconds};
use rustls::pki_types::CertificateDer;

use super::RenewalError;
use super::connection_keys::identity;
pub use super::validity::CertificateValidity;
use super::validity::judge;
use crate::lifecycle::LifecycleService;
use crate::text::time;

const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// Watches the certificate files, the roster and the clock.
pub async fn run(lifecycle: Arc<LifecycleService>) {
    let mut changes = lifecycle.membership.changes();
    let mut shown = PresentedCertificate::default();
    loop {
        changes.borrow_and_update();
        tokio::task::block_in_place(|| shown.follow(&lifecycle));
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = lifecycle.renewal.new_certificate.notified() => {}
            () = tokio::time::sleep(LOOK_PERIOD) => {}
        }
    }
}

#[derive(Default)]
struct PresentedCertificate {
    /// The certificate, roster and key-change count that were last loaded. Failures are retried, since the HSM token may recover.
    seen: Option<(Vec<u8>, RosterDigest, u64)>,
    /// The last error, so that it is logged once.
    fault: Option<String>,
    leaf: Vec<u8>,
}

impl PresentedCertificate {
    fn follow(&mut self, lifecycle: &LifecycleService) {
        let fault = self.take_up(lifecycle).err().map(|error| error.to_string());
        if let Some(error) = fault.as_ref().filter(|_| fault != self.fault) {
            tracing::warn!(error, "cannot use the certificate in the data directory");
        }
        self.fault = fault;
    }

    fn take_up(&mut self, lifecycle: &LifecycleService) -> Result<(), RenewalError> {
        let certificates = lifecycle.log.data_dir.certificates()?;
        let Some(leaf) = certificates.chain.first().cloned() else { return Ok(()) };
        let roster = lifecycle.membership.snapshot().roster.digest();
        let seen = Some((leaf.clone(), roster, lifecycle.renewal.key_changes.load(Ordering::Relaxed)));
        if self.seen == seen {
            return Ok(());
        }
        let chain: Vec<_> = certificates.chain.into_iter().map(CertificateDer::from).collect();
        judge(lifecycle, &chain)?;
        lifecycle.network.present(&identity(lifecycle.me, &lifecycle.keys, chain)?)?;
        self.seen = seen;
        if self.leaf != leaf {
            let until = CertificateValidity::read(&leaf).map_or(0, |life| life.until.0);
            lifecycle.renewal.shown_until.store(until, Ordering::Relaxed);
            tracing::info!(until = time(until), "the certificate is in use");
            self.leaf = leaf;
        }
        Ok(())
    }
}

/// When the certificate in use expires, or 0 if there is none. It may be older than the one on disk.
pub fn expires(lifecycle: &LifecycleService) -> UnixSeconds {
    let shown = lifecycle.renewal.shown_until.load(Ordering::Relaxed);
    if shown != 0 {
        return UnixSeconds(shown);
    }
    let certificates = lifecycle.log.data_dir.certificates().ok();
    let life = certificates.and_then(|certificates| CertificateValidity::read(certificates.chain.first()?));
    life.map_or(UnixSeconds(0), |life| life.until)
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
