//! A change of an element that its sender is not shown.
//!
//! What is sent takes the place of its content, so that nothing of it comes to light. Its labels stay, and what is sent can only add to
//! them: proposals, notes and references repeat its value, and have no other labels than these.

use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::ObjectUuid;

use super::Merge;
use crate::json::Value;
use crate::misp::labels::{TAG_KEYS, tag_name};
use crate::misp::server::newcomers::holds_elements;
use crate::misp::server::values::uuid_of;
use crate::misp::units::is_true;

const DISTRIBUTION: &str = "distribution";
/// Who is meant by a distribution to a sharing group.
pub(super) const GROUP: [&str; 3] = ["sharing_group_id", "sharing_group_uuid", "SharingGroup"];
/// MISP's distributions: below this one a smaller number reaches fewer.
const SHARING_GROUP: u8 = 4;
/// As the event.
const INHERITED: u8 = 5;
const OWN_ORGANISATION: &str = "\"0\"";

impl Merge {
    pub(super) fn unseen(&mut self, old: &Value<'_>, new: &Value<'_>) {
        self.out.open('{');
        if new.get("timestamp").is_none() {
            self.out.text("timestamp", &self.now.to_string());
        }
        for (key, value) in new.fields().filter(|(key, _)| old.get(key).is_none() || !is_kept(key)) {
            self.newcomers.write_field(key, value, &mut self.out);
        }
        for (key, value) in old.fields().filter(|(key, _)| is_kept(key)) {
            self.out.key(key);
            match new.get(key) {
                Some(sent) if key == DISTRIBUTION => self.out.value(stricter(value, sent)),
                Some(sent) if TAG_KEYS.contains(&key) => self.all_tags(value, sent),
                Some(sent) if holds_elements(key) => self.unseen_members(value, sent),
                _ => self.out.value(value.raw),
            }
        }
        self.out.close('}');
    }

    fn all_tags(&mut self, old: &Value<'_>, sent: &Value<'_>) {
        let (Some(old_tags), Some(sent)) = (old.as_slice(), sent.as_slice()) else { return self.out.value(old.raw) };
        let known: BTreeSet<String> = old_tags.iter().filter_map(tag_name).collect();
        let is_new =
            |tag: &&Value<'_>| !is_true(tag.get("deleted")) && tag_name(tag).is_some_and(|name| !known.contains(&name));
        self.out.open('[');
        old_tags.iter().chain(sent.iter().filter(is_new)).for_each(|tag| self.out.value(tag.raw));
        self.out.close(']');
    }

    /// What is not mentioned stays.
    fn unseen_members(&mut self, old: &Value<'_>, sent: &Value<'_>) {
        let (Some(old_members), Some(sent)) = (old.as_slice(), sent.as_slice()) else { return self.out.value(old.raw) };
        let mut by_uuid: HashMap<ObjectUuid, &Value<'_>> = HashMap::with_capacity(sent.len());
        for member in sent {
            if let Some(uuid) = uuid_of(member) {
                by_uuid.entry(uuid).or_insert(member);
            }
        }
        self.out.open('[');
        for member in old_members {
            match uuid_of(member).and_then(|uuid| by_uuid.remove(&uuid)) {
                Some(change) => self.unseen(member, change),
                None => self.out.value(member.raw),
            }
        }
        let mut is_new = |member: &&Value<'_>| uuid_of(member).is_none_or(|uuid| by_uuid.remove(&uuid).is_some());
        sent.iter().filter(|member| is_new(member)).for_each(|member| self.newcomers.write(member, &mut self.out));
        self.out.close(']');
    }
}

/// Whether a field stays where the element has it.
fn is_kept(key: &str) -> bool {
    key == DISTRIBUTION || GROUP.contains(&key) || TAG_KEYS.contains(&key) || holds_elements(key)
}

/// The distribution that reaches fewer. Where that is not clear, nobody outside the own organisation.
fn stricter<'v>(old: &'v Value<'_>, sent: &'v Value<'_>) -> &'v str {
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
