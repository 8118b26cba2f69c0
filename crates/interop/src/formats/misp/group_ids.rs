//! Sharing groups whose id MISP rejects as a UUID. Documents name them by the mapped UUID that the hub shows in MISP's API.

use std::collections::HashMap;

use cresset_protocol::ids::{GroupId, ObjectUuid};

use super::served::portable_uuid;

/// Characters of a hyphenated UUID.
const UUID_CHARS: usize = 36;

/// Replaces the mapped UUIDs of these groups in a JSON document with the group IDs that markings and rosters use.
pub fn resolve_groups(document: &mut [u8], groups: &[GroupId]) {
    let ids = groups
        .iter()
        .map(|id| ObjectUuid(id.0))
        .map(|id| (portable_uuid(&id).hyphenated().into_bytes(), id.hyphenated()));
    let ids: HashMap<Vec<u8>, String> = ids.filter(|(mapped, id)| mapped != id.as_bytes()).collect();
    if ids.is_empty() {
        return;
    }

    // Replace in place each string that follows a key ending in `uuid`. Both UUIDs have the same length.
    for start in 0..document.len() {
        let (before, rest) = document.split_at_mut(start);
        if ends_before_uuid_value(before)
            && let Some(value) = rest.get_mut(..UUID_CHARS)
            && let Some(id) = ids.get(&*value)
        {
            value.copy_from_slice(id.as_bytes());
        }
    }
}

/// Whether a JSON text ends with a key such as `"event_uuid"`, its colon and the opening quote of its value.
fn ends_before_uuid_value(text: &[u8]) -> bool {
    let Some(before_quote) = text.strip_suffix(b"\"") else { return false };
    let Some(key) = before_quote.trim_ascii_end().strip_suffix(b":") else { return false };
    key.trim_ascii_end().ends_with(b"uuid\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_found_by_the_uuid_that_misp_has_for_it() {
        let group = GroupId([0xf1; 16]);
        let id = ObjectUuid(group.0).hyphenated();
        let mapped = portable_uuid(&ObjectUuid(group.0)).hyphenated();
        let text =
            |uuid: &str| format!(r#"{{"SharingGroup": {{"uuid" : "{uuid}"}}, "value": "{mapped}", "uuid":"x"}}"#);
        let mut document = text(&mapped).into_bytes();
        resolve_groups(&mut document, &[GroupId([0xf2; 16]), group]);
        assert_eq!(String::from_utf8(document).unwrap(), text(&id));
    }
}
