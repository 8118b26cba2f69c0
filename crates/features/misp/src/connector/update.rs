//! Builds the update for a server that has an earlier version of an event, with retracted elements marked as deleted.
//!
//! MISP keeps an element if the update omits it or does not have a later timestamp for it. So each retracted element is listed
//! explicitly, and each changed element gets a later timestamp than on the server.

use std::collections::{BTreeSet, HashMap};

use cresset_interop::misp::served::{DELETABLE, DELETED, Fields, is_true, portable_uuid};
use cresset_misp_events::{empty_file, nothing_said, unstamp_deleted_objects};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::remote_copy::{RemoteCopy, hash_fields};
use crate::reader::KnownElements;

/// The distribution of a retraction. Other servers may be entitled to the element, and must not receive its deletion.
const OWN_ORGANISATION: &str = "0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeletionMode {
    /// The element's content is also overwritten.
    Emptied,
    /// Only the flag is set: some MISP versions reject an emptied element as invalid, and leave it unchanged.
    Bare,
}

#[derive(Debug, Default)]
pub(super) struct UpdateSummary {
    pub(super) removed: BTreeSet<ObjectUuid>,
    pub(super) differs: bool,
}

/// Adds retractions to an outgoing event. Only `known` elements are retracted; elements added on the server are kept.
pub(super) fn reconcile_with_remote_copy(
    event: &mut Fields,
    remote: &RemoteCopy,
    known: &KnownElements,
    deletion: DeletionMode,
) -> UpdateSummary {
    let mut shown = BTreeSet::new();
    collect_uuids(event, &mut shown);
    let mut builder = UpdateBuilder { known, current: shown, deletion, removed: BTreeSet::new() };
    let differs = builder.reconcile_element(event, remote, UNLABELLED)
        || hash_fields(event) != remote.content_hash
        || lacks_tags(event, remote);
    // Otherwise the server rejects the update as not newer.
    raise_timestamp_above(event, remote.saved);
    unstamp_deleted_objects(event);
    UpdateSummary { removed: builder.removed, differs }
}

/// Builds the JSON of an update that empties an event on a MISP server: its title is overwritten, and its tags and
/// all elements that satisfy `must_remove` are deleted. MISP keeps whatever an update omits, so each of them is
/// taken from `remote`, the server's copy, and listed as deleted.
pub(super) fn build_emptied_event(
    event: &ObjectUuid,
    remote: &RemoteCopy,
    must_remove: &impl Fn(&ObjectUuid) -> bool,
    deletion: DeletionMode,
) -> Value {
    let deleted_tag = |tag: &String| json!({ "name": tag, "deleted": true });
    let event_fields = [
        ("uuid", portable_uuid(event).hyphenated().into()),
        ("info", DELETED.into()),
        // MISP accepts only an update that is newer than its copy.
        ("timestamp", remote.saved.saturating_add(1).to_string().into()),
        // MISP forwards the emptied event to the organisation's other servers only if it is published.
        ("published", true.into()),
        ("locked", true.into()),
        // Other organisations may still be entitled to the content, and must not receive the deletion.
        ("distribution", OWN_ORGANISATION.into()),
        ("Tag", remote.tags.iter().map(deleted_tag).collect()),
    ];
    let mut fields = Fields::from_iter(event_fields.map(|(key, value): (&str, Value)| (key.to_owned(), value)));

    for list in DELETABLE {
        fields.insert(list.to_owned(), build_list_deletions(list, remote, must_remove, deletion).into());
    }

    // MISP would ignore our changes to a deleted object's attributes as too old, unless they have no timestamp.
    unstamp_deleted_objects(&mut fields);
    json!({ "Event": fields })
}

/// Builds the deletions for one list of an event, such as `Attribute`.
fn build_list_deletions(
    list: &str,
    remote: &RemoteCopy,
    must_remove: &impl Fn(&ObjectUuid) -> bool,
    deletion: DeletionMode,
) -> Vec<Value> {
    let mut deletions = Vec::new();
    for element in remote.elements_in_list(list) {
        let is_selected = element.uuid.as_ref().is_some_and(must_remove);
        // An element that is already empty need not be sent again.
        if is_selected && (has_content(element, must_remove) || element.count_undeleted(must_remove) > 0) {
            deletions.push(build_deletion(list, element, must_remove, deletion).into());
        }
    }
    deletions
}

struct UpdateBuilder<'a> {
    known: &'a KnownElements,
    /// Elements that the event has now.
    current: BTreeSet<ObjectUuid>,
    deletion: DeletionMode,
    removed: BTreeSet<ObjectUuid>,
}

impl UpdateBuilder<'_> {
    /// Adds retractions to an element and its children; returns whether the server's copy differs.
    fn reconcile_element(&mut self, element: &mut Fields, remote: &RemoteCopy, inherited: EffectiveLabels) -> bool {
        let labels = inherited.with_element_tags(tag_names(element));
        let mut differs = append_obsolete_tag_deletions(element, remote, labels, self.known);

        // Notes can only be deleted by hand. Listing them here gets them reported as still there.
        let notes = remote.notes.iter().filter(|note| !note.is_deleted).filter_map(|note| note.uuid);
        let notes: Vec<ObjectUuid> = notes.filter(|note| self.must_remove(note)).collect();
        self.removed.extend(notes);
        differs |= lacks_notes(element, remote);

        for list in DELETABLE {
            let members = remote.elements_in_list(list);
            if !members.is_empty() || element.contains_key(list) {
                differs |= self.reconcile_list(element, list, members, labels);
            }
        }
        differs
    }

    /// Prepares one list of an outgoing MISP event or object, such as `Attribute`, so that the server really
    /// applies it. MISP ignores members that are not newer, and keeps those that are omitted. So changed members
    /// get a later timestamp, and removed ones are appended as deletions. `remote_members` is the server's list,
    /// and `inherited` has the parent's handling labels. Returns whether the two lists differ.
    fn reconcile_list(
        &mut self,
        element: &mut Fields,
        list: &str,
        remote_members: &[RemoteCopy],
        inherited: EffectiveLabels,
    ) -> bool {
        // Create the list if we have none, since deletions may have to go into it.
        let members = element.entry(list).or_insert_with(|| Value::Array(Vec::new()));
        let Some(members) = members.as_array_mut() else { return false };
        let positions = index_by_uuid(members);

        // Each member on the server either has a counterpart in our list, or may have to be deleted.
        let mut matched = 0;
        let mut differs = false;
        for remote in remote_members {
            let Some(uuid) = remote.uuid else { continue };
            let member = positions.get(&uuid).and_then(|position| members.get_mut(*position));

            if let Some(Value::Object(member)) = member {
                matched += 1;
                differs |= self.reconcile_and_raise_timestamp(list, member, remote, inherited);
            } else if let Some(deletion) = self.retract_server_only_element(list, uuid, remote) {
                // It came from us, and we no longer send it.
                members.push(deletion.into());
                differs = true;
            }
        }

        // Any of our members that found no counterpart is new to the server.
        let has_new_members = matched < positions.len();
        differs || has_new_members
    }

    /// Handles an element that only the server has. Returns its deletion if it came from this hub and has content.
    fn retract_server_only_element(&mut self, list: &str, uuid: ObjectUuid, remote: &RemoteCopy) -> Option<Fields> {
        // Retract even if the element is already deleted on the server, because a soft delete keeps the value.
        let must_remove = |element: &ObjectUuid| self.must_remove(element);
        if must_remove(&uuid) && has_content(remote, &must_remove) {
            let deletion = build_deletion(list, remote, &must_remove, self.deletion);
            self.record_removal(remote);
            return Some(deletion);
        }

        // It may come from an erased version or have been added on the server. Report it for a manual check.
        if !remote.is_deleted && self.known.has_gaps && !self.current.contains(&uuid) {
            self.removed.insert(uuid);
        }
        None
    }

    /// Gives a member that both sides have a later timestamp if it has changed. Returns whether it has.
    fn reconcile_and_raise_timestamp(
        &mut self,
        list: &str,
        member: &mut Fields,
        remote: &RemoteCopy,
        inherited: EffectiveLabels,
    ) -> bool {
        let has_changed = self.reconcile_element(member, remote, inherited)
            || differs_from_remote(member, remote)
            || (list == "Attribute" && !remote.is_deleted && lacks_tags(member, remote));

        if has_changed {
            if remote.has_file && member.get("value").is_some_and(|value| value == DELETED) {
                empty_file(member);
            }
            raise_timestamp_above(member, remote.saved);
        }
        has_changed
    }

    /// Records a retracted element and its attributes, so that their deletion can be verified.
    fn record_removal(&mut self, remote: &RemoteCopy) {
        for element in std::iter::once(remote).chain(remote.elements_in_list("Attribute")) {
            if !element.is_deleted
                && let Some(uuid) = element.uuid
                && self.must_remove(&uuid)
            {
                self.removed.insert(uuid);
            }
        }
    }

    fn must_remove(&self, element: &ObjectUuid) -> bool {
        self.known.contains(element) && !self.current.contains(element)
    }
}

/// Whether an element, or one of its attributes to be retracted, still has content.
fn has_content(remote: &RemoteCopy, must_remove: &dyn Fn(&ObjectUuid) -> bool) -> bool {
    let is_left = |attribute: &RemoteCopy| !attribute.is_emptied && attribute.uuid.as_ref().is_some_and(must_remove);
    !remote.is_emptied || remote.elements_in_list("Attribute").iter().any(is_left)
}

/// Whether the server lacks one of the element's tags, for example because it dropped the tag in an earlier push.
fn lacks_tags(element: &Fields, remote: &RemoteCopy) -> bool {
    tag_names(element).any(|tag| !remote.has_tag(tag))
}

/// Whether the server lacks a note on the element. MISP only imports notes from elements that are newer than its copy.
fn lacks_notes(element: &Fields, remote: &RemoteCopy) -> bool {
    let stored: BTreeSet<ObjectUuid> = remote.notes.iter().filter_map(|note| note.uuid).collect();
    let lists = ["Note", "Opinion", "Relationship"].into_iter().filter_map(|list| element.get(list)?.as_array());
    lists.flatten().filter_map(uuid_of).any(|note| !stored.contains(&note))
}

fn differs_from_remote(element: &Fields, remote: &RemoteCopy) -> bool {
    match (is_true(element.get("deleted")), remote.is_deleted) {
        (false, false) => hash_fields(element) != remote.content_hash,
        // A deletion by somebody on the server is respected.
        (false, true) => remote.is_emptied,
        (true, false) => true,
        (true, true) => false,
    }
}

/// Builds the JSON that makes a MISP server delete `remote`, an element of its `list` (such as `Object`), and those
/// of its attributes that satisfy `must_remove`. MISP only flags a deleted element and keeps its value, so
/// `deletion` says whether to overwrite the content as well.
fn build_deletion(
    list: &str,
    remote: &RemoteCopy,
    must_remove: &dyn Fn(&ObjectUuid) -> bool,
    deletion: DeletionMode,
) -> Fields {
    let mut element = match deletion {
        // The flag, and placeholders in place of the content.
        DeletionMode::Emptied => nothing_said(list),

        // Only the flag, for MISP versions that reject an emptied element.
        DeletionMode::Bare => [("deleted".to_owned(), true.into())].into_iter().collect(),
    };
    if remote.has_file && deletion == DeletionMode::Emptied {
        empty_file(&mut element);
    }

    // MISP applies the change only if its timestamp is later than that of its own copy. The distribution keeps the
    // deletion from spreading to other organisations, which may still be entitled to the element.
    element.insert("uuid".into(), remote.uuid.map(|uuid| uuid.hyphenated()).into());
    element.insert("distribution".into(), OWN_ORGANISATION.into());
    element.insert("timestamp".into(), remote.saved.saturating_add(1).to_string().into());

    let attributes: Vec<Value> = remote
        .elements_in_list("Attribute")
        .iter()
        .filter(|attribute| attribute.uuid.as_ref().is_some_and(must_remove))
        .map(|attribute| build_deletion("Attribute", attribute, must_remove, deletion).into())
        .collect();
    if !attributes.is_empty() {
        element.insert("Attribute".into(), attributes.into());
    }
    element
}

/// Maps the UUID of each member to its position in the list.
fn index_by_uuid(members: &[Value]) -> HashMap<ObjectUuid, usize> {
    members.iter().enumerate().filter_map(|(position, member)| Some((uuid_of(member)?, position))).collect()
}

/// Gives an element a later timestamp than it has on the server.
pub(super) fn raise_timestamp_above(element: &mut Fields, saved: u64) {
    let own = element.get("timestamp").and_then(|time| time.as_u64().or_else(|| time.as_str()?.parse().ok()));
    if own.unwrap_or_default() <= saved {
        element.insert("timestamp".into(), saved.saturating_add(1).to_string().into());
    }
}

fn collect_uuids(element: &Fields, found: &mut BTreeSet<ObjectUuid>) {
    for member in element.values().filter_map(Value::as_array).flatten() {
        found.extend(uuid_of(member));
        if let Some(member) = member.as_object() {
            collect_uuids(member, found);
        }
    }
}

fn uuid_of(element: &Value) -> Option<ObjectUuid> {
    crate::ids::parse_json_uuid(element.get("uuid"))
}

fn tag_names(element: &Fields) -> impl Iterator<Item = &str> {
    element.get("Tag").and_then(Value::as_array).into_iter().flatten().filter_map(|tag| tag.get("name")?.as_str())
}

/// Appends deletions for tags that the author has removed, and for labels that are weaker than the element's
/// current ones: a reader who saw both could choose the weaker. Returns whether there were any.
fn append_obsolete_tag_deletions(
    element: &mut Fields,
    remote: &RemoteCopy,
    strictness: EffectiveLabels,
    known: &KnownElements,
) -> bool {
    let deletions: Vec<Value> = remote
        .tags
        .iter()
        .filter(|tag| strictness.is_stricter_than(tag) || was_tag_pushed(remote, tag, known))
        .filter(|tag| !has_tag(element, tag))
        .map(|tag| json!({ "name": tag, "deleted": true }))
        .collect();
    if deletions.is_empty() {
        return false;
    }

    match element.entry("Tag").or_insert_with(|| Value::Array(Vec::new())) {
        Value::Array(tags) => tags.extend(deletions),
        other => *other = deletions.into(),
    }
    true
}

/// Whether any version at this hub had `tag` on the element of which `remote` is the server's copy.
fn was_tag_pushed(remote: &RemoteCopy, tag: &str, known: &KnownElements) -> bool {
    remote.uuid.is_some_and(|uuid| known.tags.contains(&(uuid, tag.to_lowercase())))
}

/// Whether an element has a tag. MISP compares names without regard to case.
fn has_tag(element: &Fields, tag: &str) -> bool {
    tag_names(element).any(|own| own.trim().to_lowercase() == tag.trim().to_lowercase())
}

#[derive(Clone, Copy, Debug)]
struct EffectiveLabels {
    tlp: usize,
    pap: usize,
}

/// TLP levels from weakest to strictest, each with its aliases.
const TLP: [&[&str]; 5] =
    [&["tlp:clear", "tlp:white"], &["tlp:green"], &["tlp:amber"], &["tlp:amber+strict"], &["tlp:red"]];
const PAP: [&[&str]; 4] = [&["pap:clear", "pap:white"], &["pap:green"], &["pap:amber"], &["pap:red"]];
/// The labels assumed for an unlabelled element: the weakest TLP, and PAP:AMBER.
const UNLABELLED: EffectiveLabels = EffectiveLabels { tlp: 0, pap: 2 };

impl EffectiveLabels {
    /// The labels within an element that has these tags. Its own PAP replaces the inherited one; TLP can only get stricter.
    fn with_element_tags<'t>(self, tags: impl Iterator<Item = &'t str>) -> Self {
        let mut tlp = self.tlp;
        let mut pap = None;
        for tag in tags {
            tlp = tlp.max(label_rank(&TLP, tag).unwrap_or_default());
            pap = pap.max(label_rank(&PAP, tag));
        }
        Self { tlp, pap: pap.unwrap_or(self.pap) }
    }

    fn is_stricter_than(self, tag: &str) -> bool {
        label_rank(&TLP, tag).is_some_and(|tlp| tlp < self.tlp)
            || label_rank(&PAP, tag).is_some_and(|pap| pap < self.pap)
    }
}

fn label_rank(labels: &[&[&str]], tag: &str) -> Option<usize> {
    labels.iter().position(|names| names.iter().any(|name| name.eq_ignore_ascii_case(tag)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uuid(number: u8) -> ObjectUuid {
        ObjectUuid([number; 16])
    }

    fn attribute(number: u8, saved: u64, value: &str, tag: &str) -> Value {
        json!({ "uuid": uuid(number).hyphenated(), "timestamp": saved.to_string(), "type": "domain", "value": value, "deleted": false, "Tag": [{ "name": tag }] })
    }

    fn event(saved: u64, attributes: Value, objects: Value) -> Value {
        json!({ "uuid": uuid(0).hyphenated(), "info": "x", "timestamp": saved.to_string(), "Tag": [{ "name": "tlp:green" }], "Attribute": attributes, "Object": objects })
    }

    fn object(number: u8, saved: u64, attributes: Value) -> Value {
        json!({ "uuid": uuid(number).hyphenated(), "timestamp": saved.to_string(), "name": "file", "Attribute": attributes })
    }

    fn update(ours: Value, theirs: &Value, known: &[u8]) -> (Value, UpdateSummary) {
        let remote = RemoteCopy::parse_view_response("x", json!({ "Event": theirs }).to_string().as_bytes()).unwrap();
        let Value::Object(mut event) = ours else { panic!() };
        let known =
            KnownElements { elements: known.iter().map(|number| uuid(*number)).collect(), ..KnownElements::default() };
        let update = reconcile_with_remote_copy(&mut event, &remote, &known, DeletionMode::Emptied);
        (event.into(), update)
    }

    #[test]
    fn retracted_elements_are_emptied_and_the_rest_stays() {
        let of = |number| attribute(number, 5, "secret.example", "tlp:green");
        let theirs = event(
            5,
            json!([of(1), of(2), of(9)]),
            json!([object(3, 5, json!([of(4), of(5)])), object(6, 5, json!([of(7)]))]),
        );
        // Attribute 9 is somebody else's.
        let ours = event(8, json!([of(1)]), json!([object(3, 5, json!([of(4)]))]));
        let (event, update) = update(ours, &theirs, &[1, 2, 3, 4, 5, 6, 7]);
        assert_eq!((update.differs, update.removed), (true, [2, 5, 6, 7].map(uuid).into()));
        let gone = &event["Attribute"][1];
        assert_eq!(
            (&gone["uuid"], &gone["deleted"], &gone["timestamp"]),
            (&json!(uuid(2).hyphenated()), &json!(true), &json!("6"))
        );
        assert_eq!((event["Attribute"].as_array().unwrap().len(), event.to_string().matches("secret").count()), (2, 2));
        // A server looks into an object only if its timestamp is later.
        assert_eq!(
            (&event["timestamp"], &event["Attribute"][0]["timestamp"], &event["Object"][0]["timestamp"]),
            (&json!("8"), &json!("5"), &json!("6"))
        );
        assert_eq!(event["Object"][1]["Attribute"][0]["deleted"], true);
    }

    #[test]
    fn foreign_attributes_stay_and_soft_deleted_ones_are_emptied() {
        let of = |number| attribute(number, 5, "secret.example", "tlp:green");
        let mut theirs = event(5, json!([of(1)]), json!([object(2, 5, json!([of(3), of(9)]))]));
        theirs["Attribute"][0]["deleted"] = json!(true);
        let (event, update) = update(event(8, json!([]), json!([])), &theirs, &[1, 2, 3]);
        assert_eq!(update.removed, [2, 3].map(uuid).into());
        assert_eq!(event["Attribute"][0]["value"], DELETED);
        assert!(!event.to_string().contains(&uuid(9).hyphenated()), "{event}");
    }

    #[test]
    fn times_that_policy_drops_are_a_difference() {
        let ours = event(5, json!([attribute(1, 5, "a.example", "x")]), json!([]));
        let mut theirs = ours.clone();
        theirs["Attribute"][0]["first_seen"] = json!("2026-01-01T00:00:00Z");
        assert!(update(ours, &theirs, &[1]).1.differs);
    }

    #[test]
    fn the_same_event_needs_no_update() {
        let same = event(5, json!([attribute(1, 5, "a.example", "tlp:green")]), json!([]));
        let (_, update) = update(same.clone(), &same, &[1]);
        assert!(!update.differs && update.removed.is_empty());
    }

    #[test]
    fn retracted_elements_are_restored_but_not_those_deleted_by_others() {
        let mut theirs = event(9, json!([attribute(1, 9, DELETED, "x"), attribute(2, 9, "b.example", "x")]), json!([]));
        theirs["Attribute"][0]["deleted"] = json!(true);
        theirs["Attribute"][1]["deleted"] = json!(true);
        let ours = event(5, json!([attribute(1, 5, "a.example", "x"), attribute(2, 5, "b.example", "x")]), json!([]));
        let (event, update) = update(ours, &theirs, &[1, 2]);
        assert!(update.differs);
        assert_eq!(
            (&event["timestamp"], &event["Attribute"][0]["timestamp"], &event["Attribute"][1]["timestamp"]),
            (&json!("10"), &json!("10"), &json!("5"))
        );
    }

    #[test]
    fn weaker_labels_are_removed_and_stricter_ones_stay() {
        let mut theirs = event(
            5,
            json!([attribute(1, 5, "a.example", "tlp:green"), attribute(2, 5, "b.example", "tlp:red")]),
            json!([]),
        );
        theirs["Attribute"][1]["Tag"] = json!([{ "name": "tlp:red" }, { "name": "x" }]);
        theirs["Tag"] = json!([{ "name": "tlp:green" }, { "name": "PAP:GREEN" }, { "name": "x" }]);
        let mut ours =
            event(5, json!([attribute(1, 5, "a.example", "x"), attribute(2, 5, "b.example", "x")]), json!([]));
        ours["Tag"] = json!([{ "name": "tlp:amber" }]);
        let (event, _) = update(ours, &theirs, &[1, 2]);
        let gone = |tag: &str| json!({ "name": tag, "deleted": true });
        assert_eq!(event["Tag"], json!([{ "name": "tlp:amber" }, gone("tlp:green"), gone("PAP:GREEN")]));
        assert_eq!(event["Attribute"][0]["Tag"], json!([{ "name": "x" }, gone("tlp:green")]));
        assert_eq!(
            (&event["Attribute"][0]["timestamp"], &event["Attribute"][1]["timestamp"]),
            (&json!("6"), &json!("5"))
        );
    }

    #[test]
    fn a_retracted_note_is_reported() {
        let mut theirs = event(5, json!([attribute(1, 5, "a.example", "x")]), json!([]));
        theirs["Attribute"][0]["Note"] = json!([{ "uuid": uuid(2).hyphenated() }, { "uuid": uuid(3).hyphenated() }]);
        let ours = event(6, json!([attribute(1, 5, "a.example", "x")]), json!([]));
        assert_eq!(update(ours, &theirs, &[1, 2]).1.removed, [uuid(2)].into());
    }

    #[test]
    fn an_emptied_event_has_no_content() {
        let theirs = event(
            5,
            json!([attribute(1, 5, "secret.example", "x"), attribute(9, 5, "added there", "x")]),
            json!([object(2, 5, json!([attribute(3, 5, "secret.example", "x")]))]),
        );
        let remote = RemoteCopy::parse_view_response("x", json!({ "Event": theirs }).to_string().as_bytes()).unwrap();
        let gone = build_emptied_event(&uuid(0), &remote, &|element| *element != uuid(9), DeletionMode::Emptied);
        assert_eq!(gone["Event"]["Attribute"].as_array().unwrap().len(), 1);
        assert!(!gone.to_string().contains("secret"), "{gone}");
        let event = &gone["Event"];
        assert_eq!((&event["timestamp"], &event["Tag"][0]["deleted"]), (&json!("6"), &json!(true)));
        assert_eq!(
            (&event["Attribute"][0]["deleted"], &event["Object"][0]["Attribute"][0]["deleted"]),
            (&json!(true), &json!(true))
        );
    }
}
