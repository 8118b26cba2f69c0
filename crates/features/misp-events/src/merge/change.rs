//! Compares an update with what its sender was served: its fields, its tags and the members of its lists.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use cresset_interop::json::Value;
use cresset_interop::misp::labels::{is_true, tag_name};
use cresset_interop::misp::served::{Fields, members, tag_names};
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value as Json;

use crate::packed::{PackedServedEvent, reparse_with_list_members};
use crate::raw::uuid_of;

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

/// The members of one list in an update. They stay raw text, because a long list needs many times more memory when parsed.
pub(super) struct IncomingMembers<'a> {
    in_order: Vec<(Option<ObjectUuid>, &'a str)>,
    /// The first member with each UUID, until it is matched with a stored one.
    unmatched: HashMap<ObjectUuid, &'a str>,
}

impl<'a> IncomingMembers<'a> {
    pub(super) fn from_list(list: &Value<'a>) -> Self {
        let in_order: Vec<_> = list.members().map(|member| (uuid_of(&member), member.raw)).collect();
        let mut unmatched = HashMap::with_capacity(in_order.len());
        for (uuid, text) in in_order.iter().copied() {
            if let Some(uuid) = uuid {
                unmatched.entry(uuid).or_insert(text);
            }
        }
        Self { in_order, unmatched }
    }

    pub(super) fn were_all_served(&self, served: &ServedMembers<'_>) -> bool {
        self.in_order.iter().all(|(uuid, _)| uuid.is_some_and(|uuid| served.contains(&uuid)))
    }

    /// Removes and parses the member that has the UUID of a `stored` element.
    pub(super) fn take_update_for(&mut self, stored: &Value<'_>) -> Option<(ObjectUuid, Value<'a>)> {
        let uuid = uuid_of(stored)?;
        let text = self.unmatched.remove(&uuid)?;
        Some((uuid, reparse_with_list_members(text)))
    }

    /// The members to add: first those without a UUID, then one for each UUID that was not matched.
    pub(super) fn into_new_members(mut self, served: &ServedMembers<'_>) -> Vec<&'a str> {
        let without_uuid = self.in_order.iter().filter(|(uuid, _)| uuid.is_none());
        let mut new_members: Vec<_> = without_uuid.map(|(_, text)| *text).collect();

        for (uuid, text) in self.in_order {
            let Some(uuid) = uuid else { continue };
            // A served element that matches no stored one had a derived UUID, so it cannot be updated.
            if self.unmatched.remove(&uuid).is_some() && !served.contains(&uuid) {
                new_members.push(text);
            }
        }
        new_members
    }
}

/// The members of one list as they were served to the sender of an update.
pub(super) struct ServedMembers<'s> {
    list: &'s str,
    by_uuid: HashMap<&'s str, &'s Fields>,
    /// The further members of a large event.
    packed: Option<&'s PackedServedEvent>,
}

impl<'s> ServedMembers<'s> {
    pub(super) fn new(parent: &'s Fields, list: &'s str, packed: Option<&'s PackedServedEvent>) -> Self {
        let by_uuid =
            members(parent, list).filter_map(|member| Some((member.get("uuid")?.as_str()?, member))).collect();
        Self { list, by_uuid, packed }
    }

    fn contains(&self, uuid: &ObjectUuid) -> bool {
        self.by_uuid.contains_key(uuid.hyphenated().as_str())
            || self.packed.is_some_and(|packed| packed.has_member(self.list, uuid))
    }

    pub(super) fn get(&self, uuid: &ObjectUuid) -> Option<Cow<'s, Fields>> {
        if let Some(packed) = self.packed
            && let Some(member) = packed.unpack_member(self.list, uuid)
        {
            return Some(Cow::Owned(member));
        }
        self.by_uuid.get(uuid.hyphenated().as_str()).copied().map(Cow::Borrowed)
    }
}
