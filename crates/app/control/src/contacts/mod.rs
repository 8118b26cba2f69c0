//! Duty contacts of this hub and the others.

pub mod commands;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, read_body_within_limit};
use cresset_crypto::hpke_seal;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::sync::{Replicator, contacts};
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CONTACTS_BYTES_MAX;
use cresset_protocol::membership::associate::AssociateDataKind;
use cresset_protocol::membership::contacts::{Contact, ContactCard, ContactDirectory, SealedContactDirectory};
use cresset_protocol::suite::Suite;
use cresset_provenance::Store;
use cresset_provenance::contacts::StoredContacts;
use data_encoding::HEXLOWER;

use self::types::{
    ContactCopyQuery, ContactCopyResponse, ContactEntry, ContactsRequest, ContactsResponse, HubContacts,
};

/// Manages the duty contacts of all hubs.
#[derive(Clone)]
pub struct ContactService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) sync: Arc<Replicator>,
}

type RouteState = State<ContactService>;

pub(crate) fn build_router(contacts: ContactService) -> Router {
    Router::new()
        .route("/v1/contacts", get(handle_list).post(handle_change_own_contacts))
        .route("/v1/contacts/copy", get(handle_export_encrypted_contacts))
        .with_state(contacts)
}

async fn handle_list(State(control): RouteState) -> ApiResult<ContactsResponse> {
    Ok(Json(control.list_contacts()?))
}

/// Replaces, confirms or erases this hub's contacts, and sends the result to the other hubs.
async fn handle_change_own_contacts(State(control): RouteState, body: Body) -> ApiResult<ContactsResponse> {
    let body = read_body_within_limit(body, CONTACTS_BYTES_MAX).await?;
    // Discard the parser's error, which may quote the personal data in the request.
    let request: ContactsRequest =
        serde_json::from_slice(&body).map_err(|_| ServiceError::usage_error("invalid contacts request"))?;

    let contacts = control.resolve_new_contacts(request)?;
    let card = ContactCard { confirmed: control.log.now(), contacts };
    card.check().map_err(ServiceError::usage_error)?;
    contacts::set_own_card(&control.sync, &card.to_bytes())?;
    Ok(Json(control.list_contacts()?))
}

/// Returns the duty contacts of all hubs as a hex-encoded file that only the associate `to` can decrypt. An
/// associate is a member without a hub, such as a coordinator. Fails unless the roster (the signed member list)
/// names it with a role that may read contacts.
async fn handle_export_encrypted_contacts(
    State(control): RouteState,
    Params(query): Params<ContactCopyQuery>,
) -> ApiResult<ContactCopyResponse> {
    let ContactCopyQuery { to } = query;
    let snapshot = control.log.membership.snapshot();
    let Some(associate) = snapshot.associates.iter().find(|associate| associate.name == to) else {
        return Err(ServiceError::not_found_with_message(format!("no associate `{to}` in the roster")).into());
    };

    if !associate.role.may_read(AssociateDataKind::Contacts) {
        let role = associate.role.word();
        return Err(
            ServiceError::usage_error(format!("`{to}` is listed as {role}, which may not read contacts")).into()
        );
    }

    let directory = control.load_directory()?;

    // Encrypt to the associate's public key. `info` binds the result to the consortium, the sender and the recipient,
    // so that it does not decrypt under other names. There is no further associated data.
    let consortium = control.log.consortium;
    let from = control.log.me;
    let info = SealedContactDirectory::info(Suite::Hybrid2026, &consortium, &from, &to);
    let sealed = hpke_seal(&associate.encryption, &info, &[], &directory.to_bytes());
    let sealed = sealed.map_err(ServiceError::internal)?;

    // Those three travel in the clear, because the recipient needs them to decrypt.
    let copy = SealedContactDirectory { consortium, from, to, sealed };
    let file = HEXLOWER.encode(&copy.to_bytes());
    Ok(Json(ContactCopyResponse { to: copy.to, hubs: directory.cards.len(), file }))
}

/// Age at which unconfirmed contacts cause a warning.
const CONFIRM_SECONDS: u64 = 180 * SECONDS_PER_DAY;

impl ContactService {
    /// Returns the contacts that this hub is to have after a request.
    fn resolve_new_contacts(&self, request: ContactsRequest) -> Result<Vec<Contact>, ServiceError> {
        let contacts = match request {
            ContactsRequest::State { contacts } if contacts.is_empty() => {
                return Err(ServiceError::usage_error("the contact list is empty")
                    .with_hint("to remove all contacts, run `cresset peer contacts erase`"));
            }
            ContactsRequest::State { contacts } => contacts.into_iter().map(Contact::from).collect(),
            ContactsRequest::Renew => match self.load_own_card()? {
                Some(card) if !card.contacts.is_empty() => card.contacts,
                _ => {
                    return Err(
                        ServiceError::not_found_with_message("this hub has not set any contacts").with_hint(STATE)
                    );
                }
            },
            ContactsRequest::Erase => Vec::new(),
        };
        Ok(contacts)
    }

    /// Loads the contact cards of all hubs.
    fn load_directory(&self) -> Result<ContactDirectory, ServiceError> {
        let stored = self.log.load_trusted_contacts()?;
        let cards =
            stored.iter().map(|stored| Ok((stored.hub, parse_card(stored)?))).collect::<Result<_, ServiceError>>()?;
        Ok(ContactDirectory { cards })
    }

    /// The contacts of all hubs, sorted by country.
    pub fn list_contacts(&self) -> Result<ContactsResponse, ServiceError> {
        let roster = self.log.membership.snapshot().roster.clone();
        let mut hubs = Vec::new();
        for stored in self.log.load_trusted_contacts()? {
            let Some(hub) = roster.hub(&stored.hub) else { continue };
            let card = parse_card(&stored)?;
            if !card.contacts.is_empty() {
                let country = hub.country.to_string();
                let contacts = card.contacts.into_iter().map(ContactEntry::from).collect();
                hubs.push(HubContacts { country, domain: hub.domain.clone(), confirmed: card.confirmed.0, contacts });
            }
        }
        hubs.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(ContactsResponse { hubs, waiting: contacts::count_pending_recipients(&self.sync)? })
    }

    pub(super) fn describe_own_contacts_problem(&self, now: UnixSeconds) -> Option<String> {
        match self.load_own_card() {
            Ok(Some(card)) if card.contacts.is_empty() => None,
            Ok(Some(card)) if now.0.saturating_sub(card.confirmed.0) < CONFIRM_SECONDS => None,
            Ok(Some(_)) => {
                Some("nobody has confirmed this hub's contacts for half a year: `cresset peer contacts`".to_owned())
            }
            Ok(None) => Some(format!("the other hubs do not know whom to call here: {STATE}")),
            Err(error) => Some(format!("contacts cannot be read: {error}")),
        }
    }

    fn load_own_card(&self) -> Result<Option<ContactCard>, ServiceError> {
        let stored = self.store.contacts()?;
        stored.iter().find(|stored| stored.hub == self.log.me).map(parse_card).transpose()
    }
}

const STATE: &str = "`cresset peer contacts state FILE`";

fn parse_card(stored: &StoredContacts) -> Result<ContactCard, ServiceError> {
    ContactCard::from_bytes(&stored.card).map_err(ServiceError::integrity_error)
}
