//! The small files of a hub: consortium id, roster chain, certificates, and log manifest.
//!
//! Written by enrolment, read at start. Every write is atomic and synced. For secrets, see `wrapped_secrets.rs`.
//!
//! Only the files that are named here are backed up, and moved to or from PostgreSQL.

use std::path::{Path, PathBuf};

use cresset_protocol::codec::{self, Canonical};
use cresset_protocol::ids::{ConsortiumId, KeyPeriod, LogId};
use cresset_protocol::limits::{
    HUBS_MAX, LOG_MANIFEST_BYTES_MAX, OFFICERS_MAX, REASON_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX, STATEMENT_BYTES_MAX,
    SUSPENSION_INTERVAL_SECONDS,
};
use cresset_protocol::log::bundle;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_token::{KeyName, KeyStore, KeyStoreError};

use crate::config::HubConfig;
use crate::state::backend::StorageBackend;
use crate::state::folder::StateDirectory;
use crate::state::orders::{LeaveDecision, OperatorRestrictions};
use crate::state::software_keys::SoftwareKeys;

pub use super::folder::DataDirError;
pub use crate::state::folder::{create_private_directory, read, write_atomically};

/// Certificates of a hub's own chain: leaf, issuing CA, root.
const CERTIFICATES_BYTES_MAX: usize = 64 << 10;
/// Room for one suspension per officer and hub, the most allowed in 30 days.
const SUSPENSIONS_BYTES_MAX: usize = OFFICERS_MAX * HUBS_MAX * STATEMENT_BYTES_MAX;
/// Room for a block of every hub and the emergency stop, with their reasons.
/// A block and a quarantine for each hub, with room for the sizes of its logs.
const BRAKE_BYTES_MAX: usize = (HUBS_MAX + 1) * (2 * REASON_BYTES_MAX + 4_096);
/// The most objects that a leaving hub can keep under a legal hold.
pub const LEGAL_HOLDS_MAX: usize = 10_000;
const LEAVING_BYTES_MAX: usize = (LEGAL_HOLDS_MAX + 1) * (REASON_BYTES_MAX + 64);
/// File name prefix of manifests that wait for the officers; the log id follows.
const NEXT_MANIFEST: &str = "next-manifest-";
/// The file name of the log's manifest, in the key directory. No hub starts without it.
pub const MANIFEST: &str = "manifest.cbor";
const FIRST_CONTACT: &str = "unconfirmed";
const SWITCHED: &str = "switched";
const AFTER_LEAK: &str = "after-leak.cbor";
const RIVAL_ROSTERS: &str = "rivals.cbor";
/// How many rosters that conflict with the chain are kept as evidence.
pub(crate) const RIVAL_ROSTERS_MAX: usize = 4;
const SUSPENSIONS: &str = "suspensions.cbor";
const PAST_SUSPENSIONS: &str = "past-suspensions.cbor";
const BRAKE: &str = "brake.cbor";
const LEAVING: &str = "leaving.cbor";
const RECOVERY_KEY: &str = "recovery-public-key.cbor";

/// The small files of the data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    roster: StateDirectory,
    pub(super) keys: StateDirectory,
    software_keys: SoftwareKeys,
    fence_dir: PathBuf,
    fence: StateDirectory,
    /// `[storage] escrow`.
    pub wants_escrow: bool,
}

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
            fence: backend.fence_directory(config),
            wants_escrow: config.storage.escrow,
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

    /// The folder of the files beside the fence that a standby needs too.
    pub(crate) const fn fence_folder(&self) -> &StateDirectory {
        &self.fence
    }

    /// The folder of the wrapped secrets and their escrow.
    pub const fn keys_folder(&self) -> &StateDirectory {
        &self.keys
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

    /// The first encryption key of the latest renewal after a leak, if there was one.
    pub(crate) fn load_first_period_after_leak(&self) -> Result<Option<KeyPeriod>, DataDirError> {
        self.roster.read_and_decode(AFTER_LEAK, STATEMENT_BYTES_MAX)
    }

    pub(crate) fn save_first_period_after_leak(&self, period: KeyPeriod) -> Result<(), DataDirError> {
        self.roster.write(AFTER_LEAK, &codec::encode(&period))
    }

    /// Rosters that were verified to conflict with final versions of the chain.
    pub(crate) fn load_rival_rosters(&self) -> Result<Vec<SignedRoster>, DataDirError> {
        let file: Option<RosterFile> = self.roster.read_and_decode(RIVAL_ROSTERS, ROSTER_CHAIN_BYTES_MAX)?;
        Ok(file.map_or_default(|file| file.rosters))
    }

    pub(crate) fn save_rival_rosters(&self, rosters: &[SignedRoster]) -> Result<(), DataDirError> {
        self.roster.write(RIVAL_ROSTERS, &RosterFile { rosters: rosters.to_vec() }.to_bytes())
    }

    /// Whether the roster from the welcome bundle is still unconfirmed.
    pub(crate) fn is_roster_unconfirmed(&self) -> Result<bool, DataDirError> {
        self.roster.has_file(FIRST_CONTACT)
    }

    pub(crate) fn mark_roster_unconfirmed(&self) -> Result<(), DataDirError> {
        self.roster.write(FIRST_CONTACT, b"")
    }

    pub(crate) fn mark_roster_confirmed(&self) -> Result<(), DataDirError> {
        self.roster.remove(FIRST_CONTACT)
    }

    /// Whether operators have switched to a chain that most hubs have yet to confirm.
    pub(crate) fn is_switch_unconfirmed(&self) -> Result<bool, DataDirError> {
        self.roster.has_file(SWITCHED)
    }

    pub(crate) fn mark_switch_unconfirmed(&self) -> Result<(), DataDirError> {
        self.roster.write(SWITCHED, b"")
    }

    pub(crate) fn mark_switch_confirmed(&self) -> Result<(), DataDirError> {
        self.roster.remove(SWITCHED)
    }

    /// Officers' suspensions that were accepted, not yet verified again.
    pub fn load_suspensions(&self) -> Result<Vec<SignedSuspension>, DataDirError> {
        Ok(self.roster.read_and_decode(SUSPENSIONS, SUSPENSIONS_BYTES_MAX)?.unwrap_or_default())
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

        add_and_compact_suspensions(&mut all, new);
        let bytes = codec::encode(&all);
        // Even stolen officer keys would take years to fill this; when it is full, the oldest are kept.
        if bytes.len() > bundle::SUSPENSIONS_BYTES_MAX { Ok(()) } else { self.roster.write(PAST_SUSPENSIONS, &bytes) }
    }

    /// The operators' blocks and emergency stop.
    pub fn load_operator_restrictions(&self) -> Result<OperatorRestrictions, DataDirError> {
        Ok(self.roster.read_and_decode(BRAKE, BRAKE_BYTES_MAX)?.unwrap_or_default())
    }

    pub(crate) fn set_operator_restrictions(&self, brake: &OperatorRestrictions) -> Result<(), DataDirError> {
        self.roster.write(BRAKE, &codec::encode(brake))
    }

    /// The request to leave the consortium, if there is one.
    pub fn load_leave_decision(&self) -> Result<Option<LeaveDecision>, DataDirError> {
        self.roster.read_and_decode(LEAVING, LEAVING_BYTES_MAX)
    }

    /// Stores the request to leave the consortium.
    pub fn set_leave_decision(&self, decision: &LeaveDecision) -> Result<(), DataDirError> {
        self.roster.write(LEAVING, &codec::encode(decision))
    }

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

    /// The public recovery key of the last enrolment request, or its replacement. `None` before the first, and for requests older than 0.4.0.
    pub fn load_requested_recovery_key(&self) -> Result<Option<EncryptionPublicKey>, DataDirError> {
        self.keys.read_and_decode(RECOVERY_KEY, STATEMENT_BYTES_MAX)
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
        Ok(!self.list_next_manifest_names()?.is_empty())
    }

    fn list_next_manifest_names(&self) -> Result<Vec<String>, DataDirError> {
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
        let others = self.list_next_manifest_names()?.into_iter().filter(|name| *name != adopted);
        others.chain([adopted.clone()]).try_for_each(|name| self.keys.remove(&name))
    }

    /// Whether this log generation was ever signed. If so, an empty database has lost it.
    pub(crate) fn has_log_begun(&self, origin: &Origin) -> Result<bool, DataDirError> {
        self.keys.has_file(&log_begun_marker_name(origin))
    }

    /// Notes that a log generation has its first signature.
    pub fn mark_log_generation_signed(&self, origin: &Origin) -> Result<(), DataDirError> {
        if self.has_log_begun(origin)? { Ok(()) } else { self.keys.write(&log_begun_marker_name(origin), b"") }
    }
}

/// The HSM token key under which everything secret at rest is wrapped.
pub fn wrapping_key_name() -> Result<KeyName, KeyStoreError> {
    KeyName::new("wrap")
}

pub(crate) fn ensure_wrapping_key(keys: &dyn KeyStore) -> Result<(), KeyStoreError> {
    match keys.generate_wrapping(&wrapping_key_name()?) {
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

/// Adds newly accepted suspensions. Per officer and hub, only the first and last within 30 days are kept: an officer may change the
/// end time repeatedly, and a stolen key must not fill the disk.
fn add_and_compact_suspensions(all: &mut Vec<SignedSuspension>, new: &[SignedSuspension]) {
    for suspension in new {
        let Some(body) = decode_suspension(suspension) else { continue };
        if all.contains(suspension) {
            continue;
        }

        let mut after_first = all.iter_mut().filter(|known| is_in_same_interval(known, &body));
        after_first.next();
        match after_first.next_back() {
            Some(last) => last.clone_from(suspension),
            None => all.push(suspension.clone()),
        }
    }
}

fn is_in_same_interval(known: &SignedSuspension, new: &SuspensionBody) -> bool {
    decode_suspension(known).is_some_and(|known| {
        (known.hub, &known.role) == (new.hub, &new.role)
            && known.issued.0.abs_diff(new.issued.0) < SUSPENSION_INTERVAL_SECONDS
    })
}

fn decode_suspension(signed: &SignedSuspension) -> Option<SuspensionBody> {
    codec::decode(&signed.body, STATEMENT_BYTES_MAX).ok()
}

/// Whether the hub keeps a file of this name in that folder of the data directory. The anti-rollback fence and the
/// journal do not count.
pub fn is_state_file(folder: &str, name: &str) -> bool {
    list_patterns(folder).iter().any(|pattern| match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => *pattern == name,
    })
}

/// In these patterns, `*` is a number or an id.
fn list_patterns(folder: &str) -> &'static [&'static str] {
    match folder {
        "roster" => &[
            "consortium",
            "unconfirmed",
            "switched",
            "chain.cbor",
            "version-*.cbor",
            "rivals.cbor",
            "after-leak.cbor",
            "certificates.cbor",
            "revocations.cbor",
            "suspensions.cbor",
            "past-suspensions.cbor",
            "brake.cbor",
            "leaving.cbor",
        ],
        "national" => &[
            "accounts.cbor",
            "account-changes.cbor",
            "revoked-accounts.cbor",
            "local-tags.cbor",
            "certificate.pem",
            "key.pem",
        ],
        "fence" => &["erased-objects.cbor", "activity-complete"],
        "keys" => &[
            "manifest.cbor",
            "manifest-*.cbor",
            "next-manifest-*.cbor",
            "log-*-begun",
            "encryption-*.wrapped",
            "pseudonyms.wrapped",
            "groups.wrapped",
            "escrow.cbor",
            "escrow-by-default",
            "recovery-public-key.cbor",
            "recovery-key-ids.cbor",
            "new-token.cbor",
        ],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ConsortiumId, HubId, RosterDigest, UnixSeconds};
    use cresset_protocol::signing::OfficerSignatures;

    use super::*;

    fn suspension(hub: u8, role: &str, issued: u64, until: u64) -> SignedSuspension {
        let body = SuspensionBody {
            consortium: ConsortiumId([1; 32]),
            roster: RosterDigest([2; 32]),
            hub: HubId([hub; 16]),
            issued: UnixSeconds(issued),
            until: UnixSeconds(until),
            reason: "token lost".to_owned(),
            role: role.to_owned(),
        };
        body.sign_with(OfficerSignatures { p384: [0; 96].into(), ml_dsa_87: [0; 4627].into() })
    }

    #[test]
    fn one_officer_leaves_two_statements_about_a_hub_in_thirty_days() {
        let mut all = Vec::new();
        for until in (100..200).rev() {
            add_and_compact_suspensions(&mut all, &[suspension(1, "officer-1", 50, until)]);
        }
        assert_eq!(all, [suspension(1, "officer-1", 50, 199), suspension(1, "officer-1", 50, 100)]);
        let later = 50 + SUSPENSION_INTERVAL_SECONDS;
        let others = [
            suspension(2, "officer-1", 50, 99),
            suspension(1, "officer-2", 50, 99),
            suspension(1, "officer-1", later, later + 9),
        ];
        add_and_compact_suspensions(&mut all, &others);
        assert_eq!(all.len(), 5);
    }
}
