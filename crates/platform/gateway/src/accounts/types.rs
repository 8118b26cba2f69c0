//! Requests and responses about accounts, for the control API and HTTPS.

use std::collections::BTreeSet;
use std::ops::Not;

use cresset_interop::assets::{Asset, AssetKind, Assets};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{AccountError, StixVersion};

/// The kind of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum AccountKind {
    /// A system of the hub's own organisation, for example its MISP.
    Organisation,
    /// A person of the hub's own organisation.
    Person,
    /// An organisation that the hub serves, such as a national SOC, an ISAC or an operator.
    Constituent,
    /// A person who may read the access log, but no content.
    Auditor,
    /// An officer's account from a release up to 0.5.0. It can do nothing, and can be removed.
    #[value(hide = true)]
    Officer,
}

/// A role that an operator grants and revokes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum AccountRole {
    /// Acknowledge alerts; with the right to publish, also clear and relay them.
    Alerts,
}

/// `POST /v1/accounts`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AccountRequest {
    /// Add an account, with its first key.
    Add {
        /// Name of the person or system.
        name: String,
        kind: AccountKind,
        organisation: AccountOrganisation,
        /// May read TLP:RED.
        cleared: bool,
        /// Has a need to know of TLP:AMBER.
        need_to_know: bool,
        /// Sharing groups by name or hexadecimal id.
        groups: Vec<String>,
        /// Client certificate in PEM.
        certificate: Option<String>,
        /// Its submissions are published without review; own organisation only.
        publishes: bool,
        /// It may submit events for an operator to review.
        contributes: bool,
        /// It manages the accounts of its organisation; constituents only.
        #[serde(default)]
        administers: bool,
        /// Grants the alert role, which people have by default; own organisation only.
        #[serde(default)]
        alerts: bool,
        /// The account is for an AI assistant, and may call only the MCP endpoint.
        #[serde(default, skip_serializing_if = "Not::not")]
        assistant: bool,
        /// MISP's `timestamp` is the time of arrival at this hub.
        #[serde(default, skip_serializing_if = "Not::not")]
        arrival_times: bool,
        /// The version in which TAXII serves all STIX objects.
        #[serde(skip_serializing_if = "Option::is_none")]
        stix_version: Option<StixVersion>,
        /// Its language, as a tag such as `de`.
        #[serde(skip_serializing_if = "Option::is_none")]
        language: Option<String>,
        /// Its time zone, such as `Europe/Vienna`.
        #[serde(skip_serializing_if = "Option::is_none")]
        time_zone: Option<String>,
        /// Its subject at the identity provider in `[national.oidc]`.
        subject: Option<String>,
        /// The key is read-only.
        #[serde(default)]
        read_only: bool,
        /// Lifetime of the key in days.
        days: u64,
    },
    /// Create a new key for an account.
    Key {
        /// Name or hexadecimal id.
        account: String,
        /// Lifetime of the key in days.
        days: u64,
        /// Revoke its other keys now, not in two weeks.
        at_once: bool,
        /// The new key is read-only.
        #[serde(default)]
        read_only: bool,
    },
    /// Grant a role to an account.
    Grant {
        /// Name or hexadecimal id.
        account: String,
        /// The role to grant.
        role: AccountRole,
    },
    /// Revoke a role from an account.
    Revoke {
        /// Name or hexadecimal id.
        account: String,
        /// The role to revoke.
        role: AccountRole,
    },
    /// Set an account's notification address.
    Email {
        /// Name or hexadecimal id.
        account: String,
        /// The address; `None` removes it.
        email: Option<String>,
    },
    /// Set an account's language or time zone.
    Locale {
        /// Name or hexadecimal id.
        account: String,
        /// Its language, as a tag such as `de`.
        #[serde(skip_serializing_if = "Option::is_none")]
        language: Option<String>,
        /// Its time zone, such as `Europe/Vienna`.
        #[serde(skip_serializing_if = "Option::is_none")]
        time_zone: Option<String>,
        /// Remove what is not given, instead of keeping it.
        #[serde(default)]
        clear: bool,
    },
    Disable {
        /// Name or hexadecimal id.
        account: String,
    },
    /// Re-enable an account.
    Enable {
        /// Name or hexadecimal id.
        account: String,
    },
    /// Remove an account with its name and keys.
    Remove {
        /// Name or hexadecimal id.
        account: String,
    },
}

impl AccountRequest {
    /// The subcommand of `cresset account` that sends it.
    pub(super) const fn command(&self) -> &'static str {
        match self {
            Self::Add { .. } => "add",
            Self::Key { at_once: false, .. } => "key",
            Self::Key { at_once: true, .. } => "key --at-once",
            Self::Grant { .. } => "grant",
            Self::Revoke { .. } => "revoke",
            Self::Email { .. } => "email",
            Self::Locale { .. } => "locale",
            Self::Disable { .. } => "disable",
            Self::Enable { .. } => "enable",
            Self::Remove { .. } => "remove",
        }
    }

    /// The name or id of the account that it changes; `None` if it adds one.
    pub(super) fn target_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Add { .. } => None,
            Self::Key { account, .. }
            | Self::Grant { account, .. }
            | Self::Revoke { account, .. }
            | Self::Email { account, .. }
            | Self::Locale { account, .. }
            | Self::Disable { account }
            | Self::Enable { account }
            | Self::Remove { account } => Some(account),
        }
    }
}

/// A new account in the administrator's organisation.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ColleagueOrder)]
pub(crate) struct DelegatedAccountRequest {
    /// Name of the person or system.
    pub(crate) name: String,
    /// Has a need to know of TLP:AMBER.
    #[serde(default)]
    pub(crate) need_to_know: bool,
    /// Sharing groups by name or hexadecimal id.
    #[serde(default)]
    pub(crate) groups: Vec<String>,
    /// May submit events for an operator to review.
    #[serde(default)]
    pub(crate) contributes: bool,
    /// MISP's `timestamp` is the time of arrival at this hub.
    #[serde(default)]
    pub(crate) arrival_times: bool,
    /// The version in which TAXII serves all STIX objects.
    pub(crate) stix_version: Option<StixVersion>,
    /// The key is read-only.
    #[serde(default)]
    pub(crate) read_only: bool,
    /// Lifetime of the key in days.
    #[serde(default = "default_key_days")]
    pub(crate) days: u64,
}

/// A new key.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = KeyOrder)]
pub(crate) struct KeyRequest {
    /// Revoke the other keys now, not in two weeks.
    #[serde(default)]
    pub(crate) at_once: bool,
    /// The key is read-only.
    #[serde(default)]
    pub(crate) read_only: bool,
    /// Lifetime of the key in days.
    #[serde(default = "default_key_days")]
    pub(crate) days: u64,
}

/// Paging parameters. Accounts are sorted by id, because sorting by name would leak information about names to auditors.
#[derive(Clone, Copy, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct AccountPage {
    /// Accounts to skip.
    pub(crate) offset: Option<usize>,
    /// Maximum number of accounts to list; all by default.
    pub(crate) limit: Option<usize>,
}

fn default_key_days() -> u64 {
    365
}

/// The organisation of an account.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccountOrganisation {
    /// Its name.
    pub name: String,
    /// Its UUID; generated if absent.
    pub uuid: Option<String>,
    /// Its sector under NIS2.
    pub sector: Option<String>,
    /// Whether it is a public body.
    pub public_body: bool,
}

/// A list of accounts, or the one that a request changed.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AccountsAnswer)]
pub struct AccountList {
    /// The accounts.
    pub accounts: Vec<AccountSummary>,
    /// A new key. It is shown only this once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The total number of matches, if a page was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<usize>,
}

/// One account.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AccountLine)]
pub struct AccountSummary {
    /// The pseudonymous id that identifies the account in logs.
    pub id: String,
    /// Name of the person or system.
    pub name: String,
    /// Its kind.
    pub kind: AccountKind,
    /// Its organisation.
    pub organisation: AccountOrganisation,
    /// May read TLP:RED.
    pub cleared: bool,
    /// Has a need to know of TLP:AMBER.
    pub need_to_know: bool,
    /// Sharing groups by name.
    pub groups: BTreeSet<String>,
    /// When its keys expire, in POSIX seconds.
    pub keys_end: Vec<u64>,
    /// Whether it has a client certificate.
    pub certificate: bool,
    /// Whether its submissions are published without review.
    pub publishes: bool,
    /// Whether it may submit events for an operator to review.
    #[serde(default)]
    pub contributes: bool,
    /// Whether it manages the accounts of its organisation.
    #[serde(default)]
    pub administers: bool,
    /// Whether it has the alert role.
    #[serde(default)]
    pub alerts: bool,
    /// Whether the account is for an AI assistant, and may call only the MCP endpoint.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub assistant: bool,
    /// MISP's `timestamp` is the time of arrival at this hub.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub arrival_times: bool,
    /// The version in which TAXII serves all STIX objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stix_version: Option<StixVersion>,
    /// Its language, as a tag such as `de`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// Its time zone, such as `Europe/Vienna`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Its subject at the identity provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// When it was disabled, in POSIX seconds.
    pub disabled: Option<u64>,
    /// The address for notifications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// How many assets its organisation has, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assets: Option<usize>,
    /// Its last request; only in the operators' list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_use: Option<LastUse>,
    /// The last request with a credential of it that was no longer valid; only in the operators' list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_refused: Option<LastUse>,
}

/// When and from where an account made a request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LastUse {
    /// POSIX seconds.
    pub at: u64,
    /// The client's address.
    pub address: Option<String>,
}

/// An organisation's assets, one string per entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Encode, Decode)]
#[serde(deny_unknown_fields)]
#[cbor(map)]
pub struct AssetLists {
    /// Addresses, networks, ranges and autonomous systems.
    #[serde(default)]
    #[n(0)]
    pub networks: Vec<String>,
    /// Domains, each with its subdomains.
    #[serde(default)]
    #[n(1)]
    pub domains: Vec<String>,
    /// CPE names, package URLs, or vendor and product in words.
    #[serde(default)]
    #[n(2)]
    pub products: Vec<String>,
}

impl AssetLists {
    /// Lists the assets in canonical form and order.
    pub fn from_assets(assets: Option<&Assets>) -> Self {
        let of_kind = |kind: AssetKind| -> Vec<String> {
            let entries = assets.into_iter().flat_map(Assets::entries);
            entries.filter(|asset| asset.kind() == kind).map(Asset::to_string).collect()
        };
        Self {
            networks: of_kind(AssetKind::Network),
            domains: of_kind(AssetKind::Domain),
            products: of_kind(AssetKind::Product),
        }
    }

    /// Yields each entry with its kind and its one-based position in its list.
    pub fn entries(&self) -> impl Iterator<Item = (AssetKind, usize, &str)> {
        let lists = [
            (AssetKind::Network, &self.networks),
            (AssetKind::Domain, &self.domains),
            (AssetKind::Product, &self.products),
        ];
        lists.into_iter().flat_map(|(kind, list)| (1..).zip(list).map(move |(at, text)| (kind, at, text.as_str())))
    }

    pub(super) fn parse(&self) -> Result<BTreeSet<Asset>, AccountError> {
        let read = |(kind, at, text): (AssetKind, usize, &str)| {
            Asset::read(kind, text).map_err(|error| AccountError::invalid(format!("{} {at}: {error}", kind.name())))
        };
        self.entries().map(read).collect()
    }
}
