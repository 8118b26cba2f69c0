//! Hubs and accounts as MISP organisations.

use cresset_gateway::HubInfo;
use cresset_gateway::accounts::Account;
use cresset_interop::misp::server::{Organisation, portable_uuid};
use cresset_protocol::ids::{HubId, ObjectUuid};

pub(crate) fn host_organisation(hub: &HubInfo) -> Organisation {
    Organisation { uuid: hub_uuid(&hub.id()), name: hub.name() }
}

/// A member hub as a MISP organisation; `None` if it is not in the roster.
pub(crate) fn member_organisation(hub: &HubInfo, id: &HubId) -> Option<Organisation> {
    Some(Organisation { uuid: hub_uuid(id), name: hub.hub_display_name(id)? })
}

pub(crate) fn account_organisation(account: &Account) -> Organisation {
    Organisation { uuid: account.organisation.uuid, name: account.organisation.name.clone() }
}

/// The UUID of a hub in MISP. A hub's id is a hash, which MISP mostly rejects as a UUID.
pub fn hub_uuid(hub: &HubId) -> ObjectUuid {
    portable_uuid(&ObjectUuid(hub.0))
}
