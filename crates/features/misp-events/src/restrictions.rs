//! Carries the restrictions and deletions of a draft over to the published version, without anything that the draft adds.

use std::collections::HashMap;

use cresset_interop::json::{Value, parse_large};
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::served::{ElementKind, Fields};
use cresset_interop::misp::wrapper::strip_event_wrapper;
use cresset_interop::{Format, ParseError};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::{HandlingRules, Marking};
use cresset_protocol::object::units::Units;
use serde_json::json;

use crate::raw::{is_element_list, uuid_of};
use crate::revision::{Revision, for_each_element};

/// The elements of a published event that its draft deletes or marks more strictly.
pub struct DraftRestrictions {
    /// The published marking of each, and the draft's unless it is deleted.
    changes: HashMap<ObjectUuid, (Marking, Option<Marking>)>,
}

impl DraftRestrictions {
    /// Compares the marked units of both versions. `None` if the draft takes nothing away.
    pub fn between(published: &Units, draft: &Units) -> Option<Self> {
        let drafted = collect_markings(draft);
        let mut changes = HashMap::new();
        for (uuid, before) in collect_markings(published) {
            // A draft lacks what an operator has added since it was begun.
            let (Some(before), Some(after)) = (before, drafted.get(&uuid)) else { continue };
            if after.as_ref().is_none_or(|after| !before.at_least_as_strict_as(after)) {
                changes.insert(uuid, (before, after.clone()));
            }
        }
        (!changes.is_empty()).then_some(Self { changes })
    }

    /// The `published` document with these restrictions, as `version`. `None` if it has them all.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn apply(&self, published: &[u8], version: ObjectVersion) -> Result<Option<Vec<u8>>, ParseError> {
        let document = parse_large(published)?;
        let event = strip_event_wrapper(&document);
        let event_uuid = uuid_of(event).ok_or(ParseError::NoUuid("event"))?;
        let timestamp = || Fields::from_iter([("timestamp".to_owned(), version.to_string().into())]);

        let mut revision = Revision::default();
        let event_fields = self.build_restricting_fields(&event_uuid, None, event);
        if !event_fields.is_empty() {
            revision.update(ElementKind::Event, event_uuid, event_fields);
        }

        for_each_element(event, &mut |(parent_kind, parent), (kind, uuid), element| {
            let parent = if parent_kind == ElementKind::Event { event_uuid } else { parent };
            let fields = self.build_restricting_fields(&uuid, Some(&parent), element);
            if fields.is_empty() || !(kind.is_analyst_data() || is_element_list(kind.key())) {
                return;
            }

            // A MISP server skips an element, and the object around it, unless its timestamp advances.
            revision.update(kind, uuid, fields);
            revision.update(kind, uuid, timestamp());
            if parent_kind == ElementKind::Object {
                revision.update(parent_kind, parent, timestamp());
            }
        });

        if revision.is_empty() {
            return Ok(None);
        }
        revision.set_version(version);
        revision.apply(published).map(Some)
    }

    /// The fields that restrict an element as far as the draft does. Labels are only added, so none can get weaker.
    fn build_restricting_fields(&self, uuid: &ObjectUuid, parent: Option<&ObjectUuid>, element: &Value<'_>) -> Fields {
        let mut fields = Fields::new();
        let Some((before, after)) = self.changes.get(uuid) else { return fields };
        let Some(after) = after else {
            fields.insert("deleted".into(), true.into());
            return fields;
        };

        let inherited = parent.and_then(|parent| self.changes.get(parent)?.1.as_ref());
        let before = inherited.map_or_else(|| before.clone(), |inherited| before.merge(inherited));

        // Clients change a label by removing one tag and adding another, so a missing label restricts nothing yet.
        let mut names = Vec::new();
        if after.tlp > before.tlp && !after.tlp_is_default {
            names.push(after.tlp.label().to_lowercase());
        }
        if after.pap > before.pap {
            names.push(after.pap.label().to_owned());
        }
        if !names.is_empty() {
            let kept = element.members_at("Tag").filter_map(|tag| serde_json::from_str(tag.raw).ok());
            let added = names.iter().map(|name| json!({ "name": name }));
            fields.insert("Tag".into(), kept.chain(added).collect());
        }

        // With any other restriction, it stays within this organisation until the draft is published.
        let labels =
            HandlingRules { pap: after.pap, tlp_is_default: after.tlp_is_default, ..HandlingRules::new(after.tlp) };
        let is_covered = Marking::stated(labels).is_ok_and(|labels| before.merge(&labels).at_least_as_strict_as(after));
        let stays_here = before.groups.as_ref().is_some_and(|groups| groups.is_empty());
        if !is_covered && !stays_here {
            fields.insert("distribution".into(), "0".into());
        }
        fields
    }
}

/// The marking of each element; `None` if it is deleted.
fn collect_markings(units: &Units) -> HashMap<ObjectUuid, Option<Marking>> {
    let mut markings = HashMap::new();
    for unit in units.iter() {
        if let Some(uuid) = unit.uuid {
            markings
                .entry(uuid)
                .or_insert_with(|| (!MispFormat.schema().is_deleted(&unit)).then(|| unit.marking.clone()));
        }
    }
    markings
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn attribute(number: u8) -> Value {
        let uuid = ObjectUuid([number; 16]).hyphenated();
        json!({ "uuid": uuid, "type": "domain", "value": format!("host{number}.example.org"), "timestamp": "7" })
    }

    fn event() -> Value {
        json!({
            "uuid": ObjectUuid([9; 16]).hyphenated(), "info": "Phishing", "timestamp": "7", "distribution": "3",
            "Tag": [{ "name": "tlp:green" }], "Attribute": [attribute(1), attribute(2)],
        })
    }

    /// The version that a draft causes, which also has a new title and a new attribute.
    fn restricted(change: impl Fn(&mut Value)) -> Option<Value> {
        let mut draft = event();
        draft["info"] = "Not yet shared".into();
        draft["Attribute"].as_array_mut().unwrap().push(attribute(3));
        change(&mut draft);

        let bytes = |event: &Value| json!({ "Event": event }).to_string().into_bytes();
        let units = |document: &[u8]| MispFormat.parse(document).unwrap().units;
        let published = bytes(&event());
        let restrictions = DraftRestrictions::between(&units(&published), &units(&bytes(&draft)))?;
        let next = restrictions.apply(&published, ObjectVersion(8)).unwrap()?;

        // Saving the same draft again publishes nothing.
        let again = DraftRestrictions::between(&units(&next), &units(&bytes(&draft)));
        assert_eq!(again.and_then(|again| again.apply(&next, ObjectVersion(9)).unwrap()), None);
        Some(serde_json::from_slice::<Value>(&next).unwrap()["Event"].take())
    }

    fn expected(change: impl Fn(&mut Value)) -> Option<Value> {
        let mut next = event();
        next["timestamp"] = "8".into();
        change(&mut next);
        Some(next)
    }

    #[test]
    fn additions_and_weaker_or_missing_labels_stay_in_the_draft() {
        assert_eq!(restricted(|_| ()), None);
        assert_eq!(restricted(|draft| draft["Tag"] = json!([])), None);
        assert_eq!(restricted(|draft| draft["Tag"] = json!([{ "name": "tlp:clear" }, { "name": "PAP:GREEN" }])), None);
    }

    #[test]
    fn a_stricter_label_is_added_where_the_draft_states_it() {
        let red = |draft: &mut Value| draft["Tag"] = json!([{ "name": "tlp:red" }, { "name": "actor" }]);
        let both = json!([{ "name": "tlp:green" }, { "name": "tlp:red" }]);
        assert_eq!(restricted(red), expected(|next| next["Tag"] = both.clone()));

        let passive = |event: &mut Value| event["Attribute"][1]["Tag"] = json!([{ "name": "PAP:RED" }]);
        let next = expected(|next| {
            passive(next);
            next["Attribute"][1]["timestamp"] = "8".into();
        });
        assert_eq!(restricted(passive), next);
    }

    #[test]
    fn a_narrower_audience_keeps_it_here_and_a_deletion_is_passed_on() {
        let here = expected(|next| next["distribution"] = "0".into());
        assert_eq!(restricted(|draft| draft["distribution"] = "0".into()), here);

        let limit = json!([{ "name": "tlp:green" }, { "name": "cresset:not-releasable-to=\"EE\"" }]);
        assert_eq!(restricted(|draft| draft["Tag"] = limit.clone()), here);

        let deleted = expected(|next| {
            next["Attribute"][0]["deleted"] = true.into();
            next["Attribute"][0]["timestamp"] = "8".into();
        });
        assert_eq!(restricted(|draft| draft["Attribute"][0]["deleted"] = true.into()), deleted);
    }
}
