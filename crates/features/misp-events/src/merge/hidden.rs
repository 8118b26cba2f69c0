//! Updates to an element that is hidden from the sender.
//!
//! The update replaces the whole content, so that none is revealed. The labels are kept and can only be tightened, because they
//! also protect the proposals, notes and references that repeat the old value.

use std::collections::{BTreeSet, HashMap};

use cresset_interop::json::Value;
use cresset_interop::misp::labels::{TAG_KEYS, is_true, tag_name};
use cresset_protocol::ids::ObjectUuid;

use super::{EventMerger, GROUP};
use crate::new_elements::is_element_list;
use crate::values::uuid_of;

const DISTRIBUTION: &str = "distribution";
/// Below this distribution level, a smaller number is stricter.
const SHARING_GROUP: u8 = 4;
const INHERITED: u8 = 5;
const OWN_ORGANISATION: &str = "\"0\"";

impl EventMerger {
    /// Replaces the content of a hidden element, and keeps its labels and children.
    pub(super) fn merge_hidden_element(&mut self, old: &Value<'_>, new: &Value<'_>) {
        self.out.write_opening_bracket('{');
        if new.get("timestamp").is_none() {
            self.out.write_text_field("timestamp", &self.now.to_string());
        }

        for (key, value) in new.fields().filter(|(key, _)| old.get(key).is_none() || !is_field_kept_on_update(key)) {
            self.new_elements.write_field_completing_elements(key, value, &mut self.out);
        }

        for (key, value) in old.fields().filter(|(key, _)| is_field_kept_on_update(key)) {
            self.out.write_key(key);
            match new.get(key) {
                Some(sent) if key == DISTRIBUTION => self.out.write_value(choose_stricter_distribution(value, sent)),
                Some(sent) if TAG_KEYS.contains(&key) => self.write_tag_union(value, sent),
                Some(sent) if is_element_list(key) => self.merge_hidden_members(value, sent),
                _ => self.out.write_value(value.raw),
            }
        }
        self.out.write_closing_bracket('}');
    }

    fn write_tag_union(&mut self, old: &Value<'_>, sent: &Value<'_>) {
        let (Some(old_tags), Some(sent)) = (old.as_slice(), sent.as_slice()) else {
            return self.out.write_value(old.raw);
        };
        let known: BTreeSet<String> = old_tags.iter().filter_map(tag_name).collect();
        let is_new =
            |tag: &&Value<'_>| !is_true(tag.get("deleted")) && tag_name(tag).is_some_and(|name| !known.contains(&name));
        self.out.write_array(old_tags.iter().chain(sent.iter().filter(is_new)).map(|tag| tag.raw));
    }

    /// Writes a list of children, such as an object's attributes, for a MISP element that the sender of an update
    /// may not see. The stored list (`old`) is merged with the `sent` one by UUID. Children that the update omits
    /// are kept, since the sender could not see them.
    fn merge_hidden_members(&mut self, old: &Value<'_>, sent: &Value<'_>) {
        // Unless both values are lists, keep the stored one.
        let (Some(old_members), Some(sent)) = (old.as_slice(), sent.as_slice()) else {
            return self.out.write_value(old.raw);
        };

        let mut by_uuid = index_by_uuid(sent);

        // Write the stored children in their order, taking each one's update out of the index.
        self.out.write_opening_bracket('[');
        for member in old_members {
            match uuid_of(member).and_then(|uuid| by_uuid.remove(&uuid)) {
                Some(change) => self.merge_hidden_element(member, change),
                None => self.out.write_value(member.raw),
            }
        }

        // Append the new children: those still in the index, once each, and those without a UUID.
        for member in sent {
            let is_new = uuid_of(member).is_none_or(|uuid| by_uuid.remove(&uuid).is_some());
            if is_new {
                self.new_elements.write_with_uuids_and_timestamps(member, &mut self.out);
            }
        }
        self.out.write_closing_bracket(']');
    }
}

/// Indexes the members of a list. If a UUID is repeated, the first wins.
fn index_by_uuid<'v, 'a>(members: &'v [Value<'a>]) -> HashMap<ObjectUuid, &'v Value<'a>> {
    let mut by_uuid = HashMap::with_capacity(members.len());
    for member in members {
        if let Some(uuid) = uuid_of(member) {
            by_uuid.entry(uuid).or_insert(member);
        }
    }
    by_uuid
}

/// Whether a hidden element's field survives an update.
fn is_field_kept_on_update(key: &str) -> bool {
    key == DISTRIBUTION || GROUP.contains(&key) || TAG_KEYS.contains(&key) || is_element_list(key)
}

/// The stricter of two distributions, or "own organisation only" if they cannot be compared.
fn choose_stricter_distribution<'v>(old: &'v Value<'_>, sent: &'v Value<'_>) -> &'v str {
    let level = |value: &Value<'_>| value.text_or_number()?.parse::<u8>().ok();
    match (level(old), level(sent)) {
        (known, new) if known == new => old.raw,
        (Some(INHERITED), _) => sent.raw,
        (_, Some(INHERITED)) => old.raw,
        (Some(known), Some(new)) if known.max(new) < SHARING_GROUP && new < known => sent.raw,
        (Some(known), Some(new)) if known.max(new) < SHARING_GROUP => old.raw,
        _ => OWN_ORGANISATION,
    }
}
