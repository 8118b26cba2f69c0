//! Accepts the welcome bundle. Nothing takes effect until all of it is verified.

use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::{EncryptionKeyPair, encryption_key_id, hpke_open};
use cresset_network::transport::{self, judge_certificate};
use cresset_policy::PolicyBundle;
use cresset_protocol::ids::{ConsortiumId, HubId, KeyPeriod, UnixSeconds};
use cresset_protocol::membership::chain::{RosterChain, RosterFile};
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::roster::{HubEntry, HubStatus, SignedRoster};
use cresset_protocol::membership::snapshot::{RosterValidity, VerifiedRoster};
use cresset_protocol::membership::welcome::{CertificateDer, WelcomeBundle, WelcomeContent};
use cresset_protocol::suite::Suite;
use cresset_token::KeyStore;
use rustls::pki_types::UnixTime;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::EnrolError;
use super::recovery::fingerprint;
use crate::error::ServiceError;
use crate::lifecycle::LifecycleService;
use crate::lifecycle::renewal::certificate::CertificateValidity;
use crate::lifecycle::renewal::listing::{HeldKeyMaterial, LOG};
use crate::policy;
use crate::state::data_dir::DataDir;
use crate::state::roster_chain::ChainImport;

/// The purpose for which a welcome bundle is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WelcomePurpose {
    /// The hub is new, or has new keys.
    Enrolment,
    /// The hub's files are lost. The bundle may be old and its log may have ended, so peers are asked for the current
    /// one; the running node raises an alarm if the roster lists keys that it does not have.
    Recovery,
}

/// What `cresset hub enrol finish` reports.
#[derive(Debug, Serialize, Deserialize)]
pub struct WelcomeReport {
    /// The consortium id.
    pub consortium: String,
    /// The version of the roster in force.
    pub roster_version: u64,
    /// When it expires, in POSIX seconds.
    pub roster_expires: u64,
    /// The number of active hubs.
    pub hubs: usize,
    /// The fingerprint of the recovery key that the roster lists.
    pub recovery_key_fingerprint: String,
    /// Warnings about the roster and the recovery key.
    pub warnings: Vec<String>,
}

impl WelcomeReport {
    /// Describes the roster that lists this hub.
    pub fn new(data_dir: &DataDir, roster: &VerifiedRoster, now: UnixSeconds) -> Result<Self, EnrolError> {
        let me = data_dir.load_manifest()?.value().hub;
        let listed = &roster.hub(&me).ok_or(EnrolError::NotActive(roster.version()))?.recovery_key;

        let mut warnings: Vec<String> = roster.warnings(now).iter().map(ToString::to_string).collect();
        if data_dir.load_requested_recovery_key()?.is_some_and(|requested| requested != *listed) {
            warnings.push(
                "the roster does not list the recovery key of your last request; find the right file with \
                 `cresset hub enrol check-recovery-key FILE`"
                    .to_owned(),
            );
        }

        Ok(Self {
            consortium: roster.consortium().to_string(),
            roster_version: roster.version().0,
            roster_expires: roster.body().expires.0,
            hubs: roster.active_hubs().count(),
            recovery_key_fingerprint: fingerprint(listed),
            warnings,
        })
    }
}

/// Verifies a welcome bundle or a packet, and stores it for a stopped hub. Returns the roster that lists this hub.
pub fn verify_and_store_welcome(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    bundle: &[u8],
    now: UnixSeconds,
    purpose: WelcomePurpose,
) -> Result<Arc<VerifiedRoster>, EnrolError> {
    verify_and_store_rest_of_welcome(ChainImport::new(data_dir, now)?, keys, bundle, purpose)
}

/// Like [`verify_and_store_welcome`], after the old versions of a long chain were added to `import`.
pub fn verify_and_store_rest_of_welcome(
    import: ChainImport,
    keys: &dyn KeyStore,
    bundle: &[u8],
    purpose: WelcomePurpose,
) -> Result<Arc<VerifiedRoster>, EnrolError> {
    let data_dir = &import.data_dir().clone();
    let VerifiedWelcome { chain, certificates, .. } = verify_welcome(import, keys, bundle, purpose)?;

    data_dir.set_certificates(&certificates)?;
    data_dir.save_first_or_later_chain(&chain)?;
    Ok(chain.effective())
}

/// Like [`verify_and_store_welcome`] for a running hub, which adopts the roster, passes it on and presents the certificate.
///
/// A welcome bundle is the consortium's answer to a request to join or renew. It has this hub's TLS certificate and
/// the roster, the signed list of members. Returns a summary for the operator.
pub fn adopt_welcome(lifecycle: &LifecycleService, bundle: &[u8]) -> Result<WelcomeReport, ServiceError> {
    let data_dir = &lifecycle.log.data_dir;
    let now = lifecycle.log.now();
    let to_service_error = |error: EnrolError| match error.hint() {
        Some(hint) => ServiceError::integrity_error(error).with_hint(hint),
        None => ServiceError::integrity_error(error),
    };

    // Verify everything before anything is stored.
    let import = ChainImport::new(data_dir, now)?;
    let verified = verify_welcome(import, &*lifecycle.keys, bundle, WelcomePurpose::Enrolment);
    let VerifiedWelcome { chain, arrived, certificates } = verified.map_err(to_service_error)?;

    // Import the sharing policy that the roster names, if the bundle has it. No hub shares under a roster without
    // its policy, and peers may be able to fetch that only from this hub. A failure is only a warning.
    let policy_error = find_roster_policy(bundle, &chain.effective())
        .and_then(|named| policy::import_bundle(lifecycle.publisher.policy(), &named).err());

    // Switch to the new roster, store the certificate, and wake the task that puts it into use.
    lifecycle.membership.verify_and_apply_rosters(&arrived, now).map_err(ServiceError::integrity_error)?;
    data_dir.set_certificates(&certificates)?;
    lifecycle.renewal.new_certificate.notify_one();

    let mut report = WelcomeReport::new(data_dir, &chain.effective(), now).map_err(to_service_error)?;
    report.warnings.extend(policy_error.map(|error| format!("cannot import the consortium's policy: {error}")));
    Ok(report)
}

/// The policy bundle that the roster names, if the file is a packet that has it.
fn find_roster_policy(file: &[u8], roster: &VerifiedRoster) -> Option<PolicyBundle> {
    let digest = roster.body().policy?;
    let packet = Packet::from_bytes(file).ok()?;
    let mut bundles = packet.of_kind(PartKind::POLICY).filter_map(|bytes| PolicyBundle::from_bytes(bytes).ok());
    bundles.find(|bundle| bundle.digest() == digest)
}

/// The content of a welcome bundle that fits this hub's keys.
struct VerifiedWelcome {
    /// The stored chain, merged with the rosters that arrived.
    chain: RosterChain,
    arrived: Vec<SignedRoster>,
    /// The certificates to install.
    certificates: Vec<CertificateDer>,
}

/// Decrypts and verifies a welcome bundle, or the packet that contains it. The stored chain and certificates do not change.
///
/// A welcome bundle is the consortium's encrypted answer to a request to join. It holds the hub's certificates
/// and the rosters, which are the signed versions of the member list.
fn verify_welcome(
    mut import: ChainImport,
    keys: &dyn KeyStore,
    bundle: &[u8],
    purpose: WelcomePurpose,
) -> Result<VerifiedWelcome, EnrolError> {
    let data_dir = &import.data_dir().clone();
    let now = import.now;
    let consortium = data_dir.load_consortium_id()?;
    let manifest = data_dir.load_manifest()?;
    let me = manifest.value().hub;

    // Open the bundle, which must be addressed to this hub.
    let (welcome, packet) = unpack_welcome(bundle, &me)?;
    check_addressee(&welcome, consortium, me)?;

    // Our private encryption keys are stored encrypted (wrapped) by a key on the HSM token.
    let pairs = data_dir.unwrap_encryption_keys(keys)?;
    let content = decrypt_welcome(&welcome, &pairs)?;

    // A packet carries the bundles of several hubs, and the rosters only once for all of them.
    let mut arrived = content.rosters.rosters;
    if let Some(shared) = packet.as_ref().and_then(Packet::rosters) {
        arrived.extend(RosterFile::from_bytes(shared)?.rosters);
    }

    // Verify the rosters back to the consortium's id, and merge them with those on disk. The one in force must be
    // unexpired and list this hub as active.
    import.add(&arrived)?;
    let chain = import.into_chain()?;
    let roster = chain.effective();
    let entry = find_active_entry(&roster, &me, now)?;

    // Every listed key must be ours. In a recovery the log may differ, since it may have ended meanwhile.
    let encryption: Vec<_> = pairs.iter().map(|(_, pair)| pair.public().clone()).collect();
    let holdings = HeldKeyMaterial { keys, manifest: &manifest, encryption: &encryption };

    let mismatches = holdings.find_mismatches(entry, now)?;
    if let Some(what) = mismatches.iter().find(|what| purpose == WelcomePurpose::Enrolment || **what != LOG) {
        return Err(EnrolError::Mismatch(what));
    }

    check_certificates(&chain, entry, &content.certificates, now)?;

    // An old packet must not bring back an earlier certificate, which may be for a replaced key.
    if let Some(installed) = load_installed_certificates_if_newer(data_dir, &content.certificates)
        && check_certificates(&chain, entry, &installed, now).is_ok()
    {
        return Ok(VerifiedWelcome { chain, arrived, certificates: installed });
    }
    Ok(VerifiedWelcome { chain, arrived, certificates: content.certificates })
}

/// Parses this hub's welcome from a file that is either that bundle or a packet of several.
fn unpack_welcome(file: &[u8], me: &HubId) -> Result<(WelcomeBundle, Option<Packet>), EnrolError> {
    if !Packet::has_header(file) {
        return Ok((WelcomeBundle::from_bytes(file)?, None));
    }
    let packet = Packet::from_bytes(file).map_err(|_| EnrolError::DamagedPacket)?;
    let welcome = WelcomeBundle::from_bytes(packet.welcome(me).ok_or(EnrolError::NotInPacket)?)?;
    Ok((welcome, Some(packet)))
}

/// Finds this hub's entry. Fails if the roster has expired or does not list the hub as active.
fn find_active_entry<'r>(roster: &'r VerifiedRoster, me: &HubId, now: UnixSeconds) -> Result<&'r HubEntry, EnrolError> {
    if roster.validity(now) == RosterValidity::Expired {
        return Err(EnrolError::Expired(roster.version()));
    }
    roster.hub(me).filter(|hub| hub.status == HubStatus::Active).ok_or(EnrolError::NotActive(roster.version()))
}

/// Refuses a welcome bundle that is meant for another consortium or hub.
fn check_addressee(welcome: &WelcomeBundle, consortium: ConsortiumId, me: HubId) -> Result<(), EnrolError> {
    if welcome.consortium != consortium {
        return Err(EnrolError::OtherConsortium { expected: consortium, found: welcome.consortium });
    }
    if welcome.hub != me {
        return Err(EnrolError::OtherHub { expected: me, found: welcome.hub });
    }
    Ok(())
}

/// Decrypts a welcome bundle that has passed [`check_addressee`], with the key that it names.
fn decrypt_welcome(
    welcome: &WelcomeBundle,
    pairs: &[(KeyPeriod, EncryptionKeyPair)],
) -> Result<WelcomeContent, EnrolError> {
    let Some((_, pair)) = pairs.iter().find(|(_, pair)| encryption_key_id(pair.public()) == welcome.key) else {
        return Err(EnrolError::NoSuchKey(welcome.key));
    };

    let info = WelcomeBundle::info(Suite::Hybrid2026, &welcome.consortium, &welcome.hub, &welcome.key);
    Ok(WelcomeContent::from_bytes(&hpke_open(pair, &info, &[], &welcome.sealed)?)?)
}

/// The installed certificate chain, if its leaf was issued after that of `offered`.
fn load_installed_certificates_if_newer(data_dir: &DataDir, offered: &[CertificateDer]) -> Option<Vec<CertificateDer>> {
    let installed = data_dir.load_certificates().ok()?;
    let installed_from = CertificateValidity::from_der(installed.chain.first()?)?.from;
    let offered_from = CertificateValidity::from_der(&offered.first()?.0)?.from;
    let certificates = installed.chain.into_iter().chain([installed.root]).map(CertificateDer);
    (installed_from > offered_from).then(|| certificates.collect())
}

/// Validates our own certificate as a peer will.
fn check_certificates(
    chain: &RosterChain,
    entry: &HubEntry,
    certificates: &[CertificateDer],
    now: UnixSeconds,
) -> Result<(), EnrolError> {
    let der = |certificate: &CertificateDer| rustls::pki_types::CertificateDer::from(certificate.0.clone());
    let [leaf, issuing, root] = certificates else {
        return Err(EnrolError::CertificateCount(certificates.len()));
    };
    let [leaf, issuing, root] = [leaf, issuing, root].map(der);

    if !transport::spki_digest(&leaf).is_ok_and(|key| entry.tls_keys.contains(&key)) {
        return Err(EnrolError::Mismatch("TLS key in the certificate"));
    }

    let membership = transport::Membership::of_chain(chain, &root)?;
    let (_keep, reader) = watch::channel(Arc::new(membership));
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.0));
    judge_certificate(reader, &leaf, &[issuing], now).map_err(EnrolError::Certificate)
}
