//! Account administration for operators.
//!
//! Assets are a constituent's networks, domains and products. They belong to the organisation and decide which victims
//! its accounts see. Only operators can change them, and accounts added by a constituent's administrator inherit them.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::membership::MembershipSnapshot;
use cresset_interop::assets::{Asset, Assets};
use cresset_interop::observable::Mailbox;
use cresset_messages::{Catalogues, LocaleError, resolve_time_zone};
use cresset_network::transport::spki_digest;
use cresset_policy::ClientKind;
use cresset_policy::input::Sector;
use cresset_protocol::ids::{GroupId, ObjectUuid, SECONDS_PER_DAY, SpkiDigest, UnixSeconds};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use super::account::{Account, AccountError, ApiKey, Result};
use super::recording::{record_account_change, remember_keys};
use super::{
    AccountIndex, AccountKey, AccountKind, AccountList, AccountOrganisation, AccountRequest, AccountRole,
    AccountSummary, Accounts, AssetLists, KeyScope, Organisation,
};
use crate::hub_info::HubInfo;

const KEY_DAYS_MAX: u64 = 730;
/// How long old keys stay valid after a rotation, so that nobody is locked out while the new one is deployed.
const OVERLAP_S: u64 = 14 * SECONDS_PER_DAY;

/// What to do with the assets of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AssetChange {
    Add,
    Remove,
    /// Replace all assets with the given ones.
    Replace,
    /// Remove all assets, so that the organisation sees no victims. The request must list no assets.
    Clear,
}

/// `POST /v1/accounts/assets`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AssetRequest {
    /// What to do.
    pub order: AssetChange,
    /// Hexadecimal id of any account of the organisation.
    pub account: String,
    /// The assets, not necessarily in canonical form.
    #[serde(default)]
    pub assets: AssetLists,
}

/// The assets of an account's organisation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrganisationAssets {
    /// The organisation's name.
    pub organisation: String,
    /// How many accounts share the assets.
    pub accounts: usize,
    /// Whether the account has a need to know. Without one, the baseline policy hides all victim data from it.
    pub need_to_know: bool,
    /// The entries in canonical form.
    pub assets: AssetLists,
}

/// Adds, changes and lists accounts.
pub struct AccountAdmin {
    pub(super) accounts: Arc<Accounts>,
    pub(super) hub: HubInfo,
}

impl AccountAdmin {
    /// Creates the service. `hub` supplies the time and the names of sharing groups.
    pub fn new(accounts: Arc<Accounts>, hub: HubInfo) -> Self {
        Self { accounts, hub }
    }

    /// Adds, changes or removes one account, and logs that the operator with Unix user id `uid` did so.
    ///
    /// Returns the account's summary, and its new API key if one was generated.
    pub fn apply_and_log_account_change(&self, uid: u32, mut request: AccountRequest) -> Result<AccountList> {
        let command = request.command();
        let before = self.accounts.snapshot();
        let mut target = None;
        if let Some(name) = request.target_mut() {
            let account = before.find_by_name_or_id(name)?;
            *name = account.id.to_string();
            remember_keys(&self.hub, [account]);
            target = Some(account);
        }

        let changed = self.apply_account_change(request);
        if let (Err(AccountError::RevokedInMemory(_)), Some(account)) = (&changed, target) {
            record_account_change(&self.hub, uid, &format!("{command}, at first only in memory:"), account);
        }
        let (action, account, key) = changed?;
        tracing::info!(account = %account.id, uid, "an account was {action}");
        record_account_change(&self.hub, uid, command, &account);

        // Only the key's digest is stored, so this response is the one chance to read the key.
        let accounts = vec![summarise_account(&account, &self.hub.membership())];
        Ok(AccountList { accounts, key: key.map(|key| key.expose_plaintext().to_owned()), total: None })
    }

    /// Returns the wording for the service log, the affected account, and any new key.
    fn apply_account_change(&self, request: AccountRequest) -> Result<(&'static str, Account, Option<ApiKey>)> {
        let accounts = &self.accounts;
        let now = self.hub.now();
        check_requested_rights(&request)?;

        Ok(match request {
            AccountRequest::Add {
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
                alerts,
                assistant,
                arrival_times,
                stix_version,
                language,
                time_zone,
                subject,
                read_only,
                days,
            } => {
                // The account starts with one API key: `key` is the secret for the user, and `entry` is what we
                // store.
                let (key, entry) = generate_key(now, compute_key_expiry(now, days)?, to_key_scope(read_only))?;
                let organisation = resolve_organisation(organisation, kind, &accounts.snapshot())?;
                let locale = LocaleChoice::resolve(&accounts.catalogues(), language.as_deref(), time_zone.as_deref())?;

                let account = Account {
                    cleared,
                    need_to_know,
                    groups: self.resolve_group_ids(&groups)?,
                    keys: vec![entry],
                    certificate: certificate.as_deref().map(hash_certificate_key).transpose()?,
                    publishes,
                    contributes,
                    administers,
                    alerts: alerts.then_some(true),
                    subject,
                    assistant,
                    arrival_times,
                    stix_version,
                    language: locale.language,
                    time_zone: locale.time_zone,
                    ..Account::new(AccountId::generate()?, &name, organisation, to_client_kind(kind), now)
                };
                ("added", accounts.add(account)?, Some(key))
            }

            // Rotate the key. The old keys stay valid for a grace period, unless `at_once` is set.
            AccountRequest::Key { account, days, at_once, read_only } => {
                let id = parse_account_id(&account)?;
                let (key, entry) = generate_key(now, compute_key_expiry(now, days)?, to_key_scope(read_only))?;
                let changed =
                    accounts.update_account(&id, |account| add_key_and_expire_old(account, entry, now, at_once))?;
                ("given a new key", changed, Some(key))
            }
            AccountRequest::Grant { account, role: AccountRole::Alerts } => {
                ("given the alert role", self.set_alert_role(&account, true)?, None)
            }
            AccountRequest::Revoke { account, role: AccountRole::Alerts } => {
                ("stripped of the alert role", self.set_alert_role(&account, false)?, None)
            }
            AccountRequest::Email { account, email } => {
                let email = email.as_deref().map(parse_email_address).transpose()?;
                ("given another e-mail address", self.update(&account, |account| account.email = email)?, None)
            }
            AccountRequest::Locale { account, language, time_zone, clear } => {
                let locale = LocaleChoice::resolve(&accounts.catalogues(), language.as_deref(), time_zone.as_deref())?;
                let changed = self.update(&account, |account| locale.apply_to(account, clear))?;
                ("given another language or time zone", changed, None)
            }
            AccountRequest::Disable { account } => {
                ("disabled", self.update(&account, |account| account.disable(now))?, None)
            }
            AccountRequest::Enable { account } => {
                ("enabled", self.update(&account, |account| account.disabled = None)?, None)
            }
            AccountRequest::Remove { account } => ("removed", accounts.remove(&parse_account_id(&account)?)?, None),
        })
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut Account)) -> Result<Account> {
        self.accounts.update_account(&parse_account_id(id)?, change)
    }

    fn set_alert_role(&self, account: &str, is_granted: bool) -> Result<Account> {
        let id = parse_account_id(account)?;
        check_alert_role_allowed(self.accounts.snapshot().get(&id).ok_or(AccountError::NotFound)?.kind)?;
        self.accounts.update_account(&id, |account| account.alerts = Some(is_granted))
    }

    pub(super) fn resolve_group_ids(&self, names: &[String]) -> Result<BTreeSet<GroupId>> {
        let snapshot = self.hub.membership();
        let find = |name: &String| {
            let group = snapshot.groups.values().find(|group| group.name == *name || group.id.to_string() == *name);
            group.map(|group| group.id).ok_or_else(|| AccountError::UnknownGroup(name.clone()))
        };
        names.iter().map(find).collect()
    }

    /// The assets of the organisation of the account with this hexadecimal id.
    pub fn describe_organisation_assets(&self, account: &str) -> Result<OrganisationAssets, AccountError> {
        describe_assets(&self.accounts.snapshot(), account)
    }

    /// Changes an organisation's assets on behalf of the operator with this Unix user id. This call blocks.
    pub fn change_assets(&self, uid: u32, request: &AssetRequest) -> Result<OrganisationAssets, AccountError> {
        let given = request.assets.parse()?;
        let answer = self.accounts.run_transaction(|edit| {
            let account = find_constituent(edit.index(), &request.account)?;
            let organisation = account.organisation.uuid;
            let assets = apply_asset_change(account.assets.as_deref(), request.order, given)?;
            edit.set_assets(organisation, assets)?;
            describe_assets(edit.index(), &request.account)
        })?;
        tracing::info!(account = request.account, uid, "the assets of an account's organisation were changed");

        if let Ok(account) = self.accounts.snapshot().find_by_name_or_id(&request.account) {
            record_account_change(&self.hub, uid, "assets", account);
        }
        Ok(answer)
    }
}

/// Refuses a request to add an account with rights that its kind may not have. All other requests pass.
///
/// An operator chooses the kind and each right separately, so they can contradict each other: an auditor who may
/// publish, for example. The first contradiction is returned as the error.
fn check_requested_rights(request: &AccountRequest) -> Result<()> {
    let AccountRequest::Add {
        kind,
        cleared,
        need_to_know,
        ref groups,
        publishes,
        contributes,
        administers,
        alerts,
        assistant,
        ..
    } = *request
    else {
        return Ok(());
    };

    // A constituent is an outside organisation that this hub serves.
    if administers && kind != AccountKind::Constituent {
        return Err(AccountError::invalid(
            "only constituents can have an administrator: operators manage the accounts of the hub's own organisation",
        ));
    }

    // Auditors oversee the exchange. They neither write content, nor get the
    // rights that unlock restricted content: clearance, need to know, and sharing groups.
    let has_content_rights = publishes || contributes || cleared || need_to_know || !groups.is_empty();
    if kind == AccountKind::Officer {
        return Err(AccountError::invalid("officers need no account: cresset-pki uses the issuing service"));
    }
    if kind == AccountKind::Auditor && has_content_rights {
        return Err(AccountError::invalid(
            "an auditor reads the access log and no content: give the account no other rights",
        ));
    }

    // Constituents may contribute documents, but only the hub's own organisation publishes them.
    if publishes && kind == AccountKind::Constituent {
        return Err(AccountError::ConstituentPublishes);
    }

    // An AI assistant reads on behalf of an organisation. It must not write, administer or hold a clearance.
    let is_system = matches!(kind, AccountKind::Organisation | AccountKind::Constituent);
    if assistant && (!is_system || cleared || publishes || contributes || administers || alerts) {
        return Err(AccountError::invalid(
            "an assistant only reads: give it the kind `organisation` or `constituent`, and no other permissions",
        ));
    }

    // Only the hub's own people and systems may have the alert role.
    if alerts {
        check_alert_role_allowed(to_client_kind(kind))?;
    }
    Ok(())
}

fn check_alert_role_allowed(kind: ClientKind) -> Result<()> {
    let message = "only people and systems of the hub's own organisation can have the alert role";
    if kind.is_own() { Ok(()) } else { Err(AccountError::invalid(message)) }
}

pub(super) const fn to_key_scope(read_only: bool) -> KeyScope {
    if read_only { KeyScope::Read } else { KeyScope::Full }
}

/// Adds a key; the old ones expire at once or after the overlap.
pub(super) fn add_key_and_expire_old(account: &mut Account, key: AccountKey, now: UnixSeconds, at_once: bool) {
    let others_end = if at_once { now } else { UnixSeconds(now.0.saturating_add(OVERLAP_S)) };
    account.keys.iter_mut().for_each(|key| key.expires = key.expires.min(others_end));
    account.keys.retain(|key| now < key.expires);
    account.keys.push(key);
}

pub(super) fn generate_key_with_lifetime(now: UnixSeconds, days: u64, scope: KeyScope) -> Result<(ApiKey, AccountKey)> {
    generate_key(now, compute_key_expiry(now, days)?, scope)
}

fn generate_key(now: UnixSeconds, expires: UnixSeconds, scope: KeyScope) -> Result<(ApiKey, AccountKey)> {
    let key = ApiKey::generate()?;
    let entry = AccountKey { digest: key.digest(), created: now, expires, scope };
    Ok((key, entry))
}

pub(super) fn compute_key_expiry(now: UnixSeconds, days: u64) -> Result<UnixSeconds> {
    if !(1..=KEY_DAYS_MAX).contains(&days) {
        return Err(AccountError::invalid(format!("a key's lifetime must be 1 to {KEY_DAYS_MAX} days")));
    }
    Ok(UnixSeconds(now.0.saturating_add(days * SECONDS_PER_DAY)))
}

/// Returns the address in canonical form. Accepts a display name, as in `Grid SOC <soc@grid.example>`.
pub(super) fn parse_email_address(text: &str) -> Result<String> {
    let named = text.trim().strip_suffix('>').and_then(|rest| rest.split_once('<'));
    let mailbox = Mailbox::read(named.map_or(text, |(_, address)| address).trim());
    let invalid = || AccountError::invalid(format!("`{}` is not one e-mail address", text.escape_debug()));
    mailbox.map(|mailbox| mailbox.to_string()).ok_or_else(invalid)
}

pub(super) fn parse_organisation_uuid(text: &str) -> Result<ObjectUuid> {
    ObjectUuid::parse_hyphenated(text)
        .map_err(|_| AccountError::invalid(format!("`{}` is not a UUID", text.escape_debug())))
}

pub(super) fn parse_sector(name: &str) -> Result<Sector> {
    Sector::from_name(name).ok_or_else(|| {
        let name = name.escape_debug();
        let known = Sector::NAMES.join(", ");
        AccountError::invalid(format!("unknown sector `{name}`: expected one of {known}"))
    })
}

pub(super) fn parse_account_id(text: &str) -> Result<AccountId> {
    AccountId::parse(text).ok_or(AccountError::NotFound)
}

fn resolve_organisation(request: AccountOrganisation, kind: AccountKind, known: &AccountIndex) -> Result<Organisation> {
    let is_served = |kind: AccountKind| kind == AccountKind::Constituent;
    let is_colleague = |account: &&Arc<Account>| {
        account.organisation.name == request.name && is_served(account_kind(account)) == is_served(kind)
    };
    let uuid = match &request.uuid {
        Some(text) => parse_organisation_uuid(text)?,
        // Colleagues share their drafts, so the same name means the same organisation.
        None => match known.all().find(is_colleague) {
            Some(colleague) => colleague.organisation.uuid,
            None => ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
        },
    };
    let sector = request.sector.as_deref().map(parse_sector).transpose()?;
    Ok(Organisation { uuid, name: request.name, sector, public_body: request.public_body })
}

fn hash_certificate_key(pem: &str) -> Result<SpkiDigest> {
    let unusable = || AccountError::invalid("the client certificate is not a certificate in PEM");
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| unusable())?;
    spki_digest(&certificate).map_err(|_| unusable())
}

fn to_client_kind(kind: AccountKind) -> ClientKind {
    match kind {
        AccountKind::Organisation => ClientKind::Organisation,
        AccountKind::Person => ClientKind::Person,
        AccountKind::Constituent => ClientKind::Constituent,
        AccountKind::Auditor | AccountKind::Officer => ClientKind::Auditor,
    }
}

pub(super) fn account_kind(account: &Account) -> AccountKind {
    match account.kind {
        ClientKind::Organisation => AccountKind::Organisation,
        ClientKind::Person => AccountKind::Person,
        ClientKind::Constituent | ClientKind::Anyone => AccountKind::Constituent,
        ClientKind::Auditor if account.officer => AccountKind::Officer,
        ClientKind::Auditor => AccountKind::Auditor,
    }
}

/// Converts a stored account into the form that API responses show.
///
/// Credentials are left out: the summary only says when each API key expires, and whether there is a client
/// certificate. `snapshot` supplies the names of the sharing groups, which the account stores by id.
pub(super) fn summarise_account(account: &Account, snapshot: &MembershipSnapshot) -> AccountSummary {
    // A group that the hub has left has no name here, so it is shown by id.
    let group_name = |id: &GroupId| match snapshot.groups.get(id) {
        Some(group) => group.name.clone(),
        None => id.to_string(),
    };

    let organisation = &account.organisation;
    AccountSummary {
        id: account.id.to_string(),
        name: account.name.clone(),
        kind: account_kind(account),
        organisation: AccountOrganisation {
            name: organisation.name.clone(),
            uuid: Some(organisation.uuid.hyphenated()),
            sector: organisation.sector.map(|sector| sector.name().to_owned()),
            public_body: organisation.public_body,
        },
        cleared: account.cleared,
        need_to_know: account.need_to_know,
        groups: account.groups.iter().map(group_name).collect(),
        keys_end: account.keys.iter().map(|key| key.expires.0).collect(),
        certificate: account.certificate.is_some(),
        publishes: account.publishes,
        contributes: account.contributes,
        administers: account.administers,
        alerts: account.handles_alerts(),
        assistant: account.assistant,
        arrival_times: account.has_arrival_times(),
        stix_version: account.stix_version,
        language: account.language.clone(),
        time_zone: account.time_zone.clone(),
        subject: account.subject.clone(),
        disabled: account.disabled.map(|since| since.0),
        email: account.email.clone(),

        // Only the number of the organisation's registered networks, domains and products.
        assets: account.assets.as_ref().map(|assets| assets.entries().len()),
        last_use: None,
        last_refused: None,
    }
}

/// A language that the hub has and a known time zone, each in its canonical spelling.
struct LocaleChoice {
    pub(super) language: Option<String>,
    pub(super) time_zone: Option<String>,
}

impl LocaleChoice {
    fn resolve(catalogues: &Catalogues, language: Option<&str>, time_zone: Option<&str>) -> Result<Self> {
        let invalid = |error: LocaleError| AccountError::invalid(error.to_string());
        Ok(Self {
            language: language.map(|tag| catalogues.resolve_language(tag)).transpose().map_err(invalid)?,
            time_zone: time_zone.map(resolve_time_zone).transpose().map_err(invalid)?,
        })
    }

    /// Sets what was chosen. What was not is removed if `clears` is set, and otherwise kept.
    pub(super) fn apply_to(self, account: &mut Account, clears: bool) {
        if clears || self.language.is_some() {
            account.language = self.language;
        }
        if clears || self.time_zone.is_some() {
            account.time_zone = self.time_zone;
        }
    }
}

/// Returns an organisation's assets (networks, domains and products) after applying `change` with the `given` ones.
fn apply_asset_change(
    old: Option<&Assets>,
    change: AssetChange,
    given: BTreeSet<Asset>,
) -> Result<Assets, AccountError> {
    let existing = old.map_or_default(Assets::entries).iter().cloned();

    match change {
        // Clearing takes no list, and every other change needs one.
        AssetChange::Clear if given.is_empty() => Ok(Assets::default()),
        AssetChange::Clear => Err(AccountError::invalid("a request to clear the assets must not list any")),
        _ if given.is_empty() => Err(AccountError::invalid("no network, domain or product is given")),
        AssetChange::Add => Ok(existing.chain(given).collect()),
        AssetChange::Replace => Ok(given.into_iter().collect()),
        AssetChange::Remove => {
            // Fail on an asset that is not registered, so that a typing error does not pass for a removal.
            if let Some(unknown) = given.iter().find(|asset| !old.is_some_and(|old| old.has(asset))) {
                let kind = unknown.kind().name();
                let message = format!("the {kind} `{unknown}` is not registered: name an entry as it is listed");
                return Err(AccountError::invalid(message));
            }
            Ok(existing.filter(|asset| !given.contains(asset)).collect())
        }
    }
}

fn find_constituent<'i>(index: &'i AccountIndex, name_or_id: &str) -> Result<&'i Account, AccountError> {
    let account = index.find_by_name_or_id(name_or_id)?;
    if !account.is_constituent() {
        return Err(AccountError::invalid("only constituents have assets: give the id of a constituent's account"));
    }
    Ok(account)
}

fn describe_assets(index: &AccountIndex, id: &str) -> Result<OrganisationAssets, AccountError> {
    let account = find_constituent(index, id)?;
    Ok(OrganisationAssets {
        organisation: account.organisation.name.clone(),
        accounts: index.organisation_accounts(account.organisation.uuid).filter(|other| other.is_constituent()).count(),
        need_to_know: account.need_to_know,
        assets: AssetLists::from_assets(account.assets.as_deref()),
    })
}
