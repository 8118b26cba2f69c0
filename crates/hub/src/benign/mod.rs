//! This hub's guard against blocking benign values: the built-in data, warning lists, own names, declared sites and operators' entries.
//!
//! Entries and imported lists are rows of the database, so backups have them and gateway processes can read them.
//!
//! The sites that another hub has declared count while that hub is active, unless they are refused here.

pub(crate) mod declaration;
mod entry;

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::benign::{Guard, IndexedLists, LocalValues, RefusedSites};
use cresset_interop::observable::Observable;
use cresset_interop::warninglist::{WarningList, WarningLists};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use self::entry::StoredBenignEntries;
use crate::catalog::Catalog;
use crate::config::PolicyConfig;
use crate::error::ServiceError;
use crate::log::LocalLog;
use crate::membership::MembershipSnapshot;
use crate::suppression::SubjectValueMatcher;
use declaration::{SiteDeclaration, SiteDeclarations};

pub use entry::{BenignEntry, BenignEntryKind, BenignEntryOptions, parse_value};

/// Returns the constituents' names, in the same allocation for as long as they are unchanged.
type ConstituentNameSource = Box<dyn Fn() -> Arc<[String]> + Send + Sync>;

/// Builds the guard that keeps benign values out of block lists, and stores operators' entries for it.
pub struct BenignValueService {
    pub(crate) log: Arc<LocalLog>,
    catalog: Arc<Catalog>,
    /// `[publish] warninglists`.
    configured_lists: WarningLists,
    /// `[policy] internal_networks` and `internal_domains`.
    internal: Vec<Observable>,
    constituents: RwLock<ConstituentNameSource>,
    stored: RwLock<Arc<StoredBenignEntries>>,
    declarations: RwLock<Arc<SiteDeclarations>>,
    /// Held while the stored state is changed or read again.
    change_lock: Mutex<()>,
    cached_guard: Mutex<Option<CachedGuard>>,
}

struct CachedGuard {
    guard: Arc<Guard>,
    lists: Arc<IndexedLists>,
    inputs: GuardInputs,
    /// When the next entry expires.
    valid_until: u64,
}

/// The changing data that a guard is built from.
struct GuardInputs {
    membership: Arc<MembershipSnapshot>,
    stored: Arc<StoredBenignEntries>,
    constituents: Arc<[String]>,
    declarations: Arc<SiteDeclarations>,
}

impl GuardInputs {
    /// Each input is replaced as a whole when it changes, so comparing pointers is enough.
    fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.stored, &other.stored)
            && Arc::ptr_eq(&self.declarations, &other.declarations)
            && Arc::ptr_eq(&self.membership, &other.membership)
            && Arc::ptr_eq(&self.constituents, &other.constituents)
    }
}

/// The sites that one hub has declared, and their status at this hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubSites {
    pub country: String,
    /// The hub's domain.
    pub hub: String,
    /// Whether its declaration applies.
    pub status: DeclarationStatus,
    /// The UUID of its declaration, if it has one.
    pub object: Option<String>,
    /// When the declaration was stored here, in POSIX seconds.
    pub stored: Option<u64>,
    /// The declared sites that this hub keeps out of block lists.
    pub guarded: Vec<String>,
    /// The valid declared sites that this hub does not protect.
    pub not_guarded: Vec<String>,
    /// How many of its values break a rule or a limit.
    pub invalid: usize,
    /// What this hub's operators have refused.
    pub refusals: Vec<SiteRefusal>,
}

impl HubSites {
    /// Works out what becomes of the sites that another hub has declared harmless and asked us never to block. They
    /// are sorted into `guarded`, which we keep out of block lists, and `not_guarded`. A site is guarded only while
    /// that hub is active, and unless one of our operators' `refusals` covers it.
    fn new(hub: &HubEntry, is_active: bool, declaration: Option<&SiteDeclaration>, refusals: Vec<SiteRefusal>) -> Self {
        // A refusal that names no site covers the whole hub.
        let status = if refusals.iter().any(|refusal| refusal.site.is_none()) {
            DeclarationStatus::Refused
        } else if is_active {
            DeclarationStatus::Accepted
        } else {
            DeclarationStatus::HubInactive
        };

        let sites = declaration.map_or_default(|declaration| declaration.sites.as_slice());

        // Split the declared sites into those that stay out of block lists, and the others.
        let refused =
            RefusedSites::new(refusals.iter().filter_map(|refusal| refusal.site.as_deref()).map(Observable::read));

        let mut guarded = Vec::new();
        let mut not_guarded = Vec::new();
        for site in sites {
            if status == DeclarationStatus::Accepted && !refused.overlaps(site) {
                guarded.push(site.to_string());
            } else {
                not_guarded.push(site.to_string());
            }
        }

        Self {
            country: hub.country.to_string(),
            hub: hub.domain.clone(),
            status,
            object: declaration.map(|declaration| declaration.record.object.uuid.hyphenated()),
            stored: declaration.map(|declaration| declaration.record.stored.0),
            guarded,
            not_guarded,
            invalid: declaration.map_or(0, |declaration| declaration.invalid),
            refusals,
        }
    }
}

/// Whether a hub's declaration applies here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeclarationStatus {
    /// It applies, except for sites that are refused by name.
    Accepted,
    /// An operator has refused all sites of the hub.
    Refused,
    /// The hub is suspended, blocked or no longer a member.
    HubInactive,
}

impl DeclarationStatus {
    /// A human-readable name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Refused => "refused",
            Self::HubInactive => "hub not active",
        }
    }
}

/// An operator's decision not to protect declared sites. It also applies to later declarations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SiteRefusal {
    /// `None` for all sites of the hub.
    pub site: Option<String>,
    /// The operator.
    pub by: String,
    /// When, in POSIX seconds.
    pub at: u64,
    /// The operator's reason.
    pub reason: String,
}

impl BenignValueService {
    pub(crate) fn open(
        log: Arc<LocalLog>,
        catalog: Arc<Catalog>,
        lists: WarningLists,
        policy: &PolicyConfig,
    ) -> Result<Self, StoreError> {
        let internal = policy.internal_networks.iter().chain(&policy.internal_domains);
        let no_names: Arc<[String]> = Arc::from([]);
        let declarations =
            declaration::read_if_changed(&catalog, &log.membership.snapshot(), &SiteDeclarations::new())?;
        Ok(Self {
            declarations: RwLock::new(Arc::new(declarations.unwrap_or_default())),
            catalog,
            stored: RwLock::new(Arc::new(StoredBenignEntries::read(&log.store, &StoredBenignEntries::default())?)),
            log,
            configured_lists: lists,
            internal: internal.map(|text| Observable::read(text.trim_matches('.'))).collect(),
            constituents: RwLock::new(Box::new(move || no_names.clone())),
            change_lock: Mutex::new(()),
            cached_guard: Mutex::new(None),
        })
    }

    /// Sets the source of the constituents' names. Only domains and e-mail addresses are used. `names` must return the same
    /// allocation while they are unchanged.
    pub fn set_constituent_source(&self, names: impl Fn() -> Arc<[String]> + Send + Sync + 'static) {
        *self.constituents.write() = Box::new(names);
    }

    /// Returns the guard: the allowlist that keeps harmless values, such as public DNS resolvers, out of block
    /// lists. It is cached. The first call after a change rebuilds it, which takes seconds for a million names.
    pub fn get_or_rebuild_guard(&self) -> Arc<Guard> {
        // The lock is held throughout, so concurrent callers wait for one rebuild instead of each doing their own.
        let mut cache = self.cached_guard.lock();
        let now = self.log.now().0;

        // Take the current inputs, with one lock at a time.
        let membership = self.log.membership.snapshot();
        let stored = self.stored.read().clone();
        let constituents = (*self.constituents.read())();
        let declarations = self.declarations.read().clone();
        let inputs = GuardInputs { membership, stored, constituents, declarations };

        // Reuse the cached guard unless it has expired or an input has changed.
        if let Some(cached) = cache.as_ref()
            && now < cached.valid_until
            && cached.inputs.is_same_as(&inputs)
        {
            return cached.guard.clone();
        }

        // Build a new one from the lists of known false positives and this hub's own values. The old index of the
        // lists is handed over for reuse.
        let previous_lists = cache.take().map(|outdated| outdated.lists);
        let lists = self.index_warning_lists(&inputs.stored, previous_lists, now);
        let values = self.collect_local_allowlist_values(&inputs, now);
        let guard = Arc::new(Guard::new(lists.clone(), &values));

        // Cache it until the next entry expires.
        let in_force = inputs.stored.entries.iter().filter(|entry| entry.is_in_force(now));
        let valid_until = in_force.filter_map(|entry| entry.expires).min().unwrap_or(u64::MAX);
        *cache = Some(CachedGuard { guard: guard.clone(), lists, inputs, valid_until });

        guard
    }

    /// Collects the names of hubs and constituents, the operators' entries and the declared sites.
    fn collect_local_allowlist_values(&self, inputs: &GuardInputs, now: u64) -> LocalValues {
        let GuardInputs { membership, stored, constituents, declarations } = inputs;

        let mut values = LocalValues::default();
        values.own.extend(list_member_hub_hosts(membership).chain(self.internal.iter().cloned()));
        values.constituents.extend(constituents.iter().filter_map(|name| extract_domain(name)));
        values.benign.extend(stored.values_in_force(BenignEntryKind::Benign, now));
        values.allowed.extend(stored.values_in_force(BenignEntryKind::Allowed, now));
        values.trusted_objects = stored.trusted_objects_in_force(now);
        for hub in self.compute_declared_site_statuses(membership, declarations, &stored.entries) {
            values.declared.push((hub.hub, hub.guarded.iter().map(|site| Observable::read(site)).collect()));
        }
        values
    }

    /// Indexes the imported and the configured warning lists. That is slow, so `previous` is reused if it has the same lists.
    fn index_warning_lists(
        &self,
        stored: &StoredBenignEntries,
        previous: Option<Arc<IndexedLists>>,
        now: u64,
    ) -> Arc<IndexedLists> {
        let lists = stored.lists_in_force(now).chain(self.configured_lists.shared().iter().cloned());
        let wanted = WarningLists::from_shared(lists.collect());

        if let Some(previous) = previous
            && previous.lists().iter().map(WarningList::digest).eq(wanted.iter().map(WarningList::digest))
        {
            return previous;
        }
        Arc::new(IndexedLists::new(wanted))
    }

    /// The operators' entries that are in force: values in ascending order, then lists. Refusals are in [`Self::list_declared_sites`].
    pub fn entries_in_force(&self) -> Vec<BenignEntry> {
        let now = self.log.now().0;
        let is_listed = |entry: &&BenignEntry| entry.kind != BenignEntryKind::Refused && entry.is_in_force(now);
        self.stored.read().entries.iter().filter(is_listed).cloned().collect()
    }

    /// The lists of `[publish] warninglists`.
    pub fn configured_lists(&self) -> &WarningLists {
        &self.configured_lists
    }

    /// Marks values as benign or, with `is_allowed`, allows them in block lists. Replaces earlier entries for them. Blocks.
    pub fn mark_benign_or_allowed(
        &self,
        values: &[String],
        is_allowed: bool,
        options: &BenignEntryOptions,
    ) -> Result<Vec<BenignEntry>, ServiceError> {
        let kind = if is_allowed { BenignEntryKind::Allowed } else { BenignEntryKind::Benign };
        let now = self.log.now().0;
        let entry = |text: &String| match entry::parse_object(text) {
            Some(object) if is_allowed => {
                self.require_stored_object(&object)?;
                options.build_entry(kind, object.hyphenated(), now)
            }
            _ => options.build_entry(kind, parse_value(text)?.to_string(), now),
        };
        let entries = values.iter().map(entry).collect::<Result<Vec<BenignEntry>, ServiceError>>()?;
        self.update_and_save_entries(None, |stored| stored.upsert_entries(&entries))?;
        Ok(entries)
    }

    fn require_stored_object(&self, object: &ObjectUuid) -> Result<(), ServiceError> {
        if self.catalog.load_version_history(object)?.is_empty() {
            return Err(ServiceError::not_found_with_message(format!(
                "this hub has no object `{}`",
                object.hyphenated()
            ))
            .with_hint("`cresset list --tag cresset-feed` shows the UUIDs of feeds"));
        }
        Ok(())
    }

    /// Imports a MISP warning list, in place of an imported one with its name. It blocks.
    pub fn import_warning_list(
        &self,
        json: Vec<u8>,
        options: &BenignEntryOptions,
    ) -> Result<(BenignEntry, Arc<WarningList>), ServiceError> {
        let list = Arc::new(WarningList::parse(&json).map_err(|error| {
            let cause = std::error::Error::source(&error).map_or_default(|cause| format!(": {cause}"));
            ServiceError::usage_error(format!("cannot import the list: {error}{cause}"))
        })?);

        let sha256 = HEXLOWER.encode(&list.digest());
        let entry = options.build_entry(BenignEntryKind::WarningList, list.name.clone(), self.log.now().0)?;
        let entry = BenignEntry { sha256: Some(sha256.clone()), ..entry };

        let bytes = json.len();
        self.update_and_save_entries(Some((sha256.clone(), json)), |stored| {
            stored.lists.insert(sha256, (list.clone(), bytes));
            stored.upsert_entries(std::slice::from_ref(&entry))
        })?;
        Ok((entry, list))
    }

    /// Removes the entries for these values or list names. Fails without a change if one has no entry. Blocks.
    pub fn remove(&self, values: &[String]) -> Result<Vec<BenignEntry>, ServiceError> {
        let mut removed = Vec::new();
        self.update_and_save_entries(None, |stored| {
            for text in values {
                let canonical = parse_value(text).map_or_default(|value| value.to_string());
                // Refusals share this list, but only `remove_site_refusals` may lift them.
                let is_named = |entry: &BenignEntry| {
                    entry.kind != BenignEntryKind::Refused && (entry.value == *text || entry.value == canonical)
                };
                let Some(position) = stored.entries.iter().position(is_named) else {
                    let error = ServiceError::not_found_with_message(format!("`{}` has no entry", text.escape_debug()));
                    return Err(error.with_hint(
                        "`cresset blocklist benign list` shows the entries; `cresset blocklist benign allow` overrides the built-in data",
                    ));
                };
                removed.push(stored.entries.remove(position));
            }
            Ok(())
        })?;
        Ok(removed)
    }

    /// Reads the entries and declarations again if another process has changed them. It blocks.
    pub fn reload_if_changed(&self) -> Result<(), StoreError> {
        self.reload_declarations()?;
        let _changing = self.change_lock.lock();
        let known = self.stored.read().clone();
        if !known.is_current(&self.log.store)? {
            let stored = StoredBenignEntries::read(&self.log.store, &known)?;
            *self.stored.write() = Arc::new(stored);
        }
        Ok(())
    }

    /// Stores a change, and the file of a new list, before applying it. Also deletes expired entries.
    fn update_and_save_entries(
        &self,
        file: Option<(String, Vec<u8>)>,
        change: impl FnOnce(&mut StoredBenignEntries) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        let _changing = self.change_lock.lock();
        let mut stored = StoredBenignEntries::clone(&self.stored.read());
        let now = self.log.confirmed_now().0;
        stored.entries.retain(|entry| entry.is_in_force(now));

        change(&mut stored)?;
        stored.save_entries_and_prune_lists(&self.log.store, file)?;
        *self.stored.write() = Arc::new(stored);
        Ok(())
    }

    /// The entries with the value in their own value or their reason, including expired ones that are still stored.
    pub(crate) fn find_entries_with_value(&self, needle: &SubjectValueMatcher) -> Vec<BenignEntry> {
        let stored = self.stored.read().clone();
        let has_value = |entry: &&BenignEntry| needle.is_in_text(&entry.value) || needle.is_in_text(&entry.reason);
        stored.entries.iter().filter(has_value).cloned().collect()
    }

    /// Deletes entries. If only an entry's reason contains the value, the reason is redacted and the entry stays in force.
    pub(crate) fn delete_or_redact_entries(
        &self,
        entries: &[BenignEntry],
        needle: &SubjectValueMatcher,
    ) -> Result<(), ServiceError> {
        let keys: BTreeSet<_> = entries.iter().map(BenignEntry::key).collect();
        self.update_and_save_entries(None, |stored| {
            stored.entries.retain(|entry| !(keys.contains(&entry.key()) && needle.is_in_text(&entry.value)));
            for entry in stored.entries.iter_mut().filter(|entry| keys.contains(&entry.key())) {
                entry.reason = needle.replace(&entry.reason, "[erased]").into_owned();
            }
            Ok(())
        })
    }

    /// The hubs that have a declaration or a refusal, by country.
    pub fn list_declared_sites(&self) -> Vec<HubSites> {
        let declarations = self.declarations.read().clone();
        let stored = self.stored.read().clone();
        self.compute_declared_site_statuses(&self.log.membership.snapshot(), &declarations, &stored.entries)
    }

    /// Refuses some sites of a hub, or all if `sites` is empty. It blocks.
    pub fn refuse_sites(
        &self,
        hub: &HubId,
        sites: &[String],
        options: &BenignEntryOptions,
    ) -> Result<(), ServiceError> {
        let entry = |key| options.build_entry(BenignEntryKind::Refused, key, self.log.now().0);
        let entries =
            build_refusal_keys(hub, sites)?.into_iter().map(entry).collect::<Result<Vec<BenignEntry>, _>>()?;
        self.update_and_save_entries(None, |stored| stored.upsert_entries(&entries))
    }

    /// Removes what [`Self::refuse_sites`] added for the same arguments. It blocks.
    pub fn remove_site_refusals(&self, hub: &HubId, sites: &[String]) -> Result<(), ServiceError> {
        let mut keys = build_refusal_keys(hub, sites)?;
        self.update_and_save_entries(None, |stored| {
            stored.entries.retain(|entry| entry.kind != BenignEntryKind::Refused || !keys.remove(&entry.value));
            let Some(missing) = keys.first() else { return Ok(()) };
            let what = missing.split_once(' ').map_or("the whole hub", |(_, site)| site);
            Err(ServiceError::not_found_with_message(format!("no operator has refused {what}"))
                .with_hint("`cresset blocklist sites list` shows the refusals; name the sites as it does"))
        })
    }

    /// Reloads the declarations if one was added or removed. Blocks.
    pub(crate) fn reload_declarations(&self) -> Result<(), StoreError> {
        let _changing = self.change_lock.lock();
        let known = self.declarations.read().clone();
        if let Some(changed) = declaration::read_if_changed(&self.catalog, &self.log.membership.snapshot(), &known)? {
            *self.declarations.write() = Arc::new(changed);
        }
        Ok(())
    }

    pub(crate) fn own_declaration(&self) -> Option<Arc<SiteDeclaration>> {
        self.declarations.read().get(&self.log.me).cloned()
    }

    /// Computes the status of all declared sites. The guard and the operators' listing both use it, so they cannot differ.
    fn compute_declared_site_statuses(
        &self,
        membership: &MembershipSnapshot,
        declarations: &SiteDeclarations,
        entries: &[BenignEntry],
    ) -> Vec<HubSites> {
        let mut hubs = Vec::new();
        for hub in membership.roster.hubs() {
            let declaration = declarations.get(&hub.id).map(Arc::as_ref);
            let refusals = collect_refusals(&hub.id, entries);
            if declaration.is_some() || !refusals.is_empty() {
                let is_active = hub.id == self.log.me || membership.may_receive(&hub.id);
                hubs.push(HubSites::new(hub, is_active, declaration, refusals));
            }
        }
        hubs.sort_by(|a, b| (&a.country, &a.hub).cmp(&(&b.country, &b.hub)));
        hubs
    }
}

/// Extracts the domain from a domain name or an e-mail address.
fn extract_domain(name: &str) -> Option<Observable> {
    match Observable::read(name) {
        Observable::Mailbox(mailbox) => Some(Observable::Domain(mailbox.domain().clone())),
        domain @ Observable::Domain(_) => Some(domain),
        _ => None,
    }
}

/// The domains and endpoints of the hubs that are members.
fn list_member_hub_hosts(membership: &MembershipSnapshot) -> impl Iterator<Item = Observable> {
    let hubs = membership.roster.hubs().iter();
    let members = hubs.filter(|hub| matches!(hub.status, HubStatus::Active | HubStatus::Suspended));
    let names = members.flat_map(|hub| hub.endpoints.iter().map(|endpoint| &endpoint.host).chain([&hub.domain]));
    names.map(|name| Observable::read(name))
}

/// Reads a domain, address or network. A domain may be given as the URL of its home page.
pub(crate) fn parse_site(text: &str) -> Result<Observable, ServiceError> {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest);
    match parse_value(bare.trim().trim_end_matches('/'))? {
        site @ (Observable::Domain(_) | Observable::Address(_) | Observable::Network(_)) => Ok(site),
        _ => Err(ServiceError::usage_error(format!("`{}` is not a domain, address or network", text.escape_debug()))),
    }
}

/// The values of entries of the kind [`BenignEntryKind::Refused`].
fn build_refusal_keys(hub: &HubId, sites: &[String]) -> Result<BTreeSet<String>, ServiceError> {
    if sites.is_empty() {
        return Ok([format!("hub/{hub}")].into());
    }
    sites.iter().map(|site| Ok(format!("hub/{hub} {}", parse_site(site)?))).collect()
}

fn collect_refusals(hub: &HubId, entries: &[BenignEntry]) -> Vec<SiteRefusal> {
    let prefix = format!("hub/{hub}");
    let refusal = |entry: &BenignEntry| {
        let site = entry.value.strip_prefix(&prefix)?.strip_prefix(' ').map(str::to_owned);
        Some(SiteRefusal { site, by: entry.by.clone(), at: entry.added, reason: entry.reason.clone() })
    };
    entries.iter().filter(|entry| entry.kind == BenignEntryKind::Refused).filter_map(refusal).collect()
}
