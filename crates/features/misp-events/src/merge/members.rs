//! Looks up the members of a list by UUID: those that an update contains, and those that its sender was served.

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_interop::json::Value;
use cresset_interop::misp::served::{Fields, members};
use cresset_protocol::ids::ObjectUuid;

use crate::packed::{PackedServedEvent, reparse_with_list_members};
use crate::values::uuid_of;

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
