//! What a sender changes of an element's own fields and tags.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::json::Value;
use crate::misp::labels::tag_name;
use crate::misp::server::{Fields, members};
use crate::misp::units::is_true;

/// What a client may change of an element. Everything else is the server's, or stands in lists of its own.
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
/// What nobody changes: whose event it is, and what follows from the change itself.
const FIXED: [&str; 7] = ["uuid", "timestamp", "published", "Orgc", "orgc_id", "Org", "org_id"];

/// What the sender was shown of an element.
#[derive(Clone, Copy)]
pub(super) struct Shown<'s> {
    pub(super) fields: &'s Fields,
    /// A server has the element itself, too; a client has nothing else.
    pub(super) is_to_server: bool,
}

/// Whether a field that was sent takes the place of what is there.
pub(super) fn is_change(key: &str, sent: &Value<'_>, shown: Shown<'_>) -> bool {
    match shown {
        _ if FIXED.contains(&key) => false,
        Shown { is_to_server: true, .. } => true,
        Shown { fields, .. } => CHANGEABLE.contains(&key) && !fields.get(key).is_some_and(|shown| is_same(sent, shown)),
    }
}

/// Whether a value came back as it was shown. Clients write numbers and flags in forms of their own.
fn is_same(sent: &Value<'_>, shown: &Json) -> bool {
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
pub(super) fn changed_tags<'t>(key: &str, old: &'t [Value<'_>], sent: &'t [Value<'_>], shown: &Fields) -> Vec<&'t str> {
    let is_gone = |tag: &&Value<'_>| is_true(tag.get("deleted"));
    let gone: BTreeSet<String> = sent.iter().filter(is_gone).filter_map(tag_name).collect();
    let is_kept = |tag: &&Value<'_>| tag_name(tag).is_none_or(|name| !gone.contains(&name));
    let mut known: BTreeSet<String> = old.iter().filter_map(tag_name).collect();
    // Labels that the server added to what it showed are no tags of the event. As it was shown, a tag has a number.
    let is_shown = |tag: &Value<'_>, name: &str| {
        let names = || members(shown, "Tag").filter_map(|tag| tag.get("name")?.as_str());
        tag.get("id").is_some() && names().any(|shown| shown == name)
    };
    let mut is_new = |tag: &&Value<'_>| tag_name(tag).is_none_or(|name| !is_shown(tag, &name) && known.insert(name));
    let added = sent.iter().filter(|tag| key == "Tag" && !is_gone(tag)).filter(|tag| is_new(tag));
    old.iter().filter(is_kept).chain(added).map(|tag| tag.raw).collect()
}
