//! Determines which of an element's fields and tags an update changes.

use std::collections::BTreeSet;

use cresset_interop::json::Value;
use cresset_interop::misp::labels::{is_true, tag_name};
use cresset_interop::misp::served::{Fields, tag_names};
use serde_json::Value as Json;

/// The fields that a client may change. All others are set by the server or merged as lists.
const CHANGEABLE: [&str; 24] = [
    "info",
    "date",
    "threat_level_id",
    "analysis",
    "extends_uuid",
    "distribution",
    "sharing_group_id",
    "sharing_group_uuid",
    "SharingGroup",
    "disable_correlation",
    "type",
    "category",
    "value",
    "data",
    "to_ids",
    "comment",
    "deleted",
    "first_seen",
    "last_seen",
    "object_relation",
    "name",
    "content",
    "description",
    "relationship_type",
];
/// Fields that an update never overwrites: identity, ownership, and those that the merge sets itself.
const FIXED: [&str; 7] = ["uuid", "timestamp", "published", "Orgc", "orgc_id", "Org", "org_id"];

/// An element as it was served to the sender.
#[derive(Clone, Copy)]
pub(super) struct SenderView<'s> {
    pub(super) fields: &'s Fields,
    /// Whether the sender is a server, which has its own copy of the element.
    pub(super) is_to_server: bool,
}

/// Whether a submitted field replaces the stored value.
pub(super) fn replaces_stored_value(key: &str, sent: &Value<'_>, shown: SenderView<'_>) -> bool {
    let is_edited =
        || CHANGEABLE.contains(&key) && !shown.fields.get(key).is_some_and(|shown| is_same_value(sent, shown));
    !FIXED.contains(&key) && (shown.is_to_server || is_edited())
}

/// Whether a value equals the served one, ignoring how clients encode numbers and flags.
fn is_same_value(sent: &Value<'_>, shown: &Json) -> bool {
    let Ok(sent) = serde_json::from_str::<Json>(sent.raw) else { return false };
    let plain = |value: &Json| match value {
        Json::Null => Some(String::new()),
        Json::Bool(flag) => Some(u8::from(*flag).to_string()),
        Json::Number(number) => Some(number.to_string()),
        Json::String(text) => Some(text.clone()),
        Json::Array(_) | Json::Object(_) => None,
    };
    sent == *shown || plain(&sent).is_some_and(|sent| plain(shown).as_ref() == Some(&sent))
}

/// The tokens of an element's tags after a client's change.
pub(super) fn apply_tag_changes<'t>(
    key: &str,
    old: &'t [Value<'_>],
    sent: &'t [Value<'_>],
    shown: &Fields,
) -> Vec<&'t str> {
    let deleted: BTreeSet<String> = sent.iter().filter(|tag| is_deleted(tag)).filter_map(tag_name).collect();
    let remaining = old.iter().filter(|tag| tag_name(tag).is_none_or(|name| !deleted.contains(&name)));
    let mut tags: Vec<&str> = remaining.map(|tag| tag.raw).collect();
    if key == "Tag" {
        append_new_tags(&mut tags, old, sent, shown);
    }
    tags
}

fn is_deleted(tag: &Value<'_>) -> bool {
    is_true(tag.get("deleted"))
}

/// Appends the sent tags that the element does not have yet.
fn append_new_tags<'t>(tags: &mut Vec<&'t str>, old: &[Value<'_>], sent: &'t [Value<'_>], shown: &Fields) {
    let mut known: BTreeSet<String> = old.iter().filter_map(tag_name).collect();
    for tag in sent.iter().filter(|tag| !is_deleted(tag)) {
        if let Some(name) = tag_name(tag) {
            // Do not store label tags that were added when serving. A served tag is recognised by its `id`.
            let was_served = tag.get("id").is_some() && tag_names(shown).any(|served| served == name);
            if was_served || !known.insert(name) {
                continue;
            }
        }
        tags.push(tag.raw);
    }
}
