//! Automatic renewal: exchanges rosters with the issuing service, and fetches certificates and the revocation list from it.
//!
//! None of this needs a valid certificate or a peer, so it also brings back a hub whose certificate has expired.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_network::transport::spki_digest;
use cresset_policy::PolicyBundle;
use cresset_protocol::ids::{RosterVersion, SECONDS_PER_DAY, SpkiDigest, UnixSeconds};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::{Endpoint, HubStatus};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_tasks::block_in_place;
use data_encoding::HEXLOWER;
use thiserror::Error;

use super::certificate::{CertificateValidity, validate_own_chain};
use super::connection_keys::ConnectionKeys;
use super::desk_client::{DeskClient, DeskError, DeskProbe, DeskStatus};
use super::{RenewalError, request};
use crate::config::{HubConfig, HubNetworkConfig};
use crate::error::ServiceError;
use crate::jobs::{Job, Next, Wake};
use crate::lifecycle::{DeskSettings, LifecycleService};
use crate::membership::MembershipError;
use crate::membership::long_file::take_message;
use crate::membership::revocation::{self, RevocationError};
use crate::policy;
use crate::state::data_dir::DataDirError;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Short even after months of failures, because the hub may be cut off until the service returns.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The officers leave each new roster at the service, so this is how long it takes to come into force.
const PROBE_SECONDS: u64 = 60;

impl DeskSettings {
    pub(crate) fn from_config(config: &HubConfig) -> Self {
        Self { configured: config.certificate.desk.clone(), network: config.network.clone() }
    }

    /// The configured address, or else the roster's. `None` if renewal is manual.
    fn address(&self, listed: Option<&Endpoint>) -> Option<String> {
        self.configured.clone().or_else(|| listed?.to_string().split('@').next().map(str::to_owned))
    }

    /// As with other hubs' endpoints, the roster cannot make this hub dial into a network that it is not on.
    fn check_network(&self, listed: Option<&Endpoint>) -> Result<(), IssuerError> {
        let networks = &self.network.networks;

        if self.configured.is_some() || networks.is_empty() {
            return Ok(());
        }

        match listed {
            Some(desk) if !networks.contains(&desk.network) => Err(IssuerError::OtherNetwork(desk.network.clone())),
            _ => Ok(()),
        }
    }
}

/// Leaves a request for new keys at the issuing service, where the officers fetch it.
pub async fn submit_renewal(lifecycle: &LifecycleService, request: Vec<u8>) -> Result<(), ServiceError> {
    let settings = &lifecycle.desk;
    let roster = lifecycle.membership.snapshot().roster.clone();
    let listed = roster.extensions().desk();

    let post = async {
        settings.check_network(listed)?;
        let address = settings.address(listed).ok_or(IssuerError::Absent)?;
        Ok(DeskClient::new(&address, &settings.network)?.post_renewal(request).await?)
    };
    post.await.map_err(|error: IssuerError| {
        ServiceError::usage_error(format!("cannot leave the request at the issuing service: {error}"))
            .with_hint("repeat `cresset hub renew` with `--out FILE`, and send that file to an officer")
    })
}

/// Keeps in touch with the service that issues this hub's TLS certificate. Calls it at the start, when the
/// membership changes, every minute, and after a failure until a call succeeds.
///
/// These calls renew the certificate before it expires, without an operator.
pub(crate) async fn poll_issuing_service(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    let mut job = job.watching(lifecycle.membership.subscribe());
    let mut pause = PAUSE_MIN;
    let mut last_success = None::<UnixSeconds>;

    loop {
        // The wall clock counts, since it is the one by which certificates expire.
        let now = lifecycle.log.now();
        if last_success.is_none_or(|at| now.0.abs_diff(at.0) >= PROBE_SECONDS) {
            let succeeded = sync_and_record_outcome(&lifecycle).await;
            last_success = if succeeded { Some(now) } else { None };
        }
        if last_success.is_some() {
            pause = PAUSE_MIN;
        }

        // A failed call is reported as a deadline.
        job.record_success();
        if job.wait(Next::NoticeOrAfter(pause)).await == Wake::Notice {
            last_success = None;
        } else if last_success.is_none() {
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// Calls the service, if there is one, and records the result. Returns false after a failure.
async fn sync_and_record_outcome(lifecycle: &LifecycleService) -> bool {
    let settings = &lifecycle.desk;
    let roster = lifecycle.membership.snapshot().roster.clone();
    let listed = roster.extensions().desk();
    let address = match settings.address(listed) {
        Some(address) if !lifecycle.log.leaving.is_requested() => address,
        // Renewal is manual, or the hub is leaving.
        _ => {
            *lifecycle.renewal.desk.lock() = None;
            return true;
        }
    };

    let outcome = match settings.check_network(listed) {
        Ok(()) => sync_rosters_certificate_and_revocations(lifecycle, &address, &settings.network).await,
        refused => refused,
    };

    let succeeded = outcome.is_ok();
    let error = outcome.err().map(|error| error.to_string());

    // Only changes are logged, because a failing call is repeated at least every minute.
    if lifecycle.renewal.last_issuer_poll_result().and_then(|before| before.error) != error {
        match &error {
            Some(error) => tracing::warn!(%error, desk = %address, "automatic renewal fails"),
            None => tracing::info!(desk = %address, "the issuing service works again"),
        }
    }
    *lifecycle.renewal.desk.lock() = Some(DeskProbe { address, error });

    succeeded
}

/// Exchanges rosters with the issuing service, renews the certificate if it is due, and fetches the revocation
/// list.
///
/// Rosters come first, because they decide which key and root count. The list comes last, because it is verified
/// with the certificate's issuer. All three are tried, and the first error is returned.
async fn sync_rosters_certificate_and_revocations(
    lifecycle: &LifecycleService,
    address: &str,
    network: &HubNetworkConfig,
) -> Result<(), IssuerError> {
    let client = DeskClient::new(address, network)?;

    let mut status = client.fetch_status().await?;
    if status.consortium != lifecycle.log.consortium.to_string() {
        return Err(IssuerError::OtherConsortium);
    }

    // If the member lists (rosters) differ, exchange them, and read the status that results.
    let mut roster_result = Ok(());
    if !has_same_rosters(lifecycle, &status) {
        roster_result = exchange_rosters(lifecycle, &client, RosterVersion(status.roster_version)).await;
        status = client.fetch_status().await?;
    }

    // Peers supply the bundle too, and a service of release 0.5.0 has neither route.
    if let Err(error) = check_in_and_fetch_policy(lifecycle, &client).await {
        tracing::debug!(%error, "cannot check in at the issuing service");
    }

    let certificate_result = renew_certificate_if_due(lifecycle, &client, &status).await;
    let revocation_result = update_revocation_list(lifecycle, &client).await;

    roster_result.and(certificate_result).and(revocation_result)
}

/// Signs a call, from which officers can tell that a request to recover this hub is forged. Also fetches the roster's
/// policy bundle if it is missing, because the hub releases nothing without it.
async fn check_in_and_fetch_policy(
    lifecycle: &LifecycleService,
    client: &DeskClient,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let request = block_in_place(|| request::build_membership_proof(lifecycle))?;
    client.check_in(&request).await?;

    let service = lifecycle.publisher.policy();
    let Some(named) = lifecycle.membership.snapshot().roster.body().policy else { return Ok(()) };
    if block_in_place(|| policy::is_bundle_stored(service, &named))? {
        return Ok(());
    }

    let bundle = PolicyBundle::from_bytes(&client.fetch_policy(&request).await?)?;
    if bundle.digest() == named {
        block_in_place(|| policy::import_bundle(service, &bundle))?;
    }
    Ok(())
}

fn has_same_rosters(lifecycle: &LifecycleService, status: &DeskStatus) -> bool {
    let newest = lifecycle.membership.chain().newest();
    let local: BTreeSet<String> = newest.iter().map(|roster| roster.digest().to_string()).collect();
    let remote: BTreeSet<String> = status.roster_digests.iter().cloned().collect();
    local == remote
}

/// Sends the issuing service the rosters that it lacks, and fetches those that this hub lacks.
///
/// Both start at the last version that both sides have, so that a conflict in that version reaches the other side
/// too.
async fn exchange_rosters(
    lifecycle: &LifecycleService,
    client: &DeskClient,
    remote_version: RosterVersion,
) -> Result<(), IssuerError> {
    let membership = &lifecycle.membership;
    let local_version = membership.newest_version();

    if local_version >= remote_version {
        let mut rosters = membership.read_rosters_after(RosterVersion(remote_version.0.saturating_sub(1))).peekable();
        loop {
            let message = block_in_place(|| take_message(&mut rosters))?;
            if message.is_empty() {
                break;
            }
            client.send_rosters(message).await?;
        }
    }

    if local_version <= remote_version {
        // Fetch and accept each roster from `local_version` to `remote_version`, inclusive.
        let request = block_in_place(|| request::build_membership_proof(lifecycle))?;
        for version in (local_version.0..=remote_version.0).map(RosterVersion) {
            let rosters = client.fetch_rosters(version, &request).await?;
            block_in_place(|| membership.verify_and_apply_rosters(&rosters, lifecycle.log.now()))?;

            // Without progress, a forged status could keep this loop running.
            if membership.newest_version() < version {
                return Err(DeskError::InvalidResponse.into());
            }
        }
    }
    Ok(())
}

async fn renew_certificate_if_due(
    lifecycle: &LifecycleService,
    client: &DeskClient,
    status: &DeskStatus,
) -> Result<(), IssuerError> {
    if let Some(problem) = status.problem.clone() {
        return Err(IssuerError::NotReady(problem));
    }

    let issuer = status.issuing_certificate.as_deref();
    let Some(keys) = block_in_place(|| select_keys_if_certificate_due(lifecycle, issuer))? else { return Ok(()) };
    let request = block_in_place(|| request::build_certificate_request_for_keys(lifecycle, &keys))?;
    let certificates = client.request_certificates(&request).await?;
    let key = p384_spki_digest(&keys.next_tls.as_ref().unwrap_or(&keys.tls).1);
    block_in_place(|| install_certificates(lifecycle, &certificates, key))
}

async fn update_revocation_list(lifecycle: &LifecycleService, client: &DeskClient) -> Result<(), IssuerError> {
    let list = client.fetch_revocation_list().await?;
    if *lifecycle.renewal.imported_list.lock() == list {
        return Ok(());
    }

    match block_in_place(|| revocation::import_list(&lifecycle.membership, &list, lifecycle.log.now())) {
        // An operator may have imported a newer list.
        Ok(_) | Err(RevocationError::Older) => *lifecycle.renewal.imported_list.lock() = list,
        Err(error) => return Err(IssuerError::List(error)),
    }
    Ok(())
}

/// The hub's keys, if a certificate is due: after two thirds of its lifetime, or at once for a new key or a new `issuer` (the
/// digest of the issuing CA's certificate).
fn select_keys_if_certificate_due(
    lifecycle: &LifecycleService,
    issuer: Option<&str>,
) -> Result<Option<ConnectionKeys>, IssuerError> {
    let snapshot = lifecycle.membership.snapshot();
    let Some(hub) = snapshot.roster.hub(&lifecycle.me).filter(|hub| hub.status == HubStatus::Active) else {
        return Ok(None);
    };

    let keys = ConnectionKeys::select_from_key_store(lifecycle, hub)?;
    let is_due = is_certificate_due(lifecycle, &keys, issuer)?;
    if is_due && !lifecycle.renewal.roster_mismatches().is_empty() {
        return Err(IssuerError::ForeignKeys);
    }
    Ok(is_due.then_some(keys))
}

/// Whether the installed certificate is for another key, from another issuer, or old.
fn is_certificate_due(
    lifecycle: &LifecycleService,
    keys: &ConnectionKeys,
    issuer: Option<&str>,
) -> Result<bool, IssuerError> {
    let chain = lifecycle.log.data_dir.load_certificates()?.chain;
    let validity = chain.first().and_then(|leaf| CertificateValidity::from_der(leaf));
    let own_issuer = chain.get(1).map(|der| HEXLOWER.encode(digest(&SHA256, der).as_ref()));
    // A day ahead, so that the certificate is new before the hub would warn of its age.
    let tomorrow = UnixSeconds(lifecycle.log.now().0.saturating_add(SECONDS_PER_DAY));

    let has_new_key = keys.next_tls.is_some() || !keys.is_certified;
    let has_new_issuer = issuer.is_some_and(|issuer| own_issuer.as_deref() != Some(issuer));
    Ok(has_new_key || has_new_issuer || validity.is_none_or(|validity| validity.is_renewal_due(tomorrow)))
}

/// Stores a new chain if peers will accept it, it is for the requested key, and it lasts as long as the current one. An attacker on
/// the path could replay an old one.
fn install_certificates(
    lifecycle: &LifecycleService,
    certificates: &[CertificateDer],
    key: SpkiDigest,
) -> Result<(), IssuerError> {
    let installed = lifecycle.log.data_dir.load_certificates()?.chain;
    let [leaf, issuing, root] = certificates else { return Err(IssuerError::Useless) };
    let listed_root = lifecycle.membership.snapshot().roster.body().root_certificate;

    // On the day of its issue, the service sends the same leaf again, also with a new certificate of the issuing CA.
    let before =
        if is_issuer_only_renewal(&installed, leaf, issuing) { None } else { installed.first().map(Vec::as_slice) };
    if digest(&SHA256, &root.0).as_ref() != listed_root.as_slice()
        || !is_valid_replacement_certificate(&leaf.0, before, key)
    {
        return Err(IssuerError::Useless);
    }

    let chain = [leaf, issuing].map(|one| rustls::pki_types::CertificateDer::from(one.0.clone()));
    validate_own_chain(lifecycle, &chain)?;
    lifecycle.log.data_dir.set_certificates(certificates)?;
    lifecycle.renewal.new_certificate.notify_one();
    tracing::info!("the issuing desk gave a new certificate");
    Ok(())
}

/// Whether `leaf` expires with the installed one, and `issuing` is another CA certificate that lasts at least as long.
fn is_issuer_only_renewal(installed: &[Vec<u8>], leaf: &CertificateDer, issuing: &CertificateDer) -> bool {
    let expiry = |der: &Vec<u8>| CertificateValidity::from_der(der).map(|life| life.until);
    installed.first().and_then(expiry) == expiry(&leaf.0)
        && installed.get(1).is_some_and(|before| *before != issuing.0 && expiry(before) <= expiry(&issuing.0))
}

/// Whether `leaf` certifies `key`, and outlasts `before` if that certifies the same key. Both are in DER.
fn is_valid_replacement_certificate(leaf: &[u8], before: Option<&[u8]>, key: SpkiDigest) -> bool {
    let is_for_key = |leaf: &[u8]| spki_digest(&leaf.into()).is_ok_and(|certified| certified == key);
    let until = |leaf| CertificateValidity::from_der(leaf).map(|life| life.until);
    is_for_key(leaf) && before.is_none_or(|before| !is_for_key(before) || until(leaf) > until(before))
}

#[derive(Debug, Error)]
enum IssuerError {
    #[error(
        "it is on the network `{0}`, which is not in [network] networks; set [certificate] desk to an address that this hub reaches"
    )]
    OtherNetwork(String),
    #[error("the consortium has none")]
    Absent,
    #[error("it serves another consortium")]
    OtherConsortium,
    #[error("it reports \"{0}\"")]
    NotReady(String),
    #[error("the roster lists keys for this hub that it does not have; call the officers")]
    ForeignKeys,
    #[error("the response is not a new certificate for this hub")]
    Useless,
    #[error("cannot use its revocation list: {0}")]
    List(RevocationError),
    #[error("cannot use its roster: {0}")]
    Roster(#[from] MembershipError),
    #[error(transparent)]
    Call(#[from] DeskError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Renewal(#[from] RenewalError),
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_network::transport::fixture::{Consortium, hub_params};

    #[test]
    fn the_configuration_overrides_the_roster_and_its_network() {
        let listed: Endpoint = "[2001:db8::1]:7480@testa".parse().unwrap();
        let mut settings = DeskSettings { configured: None, network: HubNetworkConfig::default() };
        assert_eq!(settings.address(None), None);
        assert_eq!(settings.address(Some(&listed)).unwrap(), "[2001:db8::1]:7480");
        assert!(matches!(settings.check_network(Some(&listed)), Err(IssuerError::OtherNetwork(_))));
        settings.configured = Some("desk.example:80".to_owned());
        assert_eq!(settings.address(Some(&listed)).unwrap(), "desk.example:80");
        assert!(settings.check_network(Some(&listed)).is_ok());
    }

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
        assert!(is_valid_replacement_certificate(&new, Some(&old), hub.key));
        assert!(is_valid_replacement_certificate(&new, None, hub.key));
        assert!(!is_valid_replacement_certificate(&old, Some(&new), hub.key));
        assert!(!is_valid_replacement_certificate(&new, Some(&new), hub.key));
        // After a key change the previous certificate is irrelevant. A certificate for a key that was not requested is rejected.
        assert!(is_valid_replacement_certificate(&old, Some(&other.chain[0]), hub.key));
        assert!(!is_valid_replacement_certificate(&new, Some(&old), other.key));
    }
}
