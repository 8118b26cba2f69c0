//! The transport's view of the roster: who may connect, with which keys, under which CA certificates, and which
//! certificates are revoked.
//!
//! A revoked certificate gets no full session until a newer roster lists the hub's key again. So the officers have the
//! last word, and a stolen CA key cannot revoke anybody for long (`protocol-spec/05-membership.md` section 10). That
//! roster travels over limited sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{ConsortiumId, Country, HubId, RosterDigest, RosterVersion, SpkiDigest, UnixSeconds};
use cresset_protocol::limits::{CERTIFICATE_CHAIN_MAX, CLOCK_SKEW_SECONDS_MAX};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::associate::{Associate, AssociateDataKind};
use cresset_protocol::membership::root_handover::{CaCertificates, ROOT_OVERLAP_SECONDS};
use cresset_protocol::membership::roster::{Endpoint, HubEntry, HubStatus, RosterBody, VersionRange, WIRE_VERSIONS};
use cresset_protocol::membership::summary::KeyListing;
use cresset_protocol::signing::MlDsa65PublicKey;
use cresset_protocol::suite::Suite;
use libp2p::PeerId;
use libp2p::multihash::Multihash;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor};
use tokio::sync::watch;
use x509_cert::Certificate;
use x509_cert::crl::{CertificateList, RevokedCert};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, CrlNumber, KeyUsage, SubjectKeyIdentifier};

use super::profile::Roots;

/// A watch channel with the latest [`Membership`].
pub type MembershipReader = watch::Receiver<Arc<Membership>>;

/// Protocol versions that this build speaks.
pub const SUPPORTED_VERSIONS: VersionRange = WIRE_VERSIONS;

/// The roster role of a hub that may forward the sessions of others.
pub const CARRIER_ROLE: &str = "carrier";

/// Immutable view of one accepted roster version, indexed for the transport.
#[derive(Clone, Debug)]
pub struct Membership {
    pub consortium: ConsortiumId,
    /// The cryptographic suite used between hubs.
    pub suite: Suite,
    pub version: RosterVersion,
    pub digest: RosterDigest,
    /// Protocol versions that both this build and the roster accept.
    pub versions: VersionRange,
    hubs: BTreeMap<HubId, Member>,
    by_key: BTreeMap<SpkiDigest, HubId>,
    associates: Vec<Associate>,
    pub(super) trust: TrustStore,
    revocations: Arc<Revocations>,
}

/// One hub as the transport sees it.
#[derive(Clone, Debug)]
pub struct Member {
    pub hub: HubId,
    /// Member State.
    pub country: Country,
    /// DNS name, the one SAN of its certificate.
    pub domain: String,
    /// Membership status.
    pub status: HubStatus,
    /// Accepted TLS keys.
    pub tls_keys: Vec<SpkiDigest>,
    /// The key that signs the hub's hello.
    pub authentication_key: MlDsa65PublicKey,
    /// Replaced authentication keys, oldest first.
    former_authentication_keys: Vec<FormerKey>,
    /// Where to dial.
    pub endpoints: Vec<Endpoint>,
    /// Whether it has the carrier role, and a jurisdiction that may relay.
    is_carrier: bool,
}

/// An authentication key that a roster has replaced.
#[derive(Clone, Debug)]
struct FormerKey {
    key: MlDsa65PublicKey,
    replaced_by: RosterVersion,
    /// Issue time of the replacing roster.
    replaced_at: UnixSeconds,
}

impl Membership {
    /// Indexes an already verified roster. `root` is the consortium's root certificate in DER.
    ///
    /// # Errors
    /// [`MembershipError`] if the root does not match the roster, or there is no common suite or protocol version.
    pub fn new(
        consortium: ConsortiumId,
        digest: RosterDigest,
        roster: &RosterBody,
        root: &CertificateDer<'_>,
    ) -> Result<Self, MembershipError> {
        // The roster, the signed list of member hubs, pins the root by its digest. So a swapped certificate file is
        // not trusted.
        if sha256(root) != roster.root_certificate {
            return Err(MembershipError::WrongRoot);
        }
        let trust = TrustStore::new(root).map_err(|_| MembershipError::BadRoot)?;

        // Use the roster's first cryptographic suite, and the protocol versions that both it and this build accept.
        let suite = *roster.suites.first().ok_or(MembershipError::NoSuite)?;
        let versions = intersect_version_ranges(SUPPORTED_VERSIONS, roster.versions)
            .ok_or(MembershipError::NoCommonVersion { min: roster.versions.min, max: roster.versions.max })?;

        // Index the hubs by id, and also by TLS key, since that is how a connecting peer is recognised. A hub may
        // have several keys.
        let hubs: BTreeMap<_, _> = roster.hubs.iter().map(|hub| (hub.id, Member::from_entry(hub))).collect();
        let mut by_key = BTreeMap::new();
        for member in hubs.values() {
            for key in &member.tls_keys {
                by_key.insert(*key, member.hub);
            }
        }

        Ok(Self {
            consortium,
            suite,
            version: roster.version,
            digest,
            versions,
            hubs,
            by_key,
            associates: roster.associates.clone(),
            trust,

            // Revoked certificates are not part of the roster, so none is known yet.
            revocations: Arc::default(),
        })
    }

    /// Indexes the roster in force. `stored_root` is the root from the hub's certificate file; once the root has been replaced,
    /// the chain supplies it instead.
    ///
    /// # Errors
    /// As [`Membership::new`].
    pub fn of_chain(chain: &RosterChain, stored_root: &CertificateDer<'_>) -> Result<Self, MembershipError> {
        let roster = chain.effective();
        let certificates = chain.ca_certificates();
        let root = CertificateDer::from(certificates.map_or(&**stored_root, |current| &current.root));
        let mut membership = Self::new(roster.consortium(), roster.digest(), roster.body(), &root)?;
        membership.associates = chain.associates();

        let Some(current) = certificates else { return Ok(membership) };
        membership.trust.add_intermediate(&current.issuing);
        if let Some((replacing, handover)) = chain.root_replacements().pop() {
            let until = UnixSeconds(replacing.body().issued.0.saturating_add(ROOT_OVERLAP_SECONDS));
            membership.trust.add_replaced_root(&handover.old, until).map_err(|_| MembershipError::BadRoot)?;
        }
        Ok(membership)
    }

    /// Adds replaced authentication keys from earlier rosters (oldest first), for peers whose roster is outdated.
    pub fn with_former_keys<'a>(mut self, earlier: impl IntoIterator<Item = &'a RosterBody>) -> Self {
        let mut listed = BTreeMap::new();
        for roster in earlier {
            for hub in &roster.hubs {
                self.note_listed_key(&mut listed, hub.id, &hub.authentication_key, roster.version, roster.issued);
            }
        }
        self
    }

    /// Like [`Membership::with_former_keys`], from the history of a chain that may be abridged.
    pub fn with_key_history(mut self, history: &[KeyListing]) -> Self {
        let mut listed = BTreeMap::new();
        for KeyListing { version, issued, keys, .. } in history {
            self.note_listed_key(&mut listed, keys.hub, &keys.authentication_key, *version, *issued);
        }
        self
    }

    /// Notes that `version` lists `key` for `hub`. If `listed` had another key for it, that becomes a former one.
    fn note_listed_key<'a>(
        &mut self,
        listed: &mut BTreeMap<HubId, &'a MlDsa65PublicKey>,
        hub: HubId,
        key: &'a MlDsa65PublicKey,
        version: RosterVersion,
        issued: UnixSeconds,
    ) {
        if version <= self.version
            && let Some(previous_key) = listed.insert(hub, key)
            && previous_key != key
            && let Some(member) = self.hubs.get_mut(&hub)
        {
            let former = FormerKey { key: previous_key.clone(), replaced_by: version, replaced_at: issued };
            member.former_authentication_keys.push(former);
        }
    }

    /// Sets the revoked certificates.
    pub fn with_revocations(self, revocations: Arc<Revocations>) -> Self {
        Self { revocations, ..self }
    }

    /// The certificates that the issuing CA has revoked.
    pub fn revocations(&self) -> &Arc<Revocations> {
        &self.revocations
    }

    /// The authentication key of `hub` for a hello with a peer at `peer_version`. The older of the two rosters decides.
    pub fn authentication_key(&self, hub: &HubId, peer_version: RosterVersion) -> Option<&MlDsa65PublicKey> {
        let member = self.hubs.get(hub)?;
        Some(member.find_former_key(peer_version).map_or(&member.authentication_key, |former| &former.key))
    }

    /// When the hub's authentication key at `peer_version` was replaced; `None` if it is still current.
    pub(crate) fn find_key_replacement_time(&self, hub: &HubId, peer_version: RosterVersion) -> Option<UnixSeconds> {
        Some(self.hubs.get(hub)?.find_former_key(peer_version)?.replaced_at)
    }

    /// Overrides each hub's status, to apply suspensions and blocks.
    #[must_use]
    pub fn restrict(mut self, status_of: impl Fn(&Member) -> HubStatus) -> Self {
        self.hubs.values_mut().for_each(|member| member.status = status_of(member));
        self
    }

    /// The hub that holds a TLS key, whatever its status.
    pub fn by_key(&self, key: &SpkiDigest) -> Option<&Member> {
        self.by_key.get(key).and_then(|hub| self.hubs.get(hub))
    }

    /// A hub by id, whatever its status.
    pub fn hub(&self, hub: &HubId) -> Option<&Member> {
        self.hubs.get(hub)
    }

    /// Whether `hub` is active, has the role [`CARRIER_ROLE`], and is under EU or EEA jurisdiction.
    pub fn may_carry(&self, hub: &HubId) -> bool {
        self.hub(hub).is_some_and(|member| member.is_carrier && member.status == HubStatus::Active)
    }

    /// The associates that may fetch this hub's records.
    pub(crate) fn auditors(&self) -> impl Iterator<Item = &Associate> {
        self.associates.iter().filter(|associate| associate.role.may_read(AssociateDataKind::Openings))
    }

    /// Hubs that may connect, in ascending hub id.
    pub fn admitted(&self) -> impl Iterator<Item = &Member> {
        self.hubs.values().filter(|hub| hub.may_connect())
    }
}

impl Member {
    fn from_entry(entry: &HubEntry) -> Self {
        Self {
            hub: entry.id,
            country: entry.country,
            domain: entry.domain.clone(),
            status: entry.status,
            tls_keys: entry.tls_keys.clone(),
            authentication_key: entry.authentication_key.clone(),
            former_authentication_keys: Vec::new(),
            endpoints: entry.endpoints.clone(),
            is_carrier: entry.roles.contains(CARRIER_ROLE) && entry.jurisdiction.is_eea(),
        }
    }

    fn find_former_key(&self, peer_version: RosterVersion) -> Option<&FormerKey> {
        self.former_authentication_keys.iter().find(|former| peer_version < former.replaced_by)
    }

    /// Whether the hub is active or suspended. Suspended hubs get a limited session, so that they learn of their reinstatement.
    pub fn may_connect(&self) -> bool {
        matches!(self.status, HubStatus::Active | HubStatus::Suspended)
    }
}

/// The libp2p peer id of a TLS key: its SPKI digest as a SHA-256 multihash.
pub fn peer_id(key: &SpkiDigest) -> PeerId {
    let multihash = Multihash::wrap(SHA2_256, key.as_bytes()).expect("32 bytes fit a multihash of 64");
    PeerId::from_multihash(multihash).expect("SHA-256 multihashes are peer ids")
}

/// Multicodec of SHA-256.
const SHA2_256: u64 = 0x12;

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    cresset_protocol::hash::sha256(&[bytes])
}

fn intersect_version_ranges(a: VersionRange, b: VersionRange) -> Option<VersionRange> {
    let common = VersionRange { min: a.min.max(b.min), max: a.max.min(b.max) };
    (common.min <= common.max).then_some(common)
}

/// Why a roster and a root certificate cannot be used together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Not the certificate whose digest the roster holds.
    #[error("the root certificate is not the one that the roster names")]
    WrongRoot,
    /// Named by the roster, but not a usable trust anchor.
    #[error("the root certificate cannot be parsed")]
    BadRoot,
    #[error("the roster lists no cryptographic suite")]
    NoSuite,
    /// This build is too old or too new.
    #[error("the roster accepts protocol versions {min} to {max}, none of which this build supports; upgrade Cresset")]
    NoCommonVersion {
        /// Lowest accepted.
        min: u16,
        /// Highest accepted.
        max: u16,
    },
}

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

/// Serial number of a certificate, big-endian without leading zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    /// Reads the bytes of a DER INTEGER, dropping leading zeros.
    pub fn new(bytes: &[u8]) -> Self {
        let first = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len());
        Self(bytes.get(first..).unwrap_or_default().to_vec())
    }

    /// The big-endian bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Revoked certificates, each with the last roster version under which the revocation applies.
#[derive(Debug, Default)]
pub struct Revocations {
    entries: BTreeMap<Serial, RosterVersion>,
    /// Hubs seen with a revoked certificate. A serial number alone does not identify the hub.
    refused: Mutex<BTreeSet<(HubId, Serial)>>,
}

impl Revocations {
    /// Takes each revoked serial number with the last roster version under which it counts as revoked.
    pub fn new(entries: impl IntoIterator<Item = (Serial, RosterVersion)>) -> Self {
        Self { entries: entries.into_iter().collect(), refused: Mutex::default() }
    }

    /// The last roster version under which this certificate counts as revoked.
    pub fn counts_until(&self, serial: &Serial) -> Option<RosterVersion> {
        self.entries.get(serial).copied()
    }

    /// Every serial number that has appeared on a CRL.
    pub fn serials(&self) -> impl Iterator<Item = &Serial> {
        self.entries.keys()
    }

    /// Whether a certificate is refused full sessions under a roster version.
    pub fn refuses(&self, serial: &Serial, version: RosterVersion) -> bool {
        self.counts_until(serial).is_some_and(|last| version <= last)
    }

    /// Records that a hub presented a revoked certificate. Returns `true` the first time.
    pub fn note(&self, hub: HubId, serial: Serial) -> bool {
        self.refused.lock().insert((hub, serial))
    }

    /// The hubs that have presented a certificate which is still revoked under this roster version.
    pub fn refused(&self, version: RosterVersion) -> BTreeSet<HubId> {
        let refused = self.refused.lock();
        refused.iter().filter(|(_, serial)| self.refuses(serial, version)).map(|(hub, _)| *hub).collect()
    }
}

/// A CRL that the issuing CA signed and that conforms to our profile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationList {
    /// CRLNumber, big-endian.
    pub number: Serial,
    /// When the next CRL is due.
    pub next_update: UnixSeconds,
    /// Serial numbers with the time of their revocation.
    pub entries: Vec<(Serial, UnixSeconds)>,
}

impl RevocationList {
    /// Parses and verifies a certificate revocation list (CRL) in DER, as in RFC 5280 section 5, and returns the
    /// revoked serial numbers with their dates. `issuer` must have signed it, be allowed to sign CRLs, and match
    /// its authority key identifier. The CRL needs a number and a next update, and no critical extension, which
    /// would mark it as partial.
    pub fn read(
        der: &[u8],
        issuer: &CertificateDer<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        now: UnixSeconds,
    ) -> Result<Self, ListError> {
        let list = CertificateList::from_der(der).map_err(|_| ListError::Encoding)?;
        let issuer = Certificate::from_der(issuer).map_err(|_| ListError::Issuer)?;
        check_issuer_and_signature(&list, &issuer, algorithms)?;

        // `tbs` ("to be signed") is the list's content. A partial list is of no use, since it may omit revoked
        // certificates.
        let tbs = list.tbs_cert_list;
        let extensions = tbs.crl_extensions.unwrap_or_default();
        if extensions.iter().any(|extension| extension.critical) {
            return Err(ListError::Partial);
        }
        let number = find_extension::<CrlNumber>(&extensions).ok_or(ListError::Number)?;

        // Two authorities can share a name, so the list must identify the issuer's key too.
        check_authority_key(&extensions, &issuer)?;

        // Refuse a list from the future, allowing for clock skew. An overdue one is not refused here.
        if tbs.this_update.to_unix_duration().as_secs() > now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX) {
            return Err(ListError::FromTheFuture);
        }
        let next_update = tbs.next_update.ok_or(ListError::NextUpdate)?.to_unix_duration().as_secs();

        let entries = tbs.revoked_certificates.unwrap_or_default().iter().map(read_serial_and_date).collect();
        Ok(Self { number: Serial::new(number.0.as_bytes()), next_update: UnixSeconds(next_update), entries })
    }

    /// Whether this CRL has a higher CRLNumber than `other`.
    pub fn follows(&self, other: &Self) -> bool {
        (self.number.0.len(), &self.number) > (other.number.0.len(), &other.number)
    }
}

/// The serial number of a revoked certificate, and the time of its revocation.
fn read_serial_and_date(revoked: &RevokedCert) -> (Serial, UnixSeconds) {
    let revoked_at = UnixSeconds(revoked.revocation_date.to_unix_duration().as_secs());
    (Serial::new(revoked.serial_number.as_bytes()), revoked_at)
}

/// Checks that a list identifies the issuer's key, because CAs can share a name.
fn check_authority_key(extensions: &[Extension], issuer: &Certificate) -> Result<(), ListError> {
    let authority = find_extension::<AuthorityKeyIdentifier>(extensions).ok_or(ListError::Issuer)?;
    let Ok(Some((_, issuer_key_id))) = issuer.tbs_certificate().get_extension::<SubjectKeyIdentifier>() else {
        return Err(ListError::Issuer);
    };
    if authority.key_identifier == Some(issuer_key_id.0) { Ok(()) } else { Err(ListError::Issuer) }
}

/// Checks that a certificate revocation list really comes from the authority `issuer`. Fails with `Issuer` if the
/// list names another authority or this one may not sign such lists, and with `Signature` unless the signature
/// verifies with one of `algorithms`.
fn check_issuer_and_signature(
    list: &CertificateList,
    issuer: &Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<(), ListError> {
    // `tbs` ("to be signed") is X.509's name for the content without its signature.
    let tbs = &list.tbs_cert_list;
    let issuer = issuer.tbs_certificate();

    // An issuer without keyUsage may sign anything (RFC 5280 section 6.3.3 f).
    let may_sign = match issuer.get_extension::<KeyUsage>() {
        Ok(usage) => usage.is_none_or(|(_, usage)| usage.crl_sign()),
        Err(_) => false,
    };
    if tbs.issuer != *issuer.subject() || !may_sign {
        return Err(ListError::Issuer);
    }

    // The signature covers the DER encoding of that content.
    let message = tbs.to_der().map_err(|_| ListError::Encoding)?;
    let key = issuer.subject_public_key_info().subject_public_key.raw_bytes();
    let signature = list.signature.raw_bytes();

    // The list names its algorithm twice, inside and outside the signed part. Both must agree.
    let is_signed = tbs.signature == list.signature_algorithm
        && algorithms.iter().any(|algorithm| algorithm.verify_signature(key, &message, signature).is_ok());
    if is_signed { Ok(()) } else { Err(ListError::Signature) }
}

fn find_extension<T: for<'a> Decode<'a> + x509_cert::der::oid::AssociatedOid>(extensions: &[Extension]) -> Option<T> {
    let found = extensions.iter().find(|extension| extension.extn_id == T::OID)?;
    T::from_der(found.extn_value.as_bytes()).ok()
}

/// The rule that a revocation list breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// Not a DER revocation list.
    #[error("the revocation list cannot be parsed")]
    Encoding,
    /// Another issuer, or one that may not sign lists.
    #[error("the revocation list is not from the issuing CA")]
    Issuer,
    /// The signature fails.
    #[error("the signature of the revocation list does not verify")]
    Signature,
    /// Any critical extension.
    #[error("the revocation list covers only a part of the certificates")]
    Partial,
    /// No CRLNumber.
    #[error("the revocation list has no number")]
    Number,
    /// No nextUpdate field.
    #[error("the revocation list does not say when the next one is due")]
    NextUpdate,
    /// thisUpdate is in the future.
    #[error("the revocation list is dated in the future")]
    FromTheFuture,
}
