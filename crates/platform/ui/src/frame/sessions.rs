//! Sessions, the roles of their users, and one-time links. Only digests are stored, so a leaked backup cannot be used
//! to sign in.

use std::sync::Arc;

use cresset_gateway::accounts::{Account, Accounts};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::{SignInMethod, derive_user_number};
use cresset_hub::tables::{Table, TableRows};
use cresset_policy::ClientKind;
use data_encoding::BASE64URL_NOPAD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Maximum number of sessions and links read in one scan.
const ENTRIES_MAX: usize = 20_000;
/// Maximum number of sessions, and of links, per account. Exceeding it evicts the oldest.
const PER_ACCOUNT_MAX: usize = 32;

/// What a secret is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretPurpose {
    /// A one-time sign-in link.
    Link,
    /// A session cookie.
    Session,
}

impl SecretPurpose {
    /// The secret's lifetime in seconds. A session covers a long work shift.
    pub const fn lifetime_s(self) -> u64 {
        match self {
            Self::Link => 10 * 60,
            Self::Session => 12 * 3_600,
        }
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Link => "link/",
            Self::Session => "session/",
        }
    }
}

/// 256 random bits.
#[derive(Clone)]
pub struct SessionSecret([u8; 32]);

impl SessionSecret {
    /// Generates a random secret.
    pub fn generate() -> Result<Self, ServiceError> {
        cresset_crypto::random_bytes().map(Self).map_err(ServiceError::internal)
    }

    /// Reads the output of [`Self::reveal`].
    pub fn parse(text: &str) -> Option<Self> {
        BASE64URL_NOPAD.decode(text.as_bytes()).ok()?.try_into().ok().map(Self)
    }

    /// The secret as text, for a cookie or a link.
    pub fn reveal(&self) -> String {
        BASE64URL_NOPAD.encode(&self.0)
    }

    /// Derives a value for the purpose named by `label`. The value does not reveal the secret.
    pub fn derive_for_label(&self, label: &str) -> String {
        BASE64URL_NOPAD.encode(&Sha256::new().chain_update(label).chain_update(self.0).finalize())
    }

    /// Checks that `value` was derived with `label`. Compares digests, to avoid a timing leak.
    pub fn verify_derived_value(&self, label: &str, value: &str) -> bool {
        Sha256::digest(self.derive_for_label(label)) == Sha256::digest(value)
    }
}

/// How somebody has signed in, which decides whom a two-person rule sees.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SignIn {
    /// The kind of proof.
    pub method: SignInMethod,
    /// For a link, the Unix user who made it.
    link_maker: u32,
}

impl SignIn {
    /// With a client certificate.
    pub const CERTIFICATE: Self = Self { method: SignInMethod::Certificate, link_maker: 0 };
    /// By OpenID Connect.
    pub const OIDC: Self = Self { method: SignInMethod::Oidc, link_maker: 0 };

    /// By a link that the Unix user `link_maker` has made.
    pub fn from_link(link_maker: u32) -> Self {
        Self { method: SignInMethod::Link, link_maker }
    }

    /// The user number under which a two-person rule counts and records the session. An operator can make a link for
    /// any account, so a link proves only that operator.
    pub fn identify_person(self, account: &AccountId) -> u32 {
        if self.method == SignInMethod::Link { self.link_maker } else { derive_user_number(account) }
    }
}

#[derive(Serialize, Deserialize)]
struct StoredSession {
    account: String,
    expires: u64,
    #[serde(flatten)]
    sign_in: SignIn,
}

/// All sessions and links of a hub. Every call blocks.
pub struct Sessions {
    entries: TableRows,
    accounts: Arc<Accounts>,
    hub: HubInfo,
    /// Two requests must not both redeem a link.
    redeeming: Mutex<()>,
}

impl Sessions {
    pub(super) fn new(context: &GatewayContext) -> Self {
        let accounts = context.accounts.clone();
        let hub = context.hub.clone();
        Self { entries: context.storage.open(Table::ConsoleSessions), accounts, hub, redeeming: Mutex::new(()) }
    }

    /// Issues a new session or sign-in link for an account. Only a digest of the secret is stored.
    pub fn issue_secret(
        &self,
        purpose: SecretPurpose,
        account: &AccountId,
        sign_in: SignIn,
    ) -> Result<SessionSecret, ServiceError> {
        let secret = SessionSecret::generate()?;
        let account = account.to_string();

        // Make room within the account's limit, by evicting the secrets that expire first.
        let existing = self.list_account_secrets_by_expiry(purpose, &account)?;
        let deletions = existing.into_iter().rev().skip(PER_ACCOUNT_MAX - 1).map(|(_, name)| (name, None));

        let entry = StoredSession { account, sign_in, expires: self.hub.now().0.saturating_add(purpose.lifetime_s()) };
        let insertion = (derive_storage_key(purpose, &secret), serde_json::to_vec(&entry).ok());
        self.entries.commit_changes(deletions.chain([insertion]))?;
        Ok(secret)
    }

    /// Lists the expiry and storage key of each of an account's secrets, earliest first.
    fn list_account_secrets_by_expiry(
        &self,
        purpose: SecretPurpose,
        account: &str,
    ) -> Result<Vec<(u64, String)>, ServiceError> {
        let mut secrets = Vec::new();
        for (name, bytes) in self.entries.read_range(purpose.prefix(), "", ENTRIES_MAX)? {
            if let Ok(entry) = serde_json::from_slice::<StoredSession>(&bytes)
                && entry.account == account
            {
                secrets.push((entry.expires, format!("{}{name}", purpose.prefix())));
            }
        }

        secrets.sort_unstable();
        Ok(secrets)
    }

    /// Looks up whose secret this is, and how they signed in. An expired secret, or one of a disabled account, is deleted.
    pub fn resolve_or_expire_secret(
        &self,
        purpose: SecretPurpose,
        secret: &SessionSecret,
    ) -> Result<Option<(Arc<Account>, SignIn)>, ServiceError> {
        let Some(stored) = self.entries.get(derive_storage_key(purpose, secret))? else { return Ok(None) };
        let account = self.resolve_valid_session(&stored);
        if account.is_none() {
            self.revoke_secret(purpose, secret)?;
        }
        Ok(account)
    }

    /// Consumes a one-time link, and returns its account and its maker.
    pub fn redeem_link(&self, link: &SessionSecret) -> Result<Option<(Arc<Account>, SignIn)>, ServiceError> {
        let _guard = self.redeeming.lock();
        let Some(found) = self.resolve_or_expire_secret(SecretPurpose::Link, link)? else { return Ok(None) };
        self.revoke_secret(SecretPurpose::Link, link)?;
        Ok(Some(found))
    }

    pub(super) fn revoke_secret(&self, purpose: SecretPurpose, secret: &SessionSecret) -> Result<(), ServiceError> {
        Ok(self.entries.commit(derive_storage_key(purpose, secret), None)?)
    }

    /// Deletes expired entries and those of disabled accounts, so that re-enabling an account does not revive its sessions.
    pub fn delete_expired_or_disabled_secrets(&self) -> Result<(), ServiceError> {
        let stored = self.entries.read_range("", "", ENTRIES_MAX)?.into_iter();
        let ended = stored.filter(|(_, entry)| self.resolve_valid_session(entry).is_none());
        Ok(self.entries.commit_removals(ended.map(|(name, _)| name))?)
    }

    fn resolve_valid_session(&self, stored: &[u8]) -> Option<(Arc<Account>, SignIn)> {
        let entry =
            serde_json::from_slice::<StoredSession>(stored).ok().filter(|entry| self.hub.now().0 < entry.expires)?;
        let account = self.accounts.snapshot().get(&AccountId::parse(&entry.account)?)?.clone();
        let is_allowed = account.is_enabled() && !self.hub.is_restore_unconfirmed();
        is_allowed.then_some((account, entry.sign_in))
    }
}

fn derive_storage_key(purpose: SecretPurpose, secret: &SessionSecret) -> String {
    format!("{}{}", purpose.prefix(), secret.derive_for_label("stored"))
}

cresset_protocol::states! {
    /// What an account may do in the console.
    Role {
        /// Sees the log, and no content.
        Auditor = "Auditor",
        /// A person of the hub's own organisation: sees every page, and the content that policy allows.
        Analyst = "Analyst",
        /// An analyst with permission to publish, who can also send and acknowledge alerts, and release and withdraw objects.
        Operator = "Operator",
    }
}

impl Role {
    /// `None` for systems, constituents and officers, who cannot sign in.
    pub fn from_account(account: &Account) -> Option<Self> {
        match account.kind {
            ClientKind::Person if account.publishes => Some(Self::Operator),
            ClientKind::Person => Some(Self::Analyst),
            ClientKind::Auditor => (!account.officer).then_some(Self::Auditor),
            ClientKind::Organisation | ClientKind::Constituent | ClientKind::Anyone => None,
        }
    }
}
