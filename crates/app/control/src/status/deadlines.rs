//! Collects the deadlines of this hub.

use std::sync::{Arc, OnceLock};

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_gateway::listener::ServerCertificate;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::renewal::certificate::{self, CertificateValidity};
use cresset_hub::membership::revocation;
use cresset_hub::state::data_dir::DataDir;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::RosterChain;

/// The deadlines in the roster and the data directory. Those of other members are left to them and the officers.
pub fn collect_stored_deadlines(home: &DataDir, chain: &RosterChain, me: &HubId, now: UnixSeconds) -> Vec<Deadline> {
    let roster = chain.effective();
    let own = roster.hub(me);
    let mut all = vec![Deadline::from_roster(roster.body())];
    all.extend(own.into_iter().flat_map(Deadline::list_for_hub));
    all.extend(Deadline::list_for_listed_keys(chain, me));
    all.extend(revocation::next_update_time(home, now).map(|at| Deadline::new(DeadlineKind::RevocationList, "", at)));

    let Ok(files) = home.load_certificates() else { return all };
    // After a replacement of the root, the hub's file has the old certificates until its next renewal.
    let replaced = chain.ca_certificates().filter(|current| current.root != files.root);
    let root = replaced.map_or(&files.root, |current| &current.root);
    let issuing = replaced.map(|current| &current.issuing).or(files.chain.get(1));

    let domain = own.map_or("this hub", |hub| hub.domain.as_str());
    all.extend(
        files.chain.first().and_then(|leaf| parse_certificate_deadline(DeadlineKind::Certificate, domain, leaf)),
    );
    all.extend(issuing.and_then(|issuing| parse_certificate_deadline(DeadlineKind::IssuingCa, "", issuing)));
    all.extend(parse_certificate_deadline(DeadlineKind::Root, "", root));
    all
}

/// The expiry of a DER certificate; `None` if it is invalid.
pub fn parse_certificate_deadline(kind: DeadlineKind, subject: &str, der: &[u8]) -> Option<Deadline> {
    CertificateValidity::from_der(der)
        .map(|life| Deadline::new(kind, subject, life.until).limit_warnings_by_certificate_lifetime(life.from))
}

/// The certificates that the HTTPS listeners present; `None` for a listener without TLS.
#[derive(Debug, Default)]
pub struct HttpsCertificates {
    /// That of the HTTPS API.
    pub national: OnceLock<Option<Arc<ServerCertificate>>>,
    pub console: OnceLock<Option<Arc<ServerCertificate>>>,
}

impl HttpsCertificates {
    pub(super) fn list_expiry_deadlines(&self) -> Vec<Deadline> {
        let mut all = Vec::new();
        for (section, presented) in [("[national]", &self.national), ("[console]", &self.console)] {
            if let Some(Some(certificate)) = presented.get() {
                all.extend(parse_certificate_deadline(DeadlineKind::HttpsCertificate, section, &certificate.leaf()));
            }
        }
        all
    }
}

/// The stored deadlines, corrected by what only the running hub knows.
pub(super) fn collect_current_deadlines(lifecycle: &LifecycleService) -> Vec<Deadline> {
    let log = &lifecycle.log;
    let mut all = collect_stored_deadlines(&log.data_dir, &log.membership.chain(), &log.me, log.now());
    // The hub keeps its old certificate if it cannot use the one on disk.
    let in_use = certificate::expiry_time(lifecycle);
    if let Some(own) = all.iter_mut().find(|one| one.kind == DeadlineKind::Certificate && one.at != in_use.0) {
        *own = Deadline::new(own.kind, &own.subject, in_use);
    }
    if let Some(poll) = lifecycle.renewal.last_issuer_poll_result().filter(|poll| poll.error.is_some()) {
        let deadline = Deadline::new(DeadlineKind::IssuingService, &poll.address, in_use);
        all.push(Deadline { cause: poll.error, ..deadline });
    }
    all
}
