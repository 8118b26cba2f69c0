//! Reports which connected MISP servers still have a copy of a withdrawn object.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use crate::connector::{MispConnectorSet, SyncEntry, SyncOutcome};
use crate::reader::MispEventService;

const AFTER_PULL: &str =
    "the event's proposals, notes, tags and custom clusters stay on the server: delete them and the event by hand";
const AFTER_PUSH: &str =
    "notes and custom clusters stay on the server, and so do discarded proposals unless the event is deleted";

/// The copy of a withdrawn object on one MISP server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerCopy {
    /// Hyphenated UUID of the object.
    pub object: String,
    /// The name of the server's connector or account.
    pub server: String,
    /// `pending`, `emptied` (the server fetched an emptied copy), `taken-back` (by a connector) or `still-there`.
    pub state: String,
    /// What remains on the server, or what the operator should do.
    pub detail: String,
}

/// Tells an operator how far a withdrawal has reached: lists the MISP servers that got `object` before it was taken
/// back, each with the state of its copy and advice on what to do. The list is empty if the object was never
/// withdrawn.
pub(crate) fn list_server_copies(
    events: &MispEventService,
    connectors: &MispConnectorSet,
    object: &ObjectUuid,
) -> Result<Vec<ServerCopy>, StoreError> {
    // Find the newest version that was withdrawn.
    let withdrawn_versions =
        events.withdrawals.list_cases_of_object(object)?.into_iter().filter_map(|case| case.object);
    let Some(withdrawn) = withdrawn_versions.map(|object| object.version).max() else { return Ok(Vec::new()) };

    let copy = |server: &str, state: &str, detail: &str| ServerCopy {
        object: object.hyphenated(),
        server: server.to_owned(),
        state: state.to_owned(),
        detail: detail.to_owned(),
    };
    let mut copies = Vec::new();

    // Servers that fetch from us. If one has fetched a later version, that has replaced the withdrawn content.
    for (account, version) in events.list_accounts_with_copy(object)? {
        let (state, detail) = if version > withdrawn {
            ("emptied", AFTER_PULL.to_owned())
        } else {
            ("pending", format!("the server's next pull empties the event; {AFTER_PULL}"))
        };
        copies.push(copy(&account, state, &detail));
    }

    // Servers that we push to. The record of the last push says whether the copy was taken back.
    for connector in connectors.all() {
        let Some(entry) = connector.load_pushed_entry(object)? else { continue };
        let (state, detail) = describe_pushed_copy(connector.name(), &entry, withdrawn);
        copies.push(copy(connector.name(), state, &detail));
    }

    Ok(copies)
}

/// Returns the state of the copy on the server `name`, and advice for the operator.
fn describe_pushed_copy(name: &str, entry: &SyncEntry, withdrawn: ObjectVersion) -> (&'static str, String) {
    match entry.outcome {
        SyncOutcome::StillThere => ("still-there", format!("`cresset connector misp status {name}` says why")),
        SyncOutcome::Retracted => ("taken-back", AFTER_PUSH.to_owned()),
        SyncOutcome::Pushed | SyncOutcome::Incomplete if entry.version > withdrawn.0 => {
            ("taken-back", AFTER_PUSH.to_owned())
        }
        _ => ("pending", format!("`cresset connector misp push {name}` retracts it now")),
    }
}
