//! A snapshot of all accounts, indexed by credential and organisation, and the transaction that makes the next one.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use cresset_hub::access::AccountId;
use cresset_interop::assets::{Asset, Assets};
use cresset_policy::detectors::{AssetIndex, Holder};
use cresset_protocol::ids::{ObjectUuid, SpkiDigest, UnixSeconds};
use rustls::pki_types::CertificateDer;

use super::account::{KEYS_MAX, NAME_BYTES_MAX};
use super::{Account, AccountError, KeyDigest, KeyScope};

/// A snapshot of all accounts. Clones share the individual accounts.
#[derive(Clone, Debug, Default)]
pub struct AccountIndex {
    accounts: BTreeMap<AccountId, Arc<Account>>,
    by_key: HashMap<KeyDigest, AccountId>,
    by_certificate: HashMap<SpkiDigest, AccountId>,
    by_subject: HashMap<String, AccountId>,
    by_organisation: BTreeMap<ObjectUuid, BTreeSet<AccountId>>,
    assets: BTreeMap<ObjectUuid, Arc<Assets>>,
    own_names: Arc<[String]>,
    /// Built on first use, and shared by later snapshots until an asset or a sector changes.
    asset_index: Arc<OnceLock<Arc<AssetIndex>>>,
}

impl AccountIndex {
    /// The enabled account with this unexpired key, and the key's scope.
    pub(crate) fn find_by_key(&self, digest: &KeyDigest, now: UnixSeconds) -> Option<(&Arc<Account>, KeyScope)> {
        let account = self.get_enabled(self.by_key.get(digest)?)?;
        account.keys.iter().find(|key| key.digest == *digest && now < key.expires).map(|key| (account, key.scope))
    }

    /// The account that has this key, even if it is disabled or the key has expired.
    pub(crate) fn find_key_holder(&self, digest: &KeyDigest) -> Option<AccountId> {
        self.by_key.get(digest).copied()
    }

    /// The account that has this certificate, even if it is disabled.
    pub(crate) fn find_certificate_holder(&self, key: &SpkiDigest) -> Option<AccountId> {
        self.by_certificate.get(key).copied()
    }

    pub(crate) fn find_by_certificate(&self, key: &SpkiDigest) -> Option<&Arc<Account>> {
        self.get_enabled(self.by_certificate.get(key)?)
    }

    /// The enabled account with this DER client certificate. The TLS handshake must have proved possession of its key.
    pub fn find_by_client_certificate(&self, der: &[u8]) -> Option<&Arc<Account>> {
        self.find_by_certificate(&cresset_network::transport::spki_digest(&CertificateDer::from(der)).ok()?)
    }

    /// The enabled account with this subject at the identity provider.
    pub fn find_by_subject(&self, subject: &str) -> Option<&Arc<Account>> {
        self.get_enabled(self.by_subject.get(subject)?)
    }

    /// An account, disabled or not.
    pub fn get(&self, id: &AccountId) -> Option<&Arc<Account>> {
        self.accounts.get(id)
    }

    /// All accounts, ordered by id.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.accounts.values()
    }

    /// How many accounts there are.
    pub fn count(&self) -> usize {
        self.accounts.len()
    }

    /// An organisation's accounts, including disabled ones, ordered by id.
    pub fn organisation_accounts(&self, organisation: ObjectUuid) -> impl Iterator<Item = &Arc<Account>> {
        self.by_organisation.get(&organisation).into_iter().flatten().filter_map(|id| self.accounts.get(id))
    }

    /// The assets of a constituent, if it has any.
    pub fn assets_of(&self, organisation: &ObjectUuid) -> Option<&Arc<Assets>> {
        self.assets.get(organisation)
    }

    /// Finds an account by id or by unique name.
    pub fn find_by_name_or_id(&self, name_or_id: &str) -> Result<&Account, AccountError> {
        if let Some(account) = AccountId::parse(name_or_id).and_then(|id| self.get(&id)) {
            return Ok(account);
        }
        let mut named = self.all().filter(|account| account.name == name_or_id);
        match (named.next(), named.next()) {
            (Some(account), None) => Ok(account),
            (Some(_), Some(_)) => Err(AccountError::invalid("several accounts have this name: give its id")),
            (None, _) => Err(AccountError::NotFound),
        }
    }

    /// All constituents' assets, ordered by UUID. Each `Arc` is replaced only when its assets change.
    pub fn all_assets(&self) -> impl Iterator<Item = (&ObjectUuid, &Arc<Assets>)> {
        self.assets.iter()
    }

    /// The hub's `internal` assets together with those of all constituents. A disabled one can still be a victim.
    pub(crate) fn asset_index(&self, internal: &AssetIndex) -> Arc<AssetIndex> {
        self.asset_index.get_or_init(|| Arc::new(self.add_assets_to(internal.clone()))).clone()
    }

    fn add_assets_to(&self, mut index: AssetIndex) -> AssetIndex {
        for (organisation, assets) in &self.assets {
            let accounts = self.organisation_accounts(*organisation);
            let holder = Holder::constituent(accounts.filter_map(|account| account.organisation.sector));
            for asset in assets.entries() {
                match asset {
                    Asset::Network(range) => {
                        range.networks().into_iter().for_each(|network| index.add_network(network, holder))
                    }
                    Asset::Domain(domain) => index.add_domain(domain, holder),
                    Asset::AutonomousSystem(_) | Asset::Product(_) => {}
                }
            }
        }
        index
    }

    /// The organisation names, account names and registered domains that must be kept out of block lists.
    pub(crate) fn names_exempt_from_blocking(&self) -> Arc<[String]> {
        self.own_names.clone()
    }

    /// Returns which of this account's credentials is already used by another account, enabled or not.
    fn find_duplicate_credential(&self, account: &Account) -> Option<&'static str> {
        let is_other = |holder: Option<&AccountId>| holder.is_some_and(|id| *id != account.id);
        if is_other(account.certificate.and_then(|key| self.by_certificate.get(&key))) {
            return Some("client certificate");
        }
        is_other(account.subject.as_ref().and_then(|subject| self.by_subject.get(subject))).then_some("subject")
    }

    /// Adds or replaces an account, overwriting its `assets` with those of its organisation.
    pub(super) fn insert(&mut self, mut account: Account) {
        let id = account.id;
        let organisation = account.organisation.uuid;
        if self.remove_from_indexes(&id).is_none_or(|old| old.organisation != account.organisation) {
            self.asset_index = Arc::default();
        }
        account.assets = if account.is_constituent() { self.assets.get(&organisation).cloned() } else { None };

        self.by_key.extend(account.keys.iter().map(|key| (key.digest, id)));
        self.by_certificate.extend(account.certificate.map(|key| (key, id)));
        self.by_subject.extend(account.subject.clone().map(|subject| (subject, id)));
        self.by_organisation.entry(organisation).or_default().insert(id);
        self.accounts.insert(id, Arc::new(account));
    }

    /// Removes an account. Removing a constituent's last account also removes its assets.
    pub(super) fn remove(&mut self, id: &AccountId) -> Option<Arc<Account>> {
        let removed = self.remove_from_indexes(id)?;
        self.asset_index = Arc::default();

        let organisation = removed.organisation.uuid;
        if !self.organisation_accounts(organisation).any(|account| account.is_constituent()) {
            self.assets.remove(&organisation);
        }
        Some(removed)
    }

    pub(super) fn set_assets(&mut self, organisation: ObjectUuid, assets: Assets) {
        let assets = (!assets.is_empty()).then(|| Arc::new(assets));
        for id in self.by_organisation.get(&organisation).into_iter().flatten() {
            if let Some(account) = self.accounts.get_mut(id).filter(|account| account.is_constituent()) {
                Arc::make_mut(account).assets.clone_from(&assets);
            }
        }
        self.assets.remove(&organisation);
        self.assets.extend(assets.map(|assets| (organisation, assets)));
        self.asset_index = Arc::default();
    }

    /// Recomputes `own_names` after the last change. Keeps the old `Arc` if they are equal: a new one makes the hub rebuild its
    /// list of values that must never be blocked.
    pub(super) fn into_snapshot(mut self) -> Arc<Self> {
        let names = collect_names_exempt_from_blocking(self.accounts.values().map(Arc::as_ref));
        if *names.as_slice() != *self.own_names {
            self.own_names = names.into();
        }
        Arc::new(self)
    }

    fn get_enabled(&self, id: &AccountId) -> Option<&Arc<Account>> {
        self.accounts.get(id).filter(|account| account.is_enabled())
    }

    fn remove_from_indexes(&mut self, id: &AccountId) -> Option<Arc<Account>> {
        let account = self.accounts.remove(id)?;
        for key in &account.keys {
            self.by_key.remove(&key.digest);
        }
        if let Some(key) = &account.certificate {
            self.by_certificate.remove(key);
        }
        if let Some(subject) = &account.subject {
            self.by_subject.remove(subject);
        }

        let colleagues = self.by_organisation.entry(account.organisation.uuid).or_default();
        colleagues.remove(id);
        if colleagues.is_empty() {
            self.by_organisation.remove(&account.organisation.uuid);
        }
        Some(account)
    }
}

/// Returns the registered domains, plus the names of each organisation, its administrators and its oldest account. Only names that
/// contain a dot are included.
///
/// Operators chose these names. Other accounts are named by an administrator, who could exempt any domain that way. Registered
/// networks are not exempted, because attacks also come from a provider's networks.
///
/// Such a name may contain a constituent's domain, as `soc@grid.example` does, which must stay off block lists.
fn collect_names_exempt_from_blocking<'a>(accounts: impl Iterator<Item = &'a Account>) -> Vec<String> {
    let mut by_organisation: BTreeMap<[u8; 16], Vec<&Account>> = BTreeMap::new();
    for account in accounts {
        by_organisation.entry(account.organisation.uuid.0).or_default().push(account);
    }

    let mut names: BTreeSet<&str> = BTreeSet::new();
    for accounts in by_organisation.values().filter(|accounts| accounts.iter().any(|account| account.is_enabled())) {
        let oldest = accounts.iter().min_by_key(|account| (account.created.0, !account.administers));
        for account in accounts.iter().filter(|account| account.administers).chain(oldest) {
            names.extend([account.organisation.name.as_str(), account.name.as_str()]);
        }
        let assets = accounts.iter().copied().find_map(|account| account.assets.as_deref());
        names.extend(assets.into_iter().flat_map(|assets| assets.domains()));
    }

    names.into_iter().filter(|name| name.contains('.')).map(str::to_owned).collect()
}

const ACCOUNTS_MAX: usize = 100_000;
const ASSETS_MAX: usize = 20_000;

/// A working copy of the accounts with uncommitted changes.
pub(super) struct AccountTransaction {
    index: AccountIndex,
    changed: AccountChangeSet,
}

#[derive(Clone, Debug, Default)]
pub(super) struct AccountChangeSet {
    pub(super) accounts: BTreeSet<AccountId>,
    pub(super) organisations: BTreeSet<ObjectUuid>,
    /// Whether personal data was removed, and so must be erased from every file.
    pub(super) erases: bool,
}

impl AccountChangeSet {
    pub(super) fn count(&self) -> usize {
        self.accounts.len() + self.organisations.len()
    }
}

impl AccountTransaction {
    pub(super) fn new(index: &AccountIndex) -> Self {
        Self { index: index.clone(), changed: AccountChangeSet::default() }
    }

    pub(super) fn index(&self) -> &AccountIndex {
        &self.index
    }

    /// Validates an account, and adds it or replaces the one with the same id.
    pub(super) fn validate_and_upsert(&mut self, mut account: Account) -> Result<(), AccountError> {
        validate_account(&account)?;
        if let Some(credential) = self.index.find_duplicate_credential(&account) {
            return Err(AccountError::invalid(format!("another account has this {credential}")));
        }

        match self.index.get(&account.id) {
            Some(old) if **old == account => return Ok(()),
            Some(old) => self.changed.erases |= replaces_personal_data(old, &account),
            None if self.index.count() >= ACCOUNTS_MAX => {
                return Err(AccountError::invalid(format!("this hub has {ACCOUNTS_MAX} accounts already")));
            }
            None if account.is_constituent() => {
                let mut colleagues = self.index.organisation_accounts(account.organisation.uuid);
                let shared = colleagues.find_map(|colleague| colleague.organisation.sector);
                account.organisation.sector = account.organisation.sector.or(shared);
            }
            None => {}
        }

        self.changed.accounts.insert(account.id);
        self.index.insert(account);
        Ok(())
    }

    pub(super) fn remove(&mut self, id: &AccountId) -> Result<Account, AccountError> {
        let removed = self.index.remove(id).ok_or(AccountError::NotFound)?;
        self.changed.accounts.insert(*id);
        self.changed.erases = true;
        Ok(Account::clone(&removed))
    }

    pub(super) fn set_assets(&mut self, organisation: ObjectUuid, assets: Assets) -> Result<(), AccountError> {
        if assets.entries().len() > ASSETS_MAX {
            return Err(AccountError::invalid(format!(
                "an organisation can have {ASSETS_MAX} assets at most: merge adjacent networks, and leave out subdomains"
            )));
        }
        let old = self.index.assets_of(&organisation).map_or_default(|old| old.entries());
        if old != assets.entries() {
            self.changed.organisations.insert(organisation);
            self.index.set_assets(organisation, assets);
        }
        Ok(())
    }

    pub(super) fn into_parts(self) -> (AccountIndex, AccountChangeSet) {
        (self.index, self.changed)
    }
}

/// Whether `new` overwrites personal data of `old`, which must then be erased from the files too.
fn replaces_personal_data(old: &Account, new: &Account) -> bool {
    let is_replaced = |old: &Option<String>, new: &Option<String>| old.is_some() && old != new;
    old.name != new.name || is_replaced(&old.email, &new.email) || is_replaced(&old.subject, &new.subject)
}

fn validate_account(account: &Account) -> Result<(), AccountError> {
    let name =
        |name: &str| !name.trim().is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control);
    if !name(&account.name) || !name(&account.organisation.name) || !account.subject.as_deref().is_none_or(name) {
        return Err(AccountError::invalid(format!(
            "names and subjects must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    if account.keys.len() > KEYS_MAX {
        return Err(AccountError::invalid(format!(
            "an account can have {KEYS_MAX} keys at most: wait until one expires, or revoke the old keys"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

    use super::*;
    use crate::accounts::Organisation;

    fn account(name: &str, organisation: &str, created: u64) -> Account {
        let uuid = ObjectUuid([organisation.len() as u8; 16]);
        let organisation = Organisation { uuid, name: organisation.to_owned(), sector: None, public_body: false };
        Account { created: UnixSeconds(created), ..Account::for_connector(name, organisation) }
    }

    #[test]
    fn only_names_that_an_operator_chose_count() {
        let accounts = [
            account("late@attacker.example", "Grid", 2),
            account("soc@Grid.example", "Grid", 1),
            account("firewall", "bank.example", 1),
            Account { disabled: Some(UnixSeconds(5)), ..account("soc@former.example", "Former", 1) },
        ];
        assert_eq!(collect_names_exempt_from_blocking(accounts.iter()), ["bank.example", "soc@Grid.example"]);
    }
}
