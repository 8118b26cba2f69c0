//! The hub as a trusted provider (CSAF 2.0, section 7). Files are generated per reader, filtered by policy, and never
//! stored.
//!
//! The provider's OpenPGP key is made at first use and kept encrypted in the database.

pub(crate) mod routes;

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, SHA512, digest};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AccessService, AuthorisedView, Memo, ObjectHandle, Query, Reader, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::csaf::{Advisory, CsafFormat, file_name, file_uuid, validate};
use cresset_interop::{Format, json};
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::config::ProviderConfig;
use crate::openpgp::SigningKey;

pub(crate) struct CsafProvider {
    pub(crate) config: ProviderConfig,
    hub: HubInfo,
    /// The metadata's `last_updated` until the key is replaced, since the configuration cannot change after start-up.
    started: UnixSeconds,
    access: Arc<AccessService>,
    pub(crate) key: Arc<ProviderKey>,
}

impl CsafProvider {
    pub(crate) fn new(context: &GatewayContext, config: ProviderConfig) -> Self {
        Self {
            config,
            hub: context.hub.clone(),
            started: context.hub.now(),
            access: context.access.clone(),
            key: Arc::new(ProviderKey::new(context)),
        }
    }

    fn name(&self) -> String {
        self.config.name.clone().unwrap_or_else(|| self.hub.name())
    }

    fn domain(&self) -> String {
        self.hub.domain().unwrap_or_else(|| "hub.invalid".to_owned())
    }

    fn contact_or_default(&self) -> String {
        self.config.contact.as_ref().map_or_else(|| format!("mailto:security@{}", self.domain()), ToString::to_string)
    }
}

/// The directories, each with the label of its feed. CSAF 2.0 has no AMBER+STRICT, and TLP:RED is never exported.
const DIRECTORIES: [(&str, Tlp, &str); 4] = [
    ("white", Tlp::Clear, "WHITE"),
    ("green", Tlp::Green, "GREEN"),
    ("amber", Tlp::Amber, "AMBER"),
    ("amber-strict", Tlp::AmberStrict, "AMBER"),
];
const UUID_CHARS: usize = 36;

/// Metadata and hashes of one reader's view of an advisory. Cached until the advisory changes.
struct HashedAdvisory {
    advisory: Advisory,
    /// The strictest TLP among the advisory's visible parts.
    tlp: Tlp,
    sha256: String,
    sha512: String,
}

impl Memo for HashedAdvisory {
    fn heap_bytes(&self) -> usize {
        let Advisory { namespace, id, title, .. } = &self.advisory;
        [namespace, id, title, &self.sha256, &self.sha512].iter().map(|text| text.len()).sum()
    }
}

struct AdvisoryEntry {
    handle: ObjectHandle,
    hashed: Arc<HashedAdvisory>,
    /// `YEAR/NAME.json`, inside the directory of its label.
    path: String,
}

impl AdvisoryEntry {
    fn directory(&self) -> Option<&'static str> {
        DIRECTORIES.iter().find(|(_, tlp, _)| *tlp == self.hashed.tlp).map(|(name, ..)| *name)
    }
}

/// The provider as one reader sees it. Every call blocks.
struct AdvisoryCatalogue<'a> {
    reader: Reader<'a>,
    key: SigningKey,
    hub: HubId,
    /// The strictest TLP that is served, even if policy allows more.
    ceiling: Tlp,
}

impl AdvisoryCatalogue<'_> {
    /// All advisories, the latest change first.
    fn list_all(&self) -> Result<Vec<AdvisoryEntry>, StoreError> {
        let mut entries = self.build_entries_with_unique_paths(self.reader.scan_candidates(&Query::default()))?;
        entries.sort_by_key(|entry| Reverse(entry.hashed.advisory.updated));
        Ok(entries)
    }

    /// The advisories that match at least one term of each group, latest change first.
    fn list_matching(&self, terms: Vec<Vec<SearchTerm>>) -> Result<Vec<AdvisoryEntry>, StoreError> {
        let mut entries = Vec::new();
        for listed in self.reader.list(&Query { terms, ..Query::default() }) {
            let handle = listed?.handle;
            let Some(hashed) = self.get_or_hash_advisory(&handle)? else { continue };
            let namesakes = self.find_by_file_name(&file_name(&hashed.advisory.id))?;
            entries.extend(namesakes.into_iter().find(|entry| entry.handle.object == handle.object));
        }
        entries.sort_by_key(|entry| Reverse(entry.hashed.advisory.updated));
        Ok(entries)
    }

    /// The advisory at `YEAR/NAME.json` in a directory.
    fn find(&self, directory: &str, path: &str) -> Result<Option<AdvisoryEntry>, StoreError> {
        let name = path.split_once('/').and_then(|(_, file)| file.strip_suffix(".json")).unwrap_or_default();
        let without_suffix =
            name.rsplit_once('_').filter(|(_, suffix)| suffix.len() == UUID_CHARS).map(|(name, _)| name);
        for name in [name].into_iter().chain(without_suffix) {
            let is_wanted = |entry: &AdvisoryEntry| entry.path == path && entry.directory() == Some(directory);
            if let Some(entry) = self.find_by_file_name(name)?.into_iter().find(is_wanted) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// The document of an entry; `None` if it has since been removed.
    fn load_document(&self, entry: &AdvisoryEntry) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.reader.open(&entry.handle)?.and_then(|view| CsafFormat.rebuild(view.view()).ok()))
    }

    /// The armored signature of an entry's document. It is not cached, because the key can be replaced.
    fn sign_document(&self, entry: &AdvisoryEntry) -> Result<Option<String>, StoreError> {
        let time = to_backdated_timestamp(entry.handle.stored.0);
        Ok(self.load_document(entry)?.map(|document| self.key.sign(&document, time)))
    }

    /// All advisories whose ID maps to this file name. May include false positives.
    fn find_by_file_name(&self, name: &str) -> Result<Vec<AdvisoryEntry>, StoreError> {
        // If the ID is withheld, the object's UUID is used instead.
        let terms =
            [file_uuid(name)].into_iter().chain(ObjectUuid::parse_hyphenated(name)).map(SearchTerm::Element).collect();
        self.build_entries_with_unique_paths(
            self.reader.scan_candidates(&Query { terms: vec![terms], ..Query::default() }),
        )
    }

    /// Assigns file names. IDs are only unique per publisher, so on a collision this hub's advisory wins and others get a UUID
    /// suffix.
    fn build_entries_with_unique_paths(
        &self,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
    ) -> Result<Vec<AdvisoryEntry>, StoreError> {
        let mut handles = handles.collect::<Result<Vec<_>, _>>()?;
        handles.sort_by_key(|handle| (handle.origin != self.hub, handle.object.uuid));

        let mut entries = Vec::new();
        let mut taken = HashSet::new();
        for handle in handles {
            let Some(hashed) = self.get_or_hash_advisory(&handle)? else { continue };
            let stem = format!("{}/{}", hashed.advisory.year, file_name(&hashed.advisory.id));
            let is_free = taken.insert((hashed.tlp, stem.clone()));
            let suffix = if is_free { String::new() } else { format!("_{}", handle.object.uuid.hyphenated()) };
            entries.push(AdvisoryEntry { handle, hashed, path: format!("{stem}{suffix}.json") });
        }
        Ok(entries)
    }

    fn get_or_hash_advisory(&self, handle: &ObjectHandle) -> Result<Option<Arc<HashedAdvisory>>, StoreError> {
        let hashed = self.reader.derive_cached(handle, |view| Self::hash_advisory(&view))?;
        Ok(hashed.filter(|hashed| hashed.tlp <= self.ceiling))
    }

    /// Hashes the visible part of an advisory. Returns `None` if that part is not valid CSAF.
    fn hash_advisory(authorised: &AuthorisedView) -> Option<HashedAdvisory> {
        let document = CsafFormat.rebuild(authorised.view()).ok()?;
        let parsed = json::parse(&document).ok()?;
        let advisory = Advisory::read(&parsed).ok()?;
        if let Some(violation) = validate(&parsed).first() {
            let object = authorised.handle().object.uuid.hyphenated();
            tracing::warn!(object, test = violation.test, "not serving an invalid advisory");
            return None;
        }

        Some(HashedAdvisory {
            advisory,
            tlp: authorised.view().units().markings().map(|marking| marking.tlp).max()?,
            sha256: HEXLOWER.encode(digest(&SHA256, &document).as_ref()),
            sha512: HEXLOWER.encode(digest(&SHA512, &document).as_ref()),
        })
    }
}

/// The database row with the key's creation time, followed by its seed.
const ROW: &str = "key";
const ROW_BYTES: usize = 4 + 32;
/// Timestamps are backdated by this much, because clients reject times that are in the future by their own clock.
const CLOCK_SKEW_SECONDS: u64 = 600;

/// Converts to an OpenPGP timestamp, backdated to allow for clock skew.
fn to_backdated_timestamp(seconds: u64) -> u32 {
    seconds.saturating_sub(CLOCK_SKEW_SECONDS).try_into().unwrap_or(u32::MAX)
}

/// The stored key. It is read for each request, so that a gateway process stops using one that the writer has replaced.
pub struct ProviderKey {
    hub: HubInfo,
    secrets: TableRows,
    /// Prevents concurrent first calls from generating different keys, and a read from recording a former key's start.
    row_lock: Mutex<()>,
    /// When the key that was last read or written was made, so that the status needs no database.
    start: Mutex<Option<UnixSeconds>>,
}

impl ProviderKey {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            hub: context.hub.clone(),
            secrets: context.storage.open(Table::CsafKey),
            row_lock: Mutex::new(()),
            start: Mutex::new(None),
        }
    }

    /// When the key's lifetime began; `None` if the hub has no key. Does not block.
    pub fn start(&self) -> Option<UnixSeconds> {
        *self.start.lock()
    }

    /// Whether the hub has a key, even a damaged one. Blocks.
    pub fn exists(&self) -> Result<bool, ServiceError> {
        Ok(self.read_row()?.is_some())
    }

    /// Generates a key in place of the present one, and returns its fingerprint. Blocks.
    pub fn replace(&self) -> Result<String, ServiceError> {
        let _writing = self.row_lock.lock();
        Ok(self.generate_and_store()?.fingerprint())
    }

    /// Loads or generates the signing key. Blocks.
    pub(crate) fn load_or_generate(&self) -> Result<SigningKey, ServiceError> {
        let _writing = self.row_lock.lock();
        match self.read_row()? {
            Some(row) => self.decode_and_record_start(&row),
            None => self.generate_and_store(),
        }
    }

    /// Loads the start of the key's lifetime, if there is a key. Blocks.
    pub(crate) fn load_start(&self) -> Result<(), ServiceError> {
        let _reading = self.row_lock.lock();
        if let Some(row) = self.read_row()? {
            self.decode_and_record_start(&row)?;
        }
        Ok(())
    }

    fn read_row(&self) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.secrets.get(ROW)?.map(Zeroizing::new))
    }

    fn decode_and_record_start(&self, row: &[u8]) -> Result<SigningKey, ServiceError> {
        let (created, seed) = row.split_first_chunk::<4>().ok_or_else(damaged_key_error)?;
        let created = u32::from_be_bytes(*created);
        let seed: &[u8; 32] = seed.try_into().map_err(|_| damaged_key_error())?;
        let key = SigningKey::from_seed(seed, created).map_err(|_| damaged_key_error())?;

        *self.start.lock() = Some(UnixSeconds(u64::from(created) + CLOCK_SKEW_SECONDS));
        Ok(key)
    }

    fn generate_and_store(&self) -> Result<SigningKey, ServiceError> {
        let mut row = Zeroizing::new(vec![0; ROW_BYTES]);
        let (created, seed) = row.split_at_mut(4);
        created.copy_from_slice(&to_backdated_timestamp(self.hub.now().0).to_be_bytes());
        aws_lc_rs::rand::fill(seed).map_err(ServiceError::internal)?;

        self.secrets.set(ROW, &row)?;
        tracing::info!("generated a new OpenPGP key for the CSAF provider");
        self.decode_and_record_start(&row)
    }
}

fn damaged_key_error() -> ServiceError {
    ServiceError::internal("the stored OpenPGP key of the CSAF provider is damaged")
        .with_hint("run `cresset connector csaf key --replace`")
}
