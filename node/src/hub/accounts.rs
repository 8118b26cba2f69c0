//! Who may call the national side: what operators order about accounts.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::membership::Snapshot;
use cresset_network::transport::spki_digest;
use cresset_policy::ClientKind;
use cresset_policy::input::Sector;
use cresset_protocol::ids::{GroupId, ObjectUuid, SpkiDigest, UnixSeconds};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::Hub;
use crate::api::national::{AccountKind, AccountLine, AccountOrder, AccountOrganisation, AccountsAnswer};
use crate::api::socket::Caller;
use crate::national::account::{Account, AccountKey, KeyScope, Organisation};
use crate::national::accounts::{Accounts, AccountsError, Book};
use crate::national::api_key::ApiKey;

const DAY_S: u64 = 86_400;
/// Longest life of a key.
const KEY_DAYS_MAX: u64 = 730;
/// How long the keys before a new one still count, so that nobody is locked out while it is put in place.
const OVERLAP_S: u64 = 14 * DAY_S;

impl Hub {
    /// Every account.
    pub(crate) fn accounts(&self, accounts: &Accounts) -> AccountsAnswer {
        let snapshot = self.parts.membership.snapshot();
        let lines = accounts.book().all().map(|account| line(account, &snapshot)).collect();
        AccountsAnswer { accounts: lines, key: None }
    }

    /// Adds or changes an account.
    pub(crate) fn order_account(
        &self,
        accounts: &Accounts,
        caller: Caller,
        order: AccountOrder,
    ) -> Result<AccountsAnswer, ServiceError> {
        let uid = caller.person()?;
        let now = self.parts.log.now();
        let (words, account, key) = match order {
            AccountOrder::Add {
                name,
                kind,
                organisation,
                cleared,
                need_to_know,
                groups,
                certificate,
                publishes,
                contributes,
                administers,
                subject,
                read_only,
                days,
            } => {
                if administers && kind != AccountKind::Constituent {
                    return Err(ServiceError::usage(
                        "accounts of the hub's own organisation are for its operators to manage",
                    ));
                }
                if kind == AccountKind::Auditor
                    && (publishes || contributes || cleared || need_to_know || !groups.is_empty())
                {
                    return Err(ServiceError::usage(
                        "an auditor reads the access log and no content: give the account no other rights",
                    ));
                }
                if publishes && kind == AccountKind::Constituent {
                    return Err(ServiceError::usage("only accounts of the hub's own organisation can publish")
                        .hint("with --contributes it hands in events that you publish: `cresset contribution list`"));
                }
                let (key, entry) = new_key(now, days, scope(read_only))?;
                let account = Account {
                    id: AccountId::generate()
                        .map_err(|_| ServiceError::internal("this machine gives no randomness"))?,
                    name,
                    organisation: organisation_of(organisation, kind, &accounts.book())?,
                    kind: client_kind(kind),
                    cleared,
                    need_to_know,
                    groups: self.group_ids(&groups)?,
                    keys: vec![entry],
                    certificate: certificate.as_deref().map(certificate_key).transpose()?,
                    created: now,
                    disabled: None,
                    publishes,
                    contributes,
                    administers,
                    subject,
                };
                accounts.add(account.clone())?;
                ("added", account, Some(key))
            }
            AccountOrder::Key { account, days, at_once, read_only } => {
                let (key, entry) = new_key(now, days, scope(read_only))?;
                let change = |account: &mut Account| replace_keys(account, entry, now, at_once);
                ("given a new key", accounts.change(&account_id(&account)?, change)?, Some(key))
            }
            AccountOrder::Disable { account } => {
                let change = |account: &mut Account| account.disabled = account.disabled.or(Some(now));
                ("disabled", accounts.change(&account_id(&account)?, change)?, None)
            }
            AccountOrder::Enable { account } => {
                ("enabled", accounts.change(&account_id(&account)?, |account| account.disabled = None)?, None)
            }
            AccountOrder::Remove { account } => ("removed", accounts.remove(&account_id(&account)?)?, None),
        };
        tracing::info!(account = %account.id, uid, "an account of the national side was {words}");
        let accounts = vec![line(&account, &self.parts.membership.snapshot())];
        Ok(AccountsAnswer { accounts, key: key.map(|key| key.reveal().to_owned()) })
    }

    pub(super) fn group_ids(&self, names: &[String]) -> Result<BTreeSet<GroupId>, ServiceError> {
        let snapshot = self.parts.membership.snapshot();
        let find = |name: &String| {
            let group = snapshot.groups.values().find(|group| group.name == *name || group.id.to_string() == *name);
            group.map(|group| group.id).ok_or_else(|| {
                ServiceError::usage(format!("this hub is in no sharing group `{name}`"))
                    .hint("`cresset status` lists its groups")
            })
        };
        names.iter().map(find).collect()
    }
}

pub(super) const fn scope(read_only: bool) -> KeyScope {
    if read_only { KeyScope::Read } else { KeyScope::Full }
}

/// Gives an account a key; those before it end, at once or in time.
pub(super) fn replace_keys(account: &mut Account, key: AccountKey, now: UnixSeconds, at_once: bool) {
    let others_end = if at_once { now } else { UnixSeconds(now.0.saturating_add(OVERLAP_S)) };
    account.keys.iter_mut().for_each(|key| key.expires = key.expires.min(others_end));
    account.keys.retain(|key| now < key.expires);
    account.keys.push(key);
}

pub(super) fn new_key(now: UnixSeconds, days: u64, scope: KeyScope) -> Result<(ApiKey, AccountKey), ServiceError> {
    if !(1..=KEY_DAYS_MAX).contains(&days) {
        return Err(ServiceError::usage(format!("a key lives 1 to {KEY_DAYS_MAX} days")));
    }
    let key = ApiKey::generate().map_err(|_| ServiceError::internal("this machine gives no randomness"))?;
    let expires = UnixSeconds(now.0.saturating_add(days * DAY_S));
    let entry = AccountKey { digest: key.digest(), created: now, expires, scope };
    Ok((key, entry))
}

pub(super) fn account_id(text: &str) -> Result<AccountId, ServiceError> {
    let unknown = || ServiceError::not_found("that account").hint("`cresset account list` shows their ids");
    AccountId::parse(text).ok_or_else(unknown)
}

fn organisation_of(order: AccountOrganisation, kind: AccountKind, known: &Book) -> Result<Organisation, ServiceError> {
    let is_served = |kind: AccountKind| kind == AccountKind::Constituent;
    let is_colleague = |account: &&Arc<Account>| {
        account.organisation.name == order.name && is_served(account_kind(account.kind)) == is_served(kind)
    };
    let uuid = match &order.uuid {
        Some(text) => {
            ObjectUuid::parse_hyphenated(text).map_err(|_| ServiceError::usage(format!("`{text}` is no UUID")))?
        }
        // Colleagues share their drafts: one name is one organisation.
        None => match known.all().find(is_colleague) {
            Some(colleague) => colleague.organisation.uuid,
            None => ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
        },
    };
    let sector = |name: &String| {
        let known = || Sector::NAMES.join(", ");
        Sector::from_name(name).ok_or_else(|| ServiceError::usage(format!("`{name}` is no sector: {}", known())))
    };
    let sector = order.sector.as_ref().map(sector).transpose()?;
    Ok(Organisation { uuid, name: order.name, sector, public_body: order.public_body })
}

fn certificate_key(pem: &str) -> Result<SpkiDigest, ServiceError> {
    let unusable = || ServiceError::usage("the client certificate is no certificate in PEM");
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| unusable())?;
    spki_digest(&certificate).map_err(|_| unusable())
}

fn client_kind(kind: AccountKind) -> ClientKind {
    match kind {
        AccountKind::Organisation => ClientKind::Organisation,
        AccountKind::Person => ClientKind::Person,
        AccountKind::Constituent => ClientKind::Constituent,
        AccountKind::Auditor => ClientKind::Auditor,
    }
}

fn account_kind(kind: ClientKind) -> AccountKind {
    match kind {
        ClientKind::Organisation => AccountKind::Organisation,
        ClientKind::Person => AccountKind::Person,
        ClientKind::Constituent | ClientKind::Anyone => AccountKind::Constituent,
        ClientKind::Auditor => AccountKind::Auditor,
    }
}

pub(super) fn line(account: &Account, snapshot: &Snapshot) -> AccountLine {
    let group = |id: &GroupId| snapshot.groups.get(id).map_or_else(|| id.to_string(), |group| group.name.clone());
    let organisation = &account.organisation;
    AccountLine {
        id: account.id.to_string(),
        name: account.name.clone(),
        kind: account_kind(account.kind),
        organisation: AccountOrganisation {
            name: organisation.name.clone(),
            uuid: Some(organisation.uuid.hyphenated()),
            sector: organisation.sector.map(|sector| sector.name().to_owned()),
            public_body: organisation.public_body,
        },
        cleared: account.cleared,
        need_to_know: account.need_to_know,
        groups: account.groups.iter().map(group).collect(),
        keys_end: account.keys.iter().map(|key| key.expires.0).collect(),
        certificate: account.certificate.is_some(),
        publishes: account.publishes,
        contributes: account.contributes,
        administers: account.administers,
        subject: account.subject.clone(),
        disabled: account.disabled.map(|since| since.0),
    }
}

impl From<AccountsError> for ServiceError {
    fn from(error: AccountsError) -> Self {
        match error {
            AccountsError::Unknown => account_id("").err().unwrap_or_else(|| Self::not_found("that account")),
            AccountsError::DataDir(error) => Self::internal(error.to_string()),
            other => Self::usage(other.to_string()),
        }
    }
}
