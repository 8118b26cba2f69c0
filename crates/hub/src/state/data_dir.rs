//! The small files of a hub: consortium id, roster chain, certificates, log manifest, wrapped encryption keys.
//!
//! Written by enrolment, read at start. Every write is atomic and synced; secrets are wrapped by the token first.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use cresset_crypto::at_rest::{AtRestError, DataKey};
use cresset_crypto::{EncryptionKeyPair, HpkeError};
use cresset_policy::detectors::PseudonymKey;
use cresset_protocol::codec::{Canonical, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::{ConsortiumId, KeyPeriod, LogId, UnixSeconds};
use cresset_protocol::limits::{GROUPS_MAX, HUBS_MAX, OFFICERS_MAX, REASON_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::log::bundle;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::chain::{ChainError, RosterChain, RosterFile};
use cresset_protocol::membership::group::PLAINTEXT_BYTES;
use cresset_protocol::membership::roster::GroupDocument;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::signing::SignatureVerifier;
use cresset_token::{KeyName, KeyStore, KeyStoreError};
use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::config::HubConfig;
use crate::state::orders::{LeavingOrder, Restrictions};
use crate::state::past_suspensions;
use crate::state::software_keys::SoftwareKeys;

/// Certificates of a hub's own chain: leaf, issuing CA, root.
const CERTIFICATES_BYTES_MAX: usize = 64 << 10;
/// Every group document that a roster may have, and what encryption adds.
const GROUPS_BYTES_MAX: usize = GROUPS_MAX * PLAINTEXT_BYTES + (4 << 10);
/// One per officer and hub, the most that 30 days allow.
const SUSPENSIONS_BYTES_MAX: usize = OFFICERS_MAX * HUBS_MAX * STATEMENT_BYTES_MAX;
/// An order against each hub, with its reason.
const BRAKE_BYTES_MAX: usize = (HUBS_MAX + 1) * (REASON_BYTES_MAX + 64);
/// A wrapped key.
const WRAPPED_BYTES_MAX: usize = 4 << 10;
/// Objects kept on legal grounds, with their grounds.
pub const LEGAL_HOLDS_MAX: usize = 10_000;
const LEAVING_BYTES_MAX: usize = (LEGAL_HOLDS_MAX + 1) * (REASON_BYTES_MAX + 64);
/// File name prefix of manifests that wait for the officers; the log id follows.
const NEXT_MANIFEST: &str = "next-manifest-";

/// The small files of the data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    roster: PathBuf,
    keys: PathBuf,
    software_keys: SoftwareKeys,
}

/// A hub's certificates.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// Leaf and issuing CA: what goes over the wire.
    pub chain: Vec<Vec<u8>>,
    /// The consortium's root.
    pub root: Vec<u8>,
}

impl DataDir {
    /// The data directory of a configured hub.
    pub fn new(config: &HubConfig) -> Self {
        Self { roster: config.roster_dir(), keys: config.keys_dir(), software_keys: SoftwareKeys::new(config) }
    }

    /// Where the wrapped ML-DSA keys of a token without ML-DSA are.
    pub const fn software_keys(&self) -> &SoftwareKeys {
        &self.software_keys
    }

    /// Creates the folders, readable by the hub's user only.
    pub fn create(&self) -> Result<(), DataDirError> {
        [&self.roster, &self.keys].into_iter().try_for_each(|directory| create_private(directory))
    }

    /// The consortium that this hub belongs to, as told out of band.
    pub fn consortium(&self) -> Result<ConsortiumId, DataDirError> {
        let path = self.roster.join("consortium");
        let text = read(&path, 256)?;
        let text = String::from_utf8_lossy(&text);
        ConsortiumId::from_hex(text.trim()).map_err(|_| DataDirError::Damaged { path, what: "a consortium id" })
    }

    /// Stores the consortium id. It can never change.
    pub fn set_consortium(&self, id: &ConsortiumId) -> Result<(), DataDirError> {
        match self.consortium() {
            Ok(known) if known != *id => Err(DataDirError::OtherConsortium(known)),
            Ok(_) => Ok(()),
            Err(DataDirError::Missing { .. }) => write(&self.roster.join("consortium"), format!("{id}\n").as_bytes()),
            Err(error) => Err(error),
        }
    }

    /// The roster chain, verified from the consortium id on.
    pub fn chain(&self, now: UnixSeconds, verifier: &dyn SignatureVerifier) -> Result<RosterChain, DataDirError> {
        let path = self.roster.join("chain.cbor");
        let file = RosterFile::from_bytes(&read(&path, cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX)?)?;
        Ok(RosterChain::verify_file(&self.consortium()?, &file, now, verifier)?)
    }

    /// Replaces the roster chain.
    pub(crate) fn set_chain(&self, chain: &RosterChain) -> Result<(), DataDirError> {
        write(&self.roster.join("chain.cbor"), &chain.to_file().to_bytes())
    }

    /// Whether the roster from the welcome bundle is still unconfirmed.
    pub(crate) fn awaits_first_contact(&self) -> bool {
        self.first_contact_path().exists()
    }

    /// Marks the first roster as unconfirmed.
    pub(crate) fn begin_first_contact(&self) -> Result<(), DataDirError> {
        write(&self.first_contact_path(), b"")
    }

    /// Marks it as confirmed.
    pub(crate) fn end_first_contact(&self) -> Result<(), DataDirError> {
        let path = self.first_contact_path();
        match fs::remove_file(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            done => done.map_err(at(&path)),
        }
    }

    fn first_contact_path(&self) -> PathBuf {
        self.roster.join("unconfirmed")
    }

    /// Officers' suspensions that were accepted, not yet verified again.
    pub fn suspensions(&self) -> Result<Vec<SignedSuspension>, DataDirError> {
        match read(&self.suspensions_path(), SUSPENSIONS_BYTES_MAX) {
            Ok(bytes) => Ok(cresset_protocol::codec::decode(&bytes, SUSPENSIONS_BYTES_MAX)?),
            Err(DataDirError::Missing { .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Replaces the suspensions.
    pub(crate) fn set_suspensions(&self, suspensions: &Vec<SignedSuspension>) -> Result<(), DataDirError> {
        write(&self.suspensions_path(), &cresset_protocol::codec::encode(suspensions))
    }

    /// Every suspension that this hub acted on, as auditors get it; empty if there was none.
    pub fn past_suspensions(&self) -> Result<Vec<u8>, DataDirError> {
        match read(&self.past_suspensions_path(), bundle::SUSPENSIONS_BYTES_MAX) {
            Err(DataDirError::Missing { .. }) => Ok(Vec::new()),
            read => read,
        }
    }

    /// Adds suspensions to those.
    pub(crate) fn add_past_suspensions(&self, new: &[SignedSuspension]) -> Result<(), DataDirError> {
        let known = self.past_suspensions()?;
        let mut all: Vec<SignedSuspension> = match known.as_slice() {
            [] => Vec::new(),
            known => cresset_protocol::codec::decode(known, bundle::SUSPENSIONS_BYTES_MAX)?,
        };
        past_suspensions::add(&mut all, new);
        let bytes = cresset_protocol::codec::encode(&all);
        // Even stolen officer keys would take years to fill this; when it is full, the oldest are kept.
        if bytes.len() > bundle::SUSPENSIONS_BYTES_MAX { Ok(()) } else { write(&self.past_suspensions_path(), &bytes) }
    }

    fn past_suspensions_path(&self) -> PathBuf {
        self.roster.join("past-suspensions.cbor")
    }

    /// The operators' blocks and emergency stop.
    pub fn brake(&self) -> Result<Restrictions, DataDirError> {
        match read(&self.brake_path(), BRAKE_BYTES_MAX) {
            Ok(bytes) => Ok(cresset_protocol::codec::decode(&bytes, BRAKE_BYTES_MAX)?),
            Err(DataDirError::Missing { .. }) => Ok(Restrictions::default()),
            Err(error) => Err(error),
        }
    }

    /// Replaces them.
    pub(crate) fn set_brake(&self, brake: &Restrictions) -> Result<(), DataDirError> {
        write(&self.brake_path(), &cresset_protocol::codec::encode(brake))
    }

    /// The order to leave the consortium, if there is one.
    pub fn leaving(&self) -> Result<Option<LeavingOrder>, DataDirError> {
        match read(&self.leaving_path(), LEAVING_BYTES_MAX) {
            Ok(bytes) => Ok(Some(cresset_protocol::codec::decode(&bytes, LEAVING_BYTES_MAX)?)),
            Err(DataDirError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores the order to leave the consortium.
    pub fn set_leaving(&self, order: &LeavingOrder) -> Result<(), DataDirError> {
        write(&self.leaving_path(), &cresset_protocol::codec::encode(order))
    }

    fn leaving_path(&self) -> PathBuf {
        self.roster.join("leaving.cbor")
    }

    fn suspensions_path(&self) -> PathBuf {
        self.roster.join("suspensions.cbor")
    }

    fn brake_path(&self) -> PathBuf {
        self.roster.join("brake.cbor")
    }

    /// This hub's certificates.
    pub fn certificates(&self) -> Result<Certificates, DataDirError> {
        let path = self.roster.join("certificates.cbor");
        let bytes = read(&path, CERTIFICATES_BYTES_MAX)?;
        let mut chain: Vec<Vec<u8>> =
            cresset_protocol::codec::decode::<Vec<CertificateDer>>(&bytes, CERTIFICATES_BYTES_MAX)?
                .into_iter()
                .map(|der| der.0)
                .collect();
        let root = chain.pop().filter(|_| !chain.is_empty());
        let root = root.ok_or(DataDirError::Damaged { path, what: "a certificate chain" })?;
        Ok(Certificates { chain, root })
    }

    /// Stores the certificates of a welcome bundle: leaf, issuing CA, root.
    pub(crate) fn set_certificates(&self, certificates: &[CertificateDer]) -> Result<(), DataDirError> {
        write(&self.roster.join("certificates.cbor"), &cresset_protocol::codec::encode(&certificates.to_vec()))
    }

    /// What the issuing CA has revoked.
    pub(crate) fn revocations(&self, bytes_max: usize) -> Result<Vec<u8>, DataDirError> {
        read(&self.roster.join("revocations.cbor"), bytes_max)
    }

    /// Replaces it.
    pub(crate) fn set_revocations(&self, bytes: &[u8]) -> Result<(), DataDirError> {
        write(&self.roster.join("revocations.cbor"), bytes)
    }

    /// The manifest of the log that this hub writes.
    pub fn manifest(&self) -> Result<Canonical<LogManifest>, DataDirError> {
        let path = self.keys.join("manifest.cbor");
        Ok(LogManifest::decode(&read(&path, cresset_protocol::limits::LOG_MANIFEST_BYTES_MAX)?)?)
    }

    /// Stores the manifest, which changes only with the log's generation.
    pub fn set_manifest(&self, manifest: &Canonical<LogManifest>) -> Result<(), DataDirError> {
        write(&self.keys.join("manifest.cbor"), manifest.bytes())
    }

    /// The manifest of a next generation that this hub asked for, by its log's id.
    pub(crate) fn next_manifest(&self, log: &LogId) -> Result<Option<Canonical<LogManifest>>, DataDirError> {
        match read(&self.next_manifest_path(log), cresset_protocol::limits::LOG_MANIFEST_BYTES_MAX) {
            Ok(bytes) => Ok(Some(LogManifest::decode(&bytes)?)),
            Err(DataDirError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores the manifest of a next generation beside earlier requests, since the officers may list any of them.
    pub(crate) fn add_next_manifest(&self, manifest: &Canonical<LogManifest>) -> Result<(), DataDirError> {
        write(&self.next_manifest_path(&LogManifest::log_id(manifest)), manifest.bytes())
    }

    /// Whether a next generation was asked for that the officers have not listed.
    pub(crate) fn awaits_next_generation(&self) -> Result<bool, DataDirError> {
        Ok(!self.next_manifest_paths()?.is_empty())
    }

    fn next_manifest_paths(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.keys).map_err(at(&self.keys))? {
            let path = entry.map_err(at(&self.keys))?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name.starts_with(NEXT_MANIFEST) && name.ends_with(".cbor") {
                paths.push(path);
            }
        }
        Ok(paths)
    }

    fn next_manifest_path(&self, log: &LogId) -> PathBuf {
        self.keys.join(format!("{NEXT_MANIFEST}{log}.cbor"))
    }

    /// Switches to the next generation. The previous manifest is kept under its generation number.
    pub(crate) fn adopt_next_manifest(&self, next: &Canonical<LogManifest>) -> Result<(), DataDirError> {
        let before = self.manifest()?;
        if before.bytes() != next.bytes() {
            let generation = before.value().origin.generation();
            write(&self.keys.join(format!("manifest-{generation}.cbor")), before.bytes())?;
            self.set_manifest(next)?;
        }
        // The others can no longer be listed. Delete the adopted one last, so that a crash repeats these steps.
        let adopted = self.next_manifest_path(&LogManifest::log_id(next));
        let others = self.next_manifest_paths()?.into_iter().filter(|path| *path != adopted);
        others.chain([adopted.clone()]).try_for_each(|path| fs::remove_file(&path).map_err(at(&path)))
    }

    /// Whether this generation was ever signed. If so, an empty database has lost it.
    pub(crate) fn log_has_begun(&self, origin: &Origin) -> bool {
        self.begun_path(origin).exists()
    }

    /// Notes that a generation has its first signature.
    pub fn mark_log_begun(&self, origin: &Origin) -> Result<(), DataDirError> {
        if self.log_has_begun(origin) { Ok(()) } else { write(&self.begun_path(origin), b"") }
    }

    fn begun_path(&self, origin: &Origin) -> PathBuf {
        self.keys.join(format!("log-{}-begun", origin.generation()))
    }

    /// Wraps an encryption key under the token's wrapping key and keeps it.
    pub fn add_encryption_key(
        &self,
        keys: &dyn KeyStore,
        wrapping: &KeyName,
        period: KeyPeriod,
        pair: &EncryptionKeyPair,
    ) -> Result<(), DataDirError> {
        let wrapped = keys.wrap(wrapping, &wrap_context(period), &*pair.to_secret_bytes())?;
        write(&self.encryption_key_path(period), &wrapped)
    }

    /// Unwraps all encryption keys that are kept, ascending by period.
    pub fn encryption_keys(
        &self,
        keys: &dyn KeyStore,
        wrapping: &KeyName,
    ) -> Result<Vec<(KeyPeriod, EncryptionKeyPair)>, DataDirError> {
        let mut out = Vec::new();
        for entry in fs::read_dir(&self.keys).map_err(at(&self.keys))? {
            let path = entry.map_err(at(&self.keys))?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let Some(number) = name.strip_prefix("encryption-").and_then(|rest| rest.strip_suffix(".wrapped")) else {
                continue;
            };
            let period = number.parse().map(KeyPeriod);
            let period = period.map_err(|_| DataDirError::Damaged { path: path.clone(), what: "a key period" })?;
            let secret = keys.unwrap(wrapping, &wrap_context(period), &read(&path, WRAPPED_BYTES_MAX)?)?;
            out.push((period, EncryptionKeyPair::from_secret_bytes(&secret)?));
        }
        out.sort_by_key(|(period, _)| *period);
        Ok(out)
    }

    /// Rewraps every wrapped file, after which the former token is no longer needed.
    pub(crate) fn rewrap(&self, keys: &dyn KeyStore) -> Result<(), DataDirError> {
        let wrapping = wrapping_key()?;
        for (period, pair) in self.encryption_keys(keys, &wrapping)? {
            self.add_encryption_key(keys, &wrapping, period, &pair)?;
        }
        if let Some(key) = self.kept_pseudonym_key(keys)? {
            self.keep_pseudonym_key(keys, &key)?;
        }
        match self.group_documents(keys)?.as_slice() {
            [] => Ok(()),
            documents => self.set_group_documents(keys, documents),
        }
    }

    /// Destroys the key of a period. Copies in backups stay until those are deleted.
    pub(crate) fn remove_encryption_key(&self, period: KeyPeriod) -> Result<(), DataDirError> {
        self.remove_from_keys(&self.encryption_key_path(period))
    }

    /// Destroys the group documents that are kept.
    pub(crate) fn remove_group_documents(&self) -> Result<(), DataDirError> {
        self.remove_from_keys(&self.groups_path())
    }

    fn remove_from_keys(&self, path: &Path) -> Result<(), DataDirError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(at(path)(error)),
            _ => File::open(&self.keys).and_then(|folder| folder.sync_all()).map_err(at(&self.keys)),
        }
    }

    /// The key for pseudonyms, generated on first use. If it is lost, pseudonyms change.
    pub(crate) fn pseudonym_key(&self, keys: &dyn KeyStore) -> Result<PseudonymKey, DataDirError> {
        let key = match self.kept_pseudonym_key(keys)? {
            Some(key) => key,
            None => {
                let key = DataKey::generate()?;
                self.keep_pseudonym_key(keys, &key)?;
                key
            }
        };
        Ok(PseudonymKey::new(key.secret_bytes()))
    }

    fn kept_pseudonym_key(&self, keys: &dyn KeyStore) -> Result<Option<DataKey>, DataDirError> {
        match read(&self.pseudonyms_path(), WRAPPED_BYTES_MAX) {
            Ok(wrapped) => {
                let secret = keys.unwrap(&wrapping_key()?, &pseudonyms_context(), &wrapped)?;
                Ok(Some(DataKey::from_secret_bytes(&secret)?))
            }
            Err(DataDirError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn keep_pseudonym_key(&self, keys: &dyn KeyStore, key: &DataKey) -> Result<(), DataDirError> {
        write(&self.pseudonyms_path(), &keys.wrap(&wrapping_key()?, &pseudonyms_context(), key.secret_bytes())?)
    }

    /// Group documents that were opened with keys which are destroyed by now.
    pub(crate) fn group_documents(&self, keys: &dyn KeyStore) -> Result<Vec<GroupDocument>, DataDirError> {
        let path = self.groups_path();
        let stored: KeptGroups = match read(&path, GROUPS_BYTES_MAX) {
            Ok(bytes) => cresset_protocol::codec::decode(&bytes, GROUPS_BYTES_MAX)?,
            Err(DataDirError::Missing { .. }) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let key = keys.unwrap(&wrapping_key()?, &groups_context(), &stored.key)?;
        let damaged = |_| DataDirError::Damaged { path, what: "group documents" };
        let documents =
            DataKey::from_secret_bytes(&key).and_then(|key| key.decrypt(&groups_context(), &stored.documents));
        Ok(cresset_protocol::codec::decode(&documents.map_err(damaged)?, GROUPS_BYTES_MAX)?)
    }

    /// Keeps the group documents that this hub can read, under a key that the token wraps.
    pub(crate) fn set_group_documents(
        &self,
        keys: &dyn KeyStore,
        documents: &[GroupDocument],
    ) -> Result<(), DataDirError> {
        let key = DataKey::generate()?;
        let stored = KeptGroups {
            key: keys.wrap(&wrapping_key()?, &groups_context(), key.secret_bytes())?,
            documents: key.encrypt(&groups_context(), &cresset_protocol::codec::encode(&documents.to_vec()))?,
        };
        write(&self.groups_path(), &cresset_protocol::codec::encode(&stored))
    }

    fn pseudonyms_path(&self) -> PathBuf {
        self.keys.join("pseudonyms.wrapped")
    }

    fn groups_path(&self) -> PathBuf {
        self.keys.join("groups.wrapped")
    }

    fn encryption_key_path(&self, period: KeyPeriod) -> PathBuf {
        self.keys.join(format!("encryption-{period}.wrapped"))
    }
}

/// Group documents at rest.
#[derive(Encode, Decode)]
#[cbor(map)]
struct KeptGroups {
    /// Data key, wrapped by the token.
    #[cbor(n(0), with = "minicbor::bytes")]
    key: Vec<u8>,
    /// The documents under it.
    #[cbor(n(1), with = "minicbor::bytes")]
    documents: Vec<u8>,
}

/// The token key under which everything secret at rest is wrapped.
pub fn wrapping_key() -> Result<KeyName, KeyStoreError> {
    KeyName::new("wrap")
}

fn pseudonyms_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"pseudonyms"])
}

fn groups_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"group documents"])
}

fn wrap_context(period: KeyPeriod) -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"hub encryption ", &period.0.to_be_bytes()])
}

/// Reads a small file, no further than its limit.
pub fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, DataDirError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(DataDirError::Missing { path: path.to_owned() });
        }
        Err(error) => return Err(at(path)(error)),
    };
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut std::io::Read::take(file, bytes_max as u64 + 1), &mut bytes).map_err(at(path))?;
    if bytes.len() > bytes_max {
        return Err(DataDirError::Damaged { path: path.to_owned(), what: "of a sane size" });
    }
    Ok(bytes)
}

/// Creates a folder, readable by the hub's user only, if it is missing.
pub fn create_private(directory: &Path) -> Result<(), DataDirError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(at(directory))
}

/// Replaces a file atomically and durably: a crash leaves the old content or the new.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), DataDirError> {
    let beside = path.with_extension("new");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&beside).map_err(at(&beside))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(at(&beside))?;
    fs::rename(&beside, path).map_err(at(path))?;
    let folder = path.parent().unwrap_or(Path::new("."));
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(at(folder))
}

fn at(path: &Path) -> impl Fn(std::io::Error) -> DataDirError + use<> {
    let path = path.to_owned();
    move |source| DataDirError::Io { path: path.clone(), source }
}

/// Why the hub's files cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// A file that enrolment writes is not there.
    #[error("`{}` is missing\nhint: enrol this hub first (cresset enrol request, cresset enrol finish)", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// A file is damaged.
    #[error("`{}` does not hold {what}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        what: &'static str,
    },
    /// The hub belongs to another consortium.
    #[error("this data directory belongs to consortium `{0}`")]
    OtherConsortium(ConsortiumId),
    /// The disk refused.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A file is not in canonical form.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The roster chain does not verify.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The token refused.
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A wrapped key is not an encryption key.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
    /// Something cannot be encrypted for the disk.
    #[error(transparent)]
    AtRest(#[from] AtRestError),
}
