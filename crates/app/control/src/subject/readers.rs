//! Finds the accounts that may read a data subject's value. Most reads are not recorded, so each of them may have it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use cresset_gateway::accounts::AccountIndex;
use cresset_hub::access::{AccessService, ObjectHandle, OutputTarget, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{SubjectDataRecipient, SubjectObjectMatch, SubjectValueMatcher};
use cresset_protocol::ids::ObjectUuid;

use crate::inbox::operator_principal;

/// A stored version that has the value.
struct Version {
    handle: ObjectHandle,
    /// Whether a grant shows the value, by its digest. Many accounts have the same grant.
    shows_value: HashMap<u64, bool>,
}

/// Adds to each object the accounts to which policy shows the value, in any stored version.
pub(super) fn add_possible_readers(
    access: &AccessService,
    accounts: &AccountIndex,
    needle: &SubjectValueMatcher,
    objects: &mut [SubjectObjectMatch],
) -> Result<(), ServiceError> {
    let request = Arc::new(());
    let read_as = |principal| {
        access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request)).with_red().for_internal_use()
    };

    let operator = read_as(operator_principal());
    for object in objects {
        let uuid = ObjectUuid::parse_hyphenated(&object.uuid).map_err(ServiceError::internal)?;
        let mut versions = Vec::new();
        for handle in operator.list_version_handles(&uuid)? {
            if object.versions.contains(&handle.object.version.0) {
                versions.push(Version { handle, shows_value: HashMap::new() });
            }
        }

        for account in accounts.all() {
            if can_read_value(&read_as(account.principal()), &mut versions, needle)? {
                object.accounts.insert(SubjectDataRecipient { name: account.name.clone(), how: "may read".to_owned() });
            }
        }
    }
    Ok(())
}

fn can_read_value(
    reader: &Reader<'_>,
    versions: &mut [Version],
    needle: &SubjectValueMatcher,
) -> Result<bool, ServiceError> {
    for Version { handle, shows_value } in versions {
        let Some(grant) = reader.resolve_visibility(handle)?.grant() else { continue };
        let has_value = match shows_value.entry(grant.digest()) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(unknown) => {
                let shown = reader.open_version_unlogged(handle)?;
                *unknown
                    .insert(shown.is_some_and(|shown| shown.view().units().iter().any(|unit| needle.is_in_unit(&unit))))
            }
        };

        if has_value {
            return Ok(true);
        }
    }
    Ok(false)
}
