//! Accounts of the national side over the control API.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::socket::Caller;
use super::{Answer, Api, REQUEST_BYTES_MAX, read};

/// What an account stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AccountKind {
    /// A system of the hub's own organisation, for example its MISP.
    Organisation,
    /// A person of the hub's own organisation.
    Person,
    /// Somebody whom the hub serves: a national SOC, an ISAC, an operator.
    Constituent,
    /// Somebody who reads the access log, and no content.
    Auditor,
}

/// `POST /v1/accounts`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum AccountOrder {
    /// Add an account, with its first key.
    Add {
        /// Name of the person or system.
        name: String,
        /// What it stands for.
        kind: AccountKind,
        /// Its organisation.
        organisation: AccountOrganisation,
        /// May read TLP:RED.
        cleared: bool,
        /// Has a need to know of TLP:AMBER.
        need_to_know: bool,
        /// Sharing groups by name or hexadecimal id.
        groups: Vec<String>,
        /// Client certificate in PEM.
        certificate: Option<String>,
        /// The hub publishes what it hands in; own organisation only.
        publishes: bool,
        /// It hands in what an operator publishes or refuses.
        contributes: bool,
        /// It looks after the accounts of its organisation; constituents only.
        #[serde(default)]
        administers: bool,
        /// Who it is to the identity provider in `[national.oidc]`.
        #[serde(default)]
        subject: Option<String>,
        /// The key is good for reading only.
        #[serde(default)]
        read_only: bool,
        /// Life of the key in days.
        days: u64,
    },
    /// Give it a new key.
    Key {
        /// Hexadecimal id.
        account: String,
        /// Life of the key in days.
        days: u64,
        /// End its other keys now, not in two weeks.
        at_once: bool,
        /// The new key is good for reading only.
        #[serde(default)]
        read_only: bool,
    },
    /// Let it call no more.
    Disable {
        /// Hexadecimal id.
        account: String,
    },
    /// Let it call again.
    Enable {
        /// Hexadecimal id.
        account: String,
    },
    /// Forget it, its name and keys included.
    Remove {
        /// Hexadecimal id.
        account: String,
    },
}

/// What a constituent's administrator says about a new account of its organisation.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ColleagueOrder {
    /// Name of the person or system.
    pub(crate) name: String,
    /// Has a need to know of TLP:AMBER.
    #[serde(default)]
    pub(crate) need_to_know: bool,
    /// Sharing groups by name or hexadecimal id.
    #[serde(default)]
    pub(crate) groups: Vec<String>,
    /// Hands in events for the hub's operators to publish.
    #[serde(default)]
    pub(crate) contributes: bool,
    /// The key is good for reading only.
    #[serde(default)]
    pub(crate) read_only: bool,
    /// Life of the key in days.
    #[serde(default = "year")]
    pub(crate) days: u64,
}

/// What it says about a new key.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyOrder {
    /// End the other keys now, not in two weeks.
    #[serde(default)]
    pub(crate) at_once: bool,
    /// The key is good for reading only.
    #[serde(default)]
    pub(crate) read_only: bool,
    /// Life of the key in days.
    #[serde(default = "year")]
    pub(crate) days: u64,
}

fn year() -> u64 {
    365
}

/// The organisation of an account.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccountOrganisation {
    /// Its name.
    pub(crate) name: String,
    /// Its UUID in MISP; made here if absent.
    pub(crate) uuid: Option<String>,
    /// Its sector under NIS2.
    pub(crate) sector: Option<String>,
    /// Whether it is a public body.
    pub(crate) public_body: bool,
}

/// A list of accounts, or what an order came to.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct AccountsAnswer {
    /// The accounts that it is about.
    pub(crate) accounts: Vec<AccountLine>,
    /// A new key. Nobody can see it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
}

/// One account.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct AccountLine {
    /// Its pseudonym in every log.
    pub(crate) id: String,
    /// Name of the person or system.
    pub(crate) name: String,
    /// What it stands for.
    pub(crate) kind: AccountKind,
    /// Its organisation.
    pub(crate) organisation: AccountOrganisation,
    /// May read TLP:RED.
    pub(crate) cleared: bool,
    /// Has a need to know of TLP:AMBER.
    pub(crate) need_to_know: bool,
    /// Sharing groups by name.
    pub(crate) groups: BTreeSet<String>,
    /// POSIX seconds at which its keys end.
    pub(crate) keys_end: Vec<u64>,
    /// Whether it has a client certificate.
    pub(crate) certificate: bool,
    /// Whether the hub publishes what it hands in.
    pub(crate) publishes: bool,
    /// Whether it hands in what an operator publishes or refuses.
    #[serde(default)]
    pub(crate) contributes: bool,
    /// Whether it looks after the accounts of its organisation.
    #[serde(default)]
    pub(crate) administers: bool,
    /// Who it is to the identity provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<String>,
    /// Since when it may not call, POSIX seconds.
    pub(crate) disabled: Option<u64>,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/accounts", get(list).post(order))
}

async fn list(State(api): State<Arc<Api>>) -> Answer<AccountsAnswer> {
    Ok(Json(api.hub.accounts(&api.accounts)))
}

async fn order(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<AccountsAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let order = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.order_account(&api.accounts, caller, order)?))
}
