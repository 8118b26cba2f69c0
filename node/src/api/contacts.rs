//! Contacts of the hubs over the control API. None of these types has a `Debug` form: what they hold belongs in no log.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_protocol::limits::CONTACTS_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::{Answer, Api, Asked, asked, read};

/// A person or desk, in answers, requests and the file that `cresset contacts state` reads.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ContactEntry {
    /// Role id, for example `duty-officer`.
    pub(crate) role: String,
    /// Name of the person or desk.
    pub(crate) name: String,
    /// International numbers.
    #[serde(default)]
    pub(crate) phones: Vec<String>,
    /// Addresses.
    #[serde(default)]
    pub(crate) emails: Vec<String>,
    /// For example `24/7`.
    pub(crate) hours: String,
    /// ISO 639, lower-case.
    #[serde(default)]
    pub(crate) languages: Vec<String>,
}

/// `GET /v1/contacts`
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ContactsAnswer {
    /// This hub and all others of which contacts are held.
    pub(crate) hubs: Vec<HubContacts>,
    /// Hubs to which this one's newest contacts are still to be sent.
    pub(crate) waiting: usize,
}

/// Contacts of one hub.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HubContacts {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// POSIX seconds at which the hub last said that they are right.
    pub(crate) confirmed: u64,
    /// The contacts.
    pub(crate) contacts: Vec<ContactEntry>,
}

/// `POST /v1/contacts`
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum ContactsOrder {
    /// Put these in the place of all that this hub stated before.
    State {
        /// All of them.
        contacts: Vec<ContactEntry>,
    },
    /// They are still right.
    Renew,
    /// Destroy them here and at every hub.
    Erase,
}

/// `GET /v1/contacts/copy?to=`
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CopyQuery {
    /// Name of an associate.
    pub(crate) to: String,
}

/// All contacts, encrypted to an associate.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CopyAnswer {
    /// Its name.
    pub(crate) to: String,
    /// Hubs in it.
    pub(crate) hubs: usize,
    /// The file, hexadecimal.
    pub(crate) file: String,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/contacts", get(list).post(order)).route("/v1/contacts/copy", get(copy))
}

async fn list(State(api): State<Arc<Api>>) -> Answer<ContactsAnswer> {
    Ok(Json(api.hub.contacts()?))
}

async fn order(State(api): State<Arc<Api>>, body: Body) -> Answer<ContactsAnswer> {
    let body = read(body, CONTACTS_BYTES_MAX).await?;
    // The parser's words may repeat what was sent.
    let order = serde_json::from_slice(&body).map_err(|_| ServiceError::usage("that is no order about contacts"))?;
    Ok(Json(api.hub.order_contacts(order)?))
}

async fn copy(State(api): State<Arc<Api>>, query: Asked<CopyQuery>) -> Answer<CopyAnswer> {
    Ok(Json(api.hub.copy_contacts(&asked(query)?.to)?))
}
