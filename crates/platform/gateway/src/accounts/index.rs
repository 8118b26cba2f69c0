//! A snapshot of all accounts, indexed by credential and organisation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_interop::assets::Assets;
use cresset_protocol::ids::{ObjectUuid, SpkiDigest, UnixSeconds};
use rustls::pki_types::CertificateDer;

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

    /// The organisation names, account names and registered domains that must be kept out of block lists.
    pub(crate) fn names_exempt_from_blocking(&self) -> Arc<[String]> {
        self.own_names.clone()
    }

    /// Returns which of this account's credentials is already used by another account, enabled or not.
    pub(super) fn find_duplicate_credential(&self, account: &Account) -> Option<&'static str> {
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
        self.remove_from_indexes(&id);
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
    }

    /// Recomputes `own_names` after the last change. Keeps the old `Arc` if they are equal: a new one makes the hub rebuild its
    /// list of values that must never be blocked.
    pub(super) fn into_snapshot(mut self) -> Arc<Self> {
        let names = super::own_names::collect_names_exempt_from_blocking(self.accounts.values().map(Arc::as_ref));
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
