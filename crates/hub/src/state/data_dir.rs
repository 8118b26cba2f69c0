//! The small files of a hub: consortium id, roster chain, certificates, log manifest, wrapped encryption keys.
//!
//! Written by enrolment, read at start. Every write is atomic and synced; secrets are wrapped by the HSM token first.

use std::path::{Path, PathBuf};

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::at_rest::DataKey;
use cresset_protocol::codec::{self, Canonical};
use cresset_protocol::domain;
use cresset_protocol::ids::{ConsortiumId, KeyPeriod, LogId, UnixSeconds};
use cresset_protocol::limits::{
    GROUPS_MAX, HUBS_MAX, LOG_MANIFEST_BYTES_MAX, OFFICERS_MAX, REASON_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX,
    STATEMENT_BYTES_MAX,
};
use cresset_protocol::log::bundle;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::chain::{RosterChain, RosterFile};
use cresset_protocol::membership::group::PLAINTEXT_BYTES;
use cresset_protocol::membership::roster::GroupDocument;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::signing::{EncryptionPublicKey, SignatureVerifier};
use cresset_token::{KeyName, KeyStore, KeyStoreError};
use minicbor::{Decode, Encode};

use crate::config::HubConfig;
use crate::state::backend::StorageBackend;
pub use crate::state::error::DataDirError;
use crate::state::folder::StateDirectory;
pub use crate::state::folder::{create_private_directory, read, write_atomically};
use crate::state::orders::{LeaveDecision, OperatorRestrictions};
use crate::state::past_suspensions;
use crate::state::software_keys::SoftwareKeys;

/// Certificates of a hub's own chain: leaf, issuing CA, root.
const CERTIFICATES_BYTES_MAX: usize = 64 << 10;
/// Room for the maximum number of group documents, plus encryption overhead.
const GROUPS_BYTES_MAX: usize = GROUPS_MAX * PLAINTEXT_BYTES + (4 << 10);
/// Room for one suspension per officer and hub, the most allowed in 30 days.
const SUSPENSIONS_BYTES_MAX: usize = OFFICERS_MAX * HUBS_MAX * STATEMENT_BYTES_MAX;
/// Room for a block of every hub and the emergency stop, with their reasons.
const BRAKE_BYTES_MAX: usize = (HUBS_MAX + 1) * (REASON_BYTES_MAX + 64);
const WRAPPED_BYTES_MAX: usize = 4 << 10;
/// The most objects that a leaving hub can keep under a legal hold.
pub const LEGAL_HOLDS_MAX: usize = 10_000;
const LEAVING_BYTES_MAX: usize = (LEGAL_HOLDS_MAX + 1) * (REASON_BYTES_MAX + 64);
/// File name prefix of manifests that wait for the officers; the log id follows.
const NEXT_MANIFEST: &str = "next-manifest-";
/// The file name of the log's manifest, in the key directory. No hub starts without it.
pub const MANIFEST: &str = "manifest.cbor";
const FIRST_CONTACT: &str = "unconfirmed";
const SUSPENSIONS: &str = "suspensions.cbor";
const PAST_SUSPENSIONS: &str = "past-suspensions.cbor";
const BRAKE: &str = "brake.cbor";
const LEAVING: &str = "leaving.cbor";
const PSEUDONYMS: &str = "pseudonyms.wrapped";
const RECOVERY_KEY: &str = "recovery-public-key.cbor";
const GROUPS: &str = "groups.wrapped";

/// The small files of the data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    roster: StateDirectory,
    keys: StateDirectory,
    software_keys: SoftwareKeys,
    fence_dir: PathBuf,
}

/// A hub's certificates.
#[derive(Clone, Debug)]
pub struct HubCertificates {
    /// Leaf and issuing CA: what goes over the wire.
    pub chain: Vec<Vec<u8>>,
    /// The consortium's root.
    pub root: Vec<u8>,
}

impl DataDir {
    /// The files on this disk.
    pub fn new(config: &HubConfig) -> Self {
        Self::from_backend(&StorageBackend::Embedded, config)
    }

    /// The files where a back end keeps them.
    pub fn from_backend(backend: &StorageBackend, config: &HubConfig) -> Self {
        Self {
            roster: backend.roster_directory(config),
            keys: backend.keys_directory(config),
            software_keys: SoftwareKeys::new(config),
            fence_dir: config.fence_dir(),
        }
    }

    /// Where the wrapped ML-DSA keys of a token without ML-DSA are.
    pub const fn software_keys(&self) -> &SoftwareKeys {
        &self.software_keys
    }

    /// The directory of the anti-rollback fence and the journal on this machine.
    pub fn fence_dir(&self) -> &Path {
        &self.fence_dir
    }

    pub(crate) const fn roster_folder(&self) -> &StateDirectory {
        &self.roster
    }

    /// Creates the directories, readable only by the hub's user.
    pub fn create_directories(&self) -> Result<(), DataDirError> {
        [&self.roster, &self.keys].into_iter().try_for_each(|folder| create_private_directory(folder.directory()))
    }

    /// The consortium that this hub belongs to, as told out of band.
    pub fn load_consortium_id(&self) -> Result<ConsortiumId, DataDirError> {
        let path = self.roster.path("consortium");
        let text = self.roster.read("consortium", 256)?;
        let text = String::from_utf8_lossy(&text);
        ConsortiumId::from_hex(text.trim()).map_err(|_| DataDirError::Damaged { path, what: "a consortium id" })
    }

    /// Stores the consortium id. It can never change.
    pub fn set_consortium(&self, id: &ConsortiumId) -> Result<(), DataDirError> {
        match self.load_consortium_id() {
            Ok(known) if known != *id => Err(DataDirError::OtherConsortium(known)),
            Ok(_) => Ok(()),
            Err(DataDirError::Missing { .. }) => self.roster.write("consortium", format!("{id}\n").as_bytes()),
            Err(error) => Err(error),
        }
    }

    /// The roster chain, verified from the consortium id on.
    pub fn load_roster_chain(
        &self,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<RosterChain, DataDirError> {
        let file = RosterFile::from_bytes(&self.roster.read("chain.cbor", ROSTER_CHAIN_BYTES_MAX)?)?;
        Ok(RosterChain::verify_file(&self.load_consortium_id()?, &file, now, verifier)?)
    }

    pub(crate) fn save_roster_chain(&self, chain: &RosterChain) -> Result<(), DataDirError> {
        self.roster.write("chain.cbor", &chain.to_file().to_bytes())
    }

    /// Whether the roster from the welcome bundle is still unconfirmed.
    pub(crate) fn awaits_first_contact(&self) -> Result<bool, DataDirError> {
        self.roster.has_file(FIRST_CONTACT)
    }

    pub(crate) fn begin_first_contact(&self) -> Result<(), DataDirError> {
        self.roster.write(FIRST_CONTACT, b"")
    }

    pub(crate) fn end_first_contact(&self) -> Result<(), DataDirError> {
        self.roster.remove(FIRST_CONTACT)
    }

    /// Officers' suspensions that were accepted, not yet verified again.
    pub fn load_suspensions(&self) -> Result<Vec<SignedSuspension>, DataDirError> {
        Ok(self.roster.decode(SUSPENSIONS, SUSPENSIONS_BYTES_MAX)?.unwrap_or_default())
    }

    pub(crate) fn set_suspensions(&self, suspensions: &Vec<SignedSuspension>) -> Result<(), DataDirError> {
        self.roster.write(SUSPENSIONS, &codec::encode(suspensions))
    }

    /// Every suspension that this hub acted on, as auditors get it; empty if there was none.
    pub fn load_past_suspensions(&self) -> Result<Vec<u8>, DataDirError> {
        Ok(self.roster.read_optional(PAST_SUSPENSIONS, bundle::SUSPENSIONS_BYTES_MAX)?.unwrap_or_default())
    }

    /// Appends to the suspension history for auditors.
    pub(crate) fn add_past_suspensions(&self, new: &[SignedSuspension]) -> Result<(), DataDirError> {
        let known = self.load_past_suspensions()?;
        let mut all: Vec<SignedSuspension> = match known.as_slice() {
            [] => Vec::new(),
            known => codec::decode(known, bundle::SUSPENSIONS_BYTES_MAX)?,
        };

        past_suspensions::add_and_compact(&mut all, new);
        let bytes = codec::encode(&all);
        // Even stolen officer keys would take years to fill this; when it is full, the oldest are kept.
        if bytes.len() > bundle::SUSPENSIONS_BYTES_MAX { Ok(()) } else { self.roster.write(PAST_SUSPENSIONS, &bytes) }
    }

    /// The operators' blocks and emergency stop.
    pub fn load_operator_restrictions(&self) -> Result<OperatorRestrictions, DataDirError> {
        Ok(self.roster.decode(BRAKE, BRAKE_BYTES_MAX)?.unwrap_or_default())
    }

    pub(crate) fn set_operator_restrictions(&self, brake: &OperatorRestrictions) -> Result<(), DataDirError> {
        self.roster.write(BRAKE, &codec::encode(brake))
    }

    /// The request to leave the consortium, if there is one.
    pub fn load_leave_decision(&self) -> Result<Option<LeaveDecision>, DataDirError> {
        self.roster.decode(LEAVING, LEAVING_BYTES_MAX)
    }

    /// Stores the request to leave the consortium.
    pub fn set_leave_decision(&self, decision: &LeaveDecision) -> Result<(), DataDirError> {
        self.roster.write(LEAVING, &codec::encode(decision))
    }

    /// This hub's certificates.
    pub fn load_certificates(&self) -> Result<HubCertificates, DataDirError> {
        let path = self.roster.path("certificates.cbor");
        let bytes = self.roster.read("certificates.cbor", CERTIFICATES_BYTES_MAX)?;
        let chain: Vec<CertificateDer> = codec::decode(&bytes, CERTIFICATES_BYTES_MAX)?;
        let mut chain: Vec<Vec<u8>> = chain.into_iter().map(|der| der.0).collect();

        // The root comes last, after at least one other certificate.
        match chain.pop() {
            Some(root) if !chain.is_empty() => Ok(HubCertificates { chain, root }),
            _ => Err(DataDirError::Damaged { path, what: "a certificate chain" }),
        }
    }

    /// Stores the certificates of a welcome bundle: leaf, issuing CA, root.
    pub(crate) fn set_certificates(&self, certificates: &[CertificateDer]) -> Result<(), DataDirError> {
        self.roster.write("certificates.cbor", &codec::encode(&certificates.to_vec()))
    }

    pub(crate) fn load_revocations(&self, bytes_max: usize) -> Result<Option<Vec<u8>>, DataDirError> {
        self.roster.read_optional("revocations.cbor", bytes_max)
    }

    pub(crate) fn set_revocations(&self, bytes: &[u8]) -> Result<(), DataDirError> {
        self.roster.write("revocations.cbor", bytes)
    }

    /// The public recovery key of the last enrolment request. `None` before the first, and for requests older than 0.4.0.
    pub fn requested_recovery_key(&self) -> Result<Option<EncryptionPublicKey>, DataDirError> {
        self.keys.decode(RECOVERY_KEY, STATEMENT_BYTES_MAX)
    }

    /// Remembers the public recovery key, whose file is about to go offline.
    pub fn set_requested_recovery_key(&self, key: &EncryptionPublicKey) -> Result<(), DataDirError> {
        self.keys.write(RECOVERY_KEY, &codec::encode(key))
    }

    /// The manifest of the log that this hub writes.
    pub fn load_manifest(&self) -> Result<Canonical<LogManifest>, DataDirError> {
        Ok(LogManifest::decode(&self.keys.read(MANIFEST, LOG_MANIFEST_BYTES_MAX)?)?)
    }

    /// Stores the manifest, which changes only with the log's generation.
    pub fn set_manifest(&self, manifest: &Canonical<LogManifest>) -> Result<(), DataDirError> {
        self.keys.write(MANIFEST, manifest.bytes())
    }

    /// The manifest of a next generation that this hub asked for, by its log's id.
    pub(crate) fn load_next_manifest(&self, log: &LogId) -> Result<Option<Canonical<LogManifest>>, DataDirError> {
        let bytes = self.keys.read_optional(&next_manifest_name(log), LOG_MANIFEST_BYTES_MAX)?;
        Ok(bytes.map(|bytes| LogManifest::decode(&bytes)).transpose()?)
    }

    /// Stores the manifest of a next log generation beside earlier requests, since the officers may list any of them.
    pub(crate) fn add_next_manifest(&self, manifest: &Canonical<LogManifest>) -> Result<(), DataDirError> {
        self.keys.write(&next_manifest_name(&LogManifest::log_id(manifest)), manifest.bytes())
    }

    /// Whether a next log generation was asked for that the officers have not listed.
    pub(crate) fn awaits_next_generation(&self) -> Result<bool, DataDirError> {
        Ok(!self.next_manifest_names()?.is_empty())
    }

    fn next_manifest_names(&self) -> Result<Vec<String>, DataDirError> {
        let mut names = self.keys.list_file_names()?;
        names.retain(|name| name.starts_with(NEXT_MANIFEST) && name.ends_with(".cbor"));
        Ok(names)
    }

    /// Switches to the next log generation. The previous manifest is kept under its generation number.
    pub(crate) fn adopt_next_manifest(&self, next: &Canonical<LogManifest>) -> Result<(), DataDirError> {
        let before = self.load_manifest()?;
        if before.bytes() != next.bytes() {
            let generation = before.value().origin.generation();
            self.keys.write(&format!("manifest-{generation}.cbor"), before.bytes())?;
            self.set_manifest(next)?;
        }

        // The other requests are obsolete. Delete the adopted one last, so that these steps are repeated after a crash.
        let adopted = next_manifest_name(&LogManifest::log_id(next));
        let others = self.next_manifest_names()?.into_iter().filter(|name| *name != adopted);
        others.chain([adopted.clone()]).try_for_each(|name| self.keys.remove(&name))
    }

    /// Whether this log generation was ever signed. If so, an empty database has lost it.
    pub(crate) fn log_has_begun(&self, origin: &Origin) -> Result<bool, DataDirError> {
        self.keys.has_file(&log_begun_marker_name(origin))
    }

    /// Notes that a log generation has its first signature.
    pub fn mark_log_begun(&self, origin: &Origin) -> Result<(), DataDirError> {
        if self.log_has_begun(origin)? { Ok(()) } else { self.keys.write(&log_begun_marker_name(origin), b"") }
    }

    /// Wraps an encryption key under the HSM token's wrapping key and keeps it.
    pub fn add_encryption_key(
        &self,
        keys: &dyn KeyStore,
        wrapping: &KeyName,
        period: KeyPeriod,
        pair: &EncryptionKeyPair,
    ) -> Result<(), DataDirError> {
        let wrapped = keys.wrap(wrapping, &encryption_key_wrap_context(period), &*pair.to_secret_bytes())?;
        self.keys.write(&encryption_key_name(period), &wrapped)
    }

    /// Loads this hub's private encryption keys, one for each key period, oldest first. On disk each is wrapped:
    /// encrypted under the key named `wrapping` in the key store, such as a hardware security module.
    pub fn unwrap_encryption_keys(
        &self,
        keys: &dyn KeyStore,
        wrapping: &KeyName,
    ) -> Result<Vec<(KeyPeriod, EncryptionKeyPair)>, DataDirError> {
        let mut out = Vec::new();
        for name in self.keys.list_file_names()? {
            // The files are named like `encryption-7.wrapped`, for period 7. Skip all others.
            let Some(number) = name.strip_prefix("encryption-").and_then(|rest| rest.strip_suffix(".wrapped")) else {
                continue;
            };
            let period = number.parse().map(KeyPeriod);
            let period =
                period.map_err(|_| DataDirError::Damaged { path: self.keys.path(&name), what: "a key period" })?;

            // The period is part of the decryption context, so a file renamed to another period does not decrypt.
            let secret = keys.unwrap(
                wrapping,
                &encryption_key_wrap_context(period),
                &self.keys.read(&name, WRAPPED_BYTES_MAX)?,
            )?;
            out.push((period, EncryptionKeyPair::from_secret_bytes(&secret)?));
        }

        out.sort_by_key(|(period, _)| *period);
        Ok(out)
    }

    /// Rewraps every wrapped file, after which the former token is no longer needed.
    pub(crate) fn rewrap_all_files(&self, keys: &dyn KeyStore) -> Result<(), DataDirError> {
        let wrapping = wrapping_key_name()?;
        for (period, pair) in self.unwrap_encryption_keys(keys, &wrapping)? {
            self.add_encryption_key(keys, &wrapping, period, &pair)?;
        }
        if let Some(key) = self.load_pseudonym_key(keys)? {
            self.store_pseudonym_key(keys, &key)?;
        }
        match self.load_group_documents(keys)?.as_slice() {
            [] => Ok(()),
            documents => self.set_group_documents(keys, documents),
        }
    }

    /// Destroys the key of a period. Copies in backups stay until those are deleted.
    pub(crate) fn remove_encryption_key(&self, period: KeyPeriod) -> Result<(), DataDirError> {
        self.keys.remove(&encryption_key_name(period))
    }

    pub(crate) fn remove_group_documents(&self) -> Result<(), DataDirError> {
        self.keys.remove(GROUPS)
    }

    /// The key for pseudonyms, generated on first use. If it is lost, pseudonyms change and the suppression list matches nothing.
    pub(crate) fn load_or_create_pseudonym_key(&self, keys: &dyn KeyStore) -> Result<DataKey, DataDirError> {
        if let Some(key) = self.load_pseudonym_key(keys)? {
            return Ok(key);
        }
        let key = DataKey::generate()?;
        self.store_pseudonym_key(keys, &key)?;
        Ok(key)
    }

    fn load_pseudonym_key(&self, keys: &dyn KeyStore) -> Result<Option<DataKey>, DataDirError> {
        let Some(wrapped) = self.keys.read_optional(PSEUDONYMS, WRAPPED_BYTES_MAX)? else { return Ok(None) };
        let secret = keys.unwrap(&wrapping_key_name()?, &pseudonyms_context(), &wrapped)?;
        Ok(Some(DataKey::from_secret_bytes(&secret)?))
    }

    fn store_pseudonym_key(&self, keys: &dyn KeyStore, key: &DataKey) -> Result<(), DataDirError> {
        self.keys.write(PSEUDONYMS, &keys.wrap(&wrapping_key_name()?, &pseudonyms_context(), key.secret_bytes())?)
    }

    /// The saved group documents, which stay readable after their encryption keys are destroyed.
    pub(crate) fn load_group_documents(&self, keys: &dyn KeyStore) -> Result<Vec<GroupDocument>, DataDirError> {
        let path = self.keys.path(GROUPS);
        let Some(stored) = self.keys.decode::<StoredGroupDocuments>(GROUPS, GROUPS_BYTES_MAX)? else {
            return Ok(Vec::new());
        };

        let key = keys.unwrap(&wrapping_key_name()?, &groups_context(), &stored.key)?;
        let damaged = |_| DataDirError::Damaged { path, what: "group documents" };
        let documents =
            DataKey::from_secret_bytes(&key).and_then(|key| key.decrypt(&groups_context(), &stored.documents));
        Ok(codec::decode(&documents.map_err(damaged)?, GROUPS_BYTES_MAX)?)
    }

    /// Keeps the group documents that this hub can read, under a key that the HSM token wraps.
    pub(crate) fn set_group_documents(
        &self,
        keys: &dyn KeyStore,
        documents: &[GroupDocument],
    ) -> Result<(), DataDirError> {
        let key = DataKey::generate()?;
        let stored = StoredGroupDocuments {
            key: keys.wrap(&wrapping_key_name()?, &groups_context(), key.secret_bytes())?,
            documents: key.encrypt(&groups_context(), &codec::encode(&documents.to_vec()))?,
        };
        self.keys.write(GROUPS, &codec::encode(&stored))
    }
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct StoredGroupDocuments {
    /// Data key, wrapped by the HSM token.
    #[cbor(n(0), with = "minicbor::bytes")]
    key: Vec<u8>,
    /// The documents, encrypted with the data key.
    #[cbor(n(1), with = "minicbor::bytes")]
    documents: Vec<u8>,
}

/// The HSM token key under which everything secret at rest is wrapped.
pub fn wrapping_key_name() -> Result<KeyName, KeyStoreError> {
    KeyName::new("wrap")
}

pub(crate) fn ensure_wrapping_key(keys: &dyn KeyStore, name: &KeyName) -> Result<(), KeyStoreError> {
    match keys.generate_wrapping(name) {
        Err(KeyStoreError::AlreadyExists { .. }) => Ok(()),
        generated => generated,
    }
}

fn next_manifest_name(log: &LogId) -> String {
    format!("{NEXT_MANIFEST}{log}.cbor")
}

fn log_begun_marker_name(origin: &Origin) -> String {
    format!("log-{}-begun", origin.generation())
}

fn encryption_key_name(period: KeyPeriod) -> String {
    format!("encryption-{period}.wrapped")
}

fn pseudonyms_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"pseudonyms"])
}

fn groups_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"group documents"])
}

fn encryption_key_wrap_context(period: KeyPeriod) -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"hub encryption ", &period.0.to_be_bytes()])
}
