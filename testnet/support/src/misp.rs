//! What MISP 2.5.1 does with an event from another server, for the MISP doubles in tests and scenarios.
//!
//! The rules follow `Event::_add`, `Event::_edit`, `MispObject::editObject` and `Server::pull` in MISP's source. Events are the value of the
//! `Event` key.

use serde_json::{Value, json};

/// Lists whose members keep their identity from version to version.
const ELEMENTS: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];
const ANALYST_DATA: [&str; 3] = ["Note", "Opinion", "Relationship"];
/// Stands for the server's clock, which is ahead of every timestamp that it is sent.
const NOW: &str = "9000000000";

/// The role of the user that saves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The stock role `Sync user`.
    #[default]
    Sync,
    /// Without `perm_tag_editor`, on a server that has no tags yet.
    WithoutTagEditor,
}

/// Whether MISP's validation accepts a UUID.
pub fn is_valid_uuid(uuid: &Value) -> bool {
    let digit =
        |position: usize| uuid.as_str().filter(|text| text.len() == 36).and_then(|text| text.chars().nth(position));
    digit(14).is_some_and(|version| "012345".contains(version))
        && digit(19).is_some_and(|variant| "089ab".contains(variant))
}

/// When an event or element was saved last.
pub fn parse_saved_timestamp(element: &Value) -> u64 {
    let timestamp = &element["timestamp"];
    timestamp.as_u64().or_else(|| timestamp.as_str()?.parse().ok()).unwrap_or_default()
}

/// Returns a new event as MISP stores it. Invalid elements are dropped without an error, and tags are attached even if they are marked
/// as deleted.
///
/// # Errors
/// MISP's reason for storing nothing.
pub fn validate_and_sanitise_event(mut event: Value, role: Role) -> Result<Value, &'static str> {
    if !is_valid_uuid(&event["uuid"]) || !is_valid_uuid(&event["Orgc"]["uuid"]) {
        return Err("Please provide a valid RFC 4122 UUID");
    }
    if is_flag_true(&event["protected"]) {
        return Err("Protected event failed signature validation.");
    }
    if has_unreadable_reply(&event, None) {
        return Err("Invalid or could not deduce analyst data type");
    }
    sanitise_new_element(&mut event, role);
    Ok(event)
}

/// Stores the next version of an event or element. What it omits stays, and so does each element whose timestamp has not advanced.
/// Returns whether it was newer.
pub fn apply_edit(stored: &mut Value, incoming: &Value, role: Role) -> bool {
    if incoming.get("timestamp").is_some() && parse_saved_timestamp(incoming) <= parse_saved_timestamp(stored) {
        return false;
    }
    stored["timestamp"] = json!(NOW);

    // Deleting an element deletes its attributes too.
    if is_flag_true(&incoming["deleted"]) {
        for attribute in members_mut(stored, "Attribute").filter(|attribute| !is_flag_true(&attribute["deleted"])) {
            attribute["deleted"] = json!(true);
            attribute["timestamp"] = json!(NOW);
        }
    }
    merge_fields(stored, incoming, role);
    true
}

/// Merges incoming elements and tags into the stored lists, and replaces the other fields.
fn merge_fields(stored: &mut Value, incoming: &Value, role: Role) {
    for (key, value) in incoming.as_object().into_iter().flatten() {
        merge_field(&mut stored[key], key, value, &incoming["type"], role);
    }
}

/// Merges the incoming `value` of the field `key` into its `stored` value.
fn merge_field(stored: &mut Value, key: &str, value: &Value, element_type: &Value, role: Role) {
    let mut merged = stored.as_array().cloned().unwrap_or_default();
    match value {
        Value::Array(members) if ELEMENTS.contains(&key) => {
            members.iter().for_each(|member| update_or_add_member(&mut merged, member, role));
            *stored = merged.into();
        }
        Value::Array(tags) if key == "Tag" => {
            if role == Role::Sync {
                merge_tags(&mut merged, tags);
            }
            *stored = merged.into();
        }
        // The file stays on disk unless an attachment overwrites it.
        _ if key == "data" && *element_type != "attachment" => {}
        _ => stored.clone_from(value),
    }
}

/// Replaces the stored tags of the same names, and removes those that are marked as deleted.
fn merge_tags(stored: &mut Vec<Value>, incoming: &[Value]) {
    for tag in incoming {
        stored.retain(|known| lowercase_tag_name(known) != lowercase_tag_name(tag));
        if !is_flag_true(&tag["deleted"]) {
            stored.push(tag.clone());
        }
    }
}

fn update_or_add_member(stored: &mut Vec<Value>, member: &Value, role: Role) {
    match stored.iter_mut().find(|known| known["uuid"] == member["uuid"]) {
        Some(known) => _ = apply_edit(known, member, role),
        None if is_valid_uuid(&member["uuid"]) => {
            let mut member = member.clone();
            sanitise_new_element(&mut member, role);
            stored.push(member);
        }
        None => {}
    }
}

/// MISP learns the type of a reply from `note_type_name` alone, and takes a note's own list `Note` for the note.
fn has_unreadable_reply(element: &Value, own_type: Option<&str>) -> bool {
    let members = |list: &str| element[list].as_array().into_iter().flatten();
    let is_unreadable = |list: &str, data: &Value| {
        own_type.is_some_and(|own| own == list || data["note_type_name"] != list)
            || has_unreadable_reply(data, Some(list))
    };
    ANALYST_DATA.into_iter().any(|list| members(list).any(|data| is_unreadable(list, data)))
        || ELEMENTS.into_iter().flat_map(members).any(|member| has_unreadable_reply(member, None))
}

fn sanitise_new_element(element: &mut Value, role: Role) {
    if let Some(tags) = element.get_mut("Tag").and_then(Value::as_array_mut) {
        if role != Role::Sync {
            tags.clear();
        }
        tags.iter_mut().filter_map(Value::as_object_mut).for_each(|tag| _ = tag.remove("deleted"));
    }
    for list in ELEMENTS {
        if let Some(members) = element.get_mut(list).and_then(Value::as_array_mut) {
            members.retain(|member| is_valid_uuid(&member["uuid"]));
            members.iter_mut().for_each(|member| sanitise_new_element(member, role));
        }
    }
}

/// Prepares a pulled event for storing, by lowering its distribution one level. `None` if it has no live content, as MISP then
/// skips it.
pub fn prepare_pulled_event(mut event: Value) -> Option<Value> {
    filter_and_lower_distribution(&mut event, &|_| true);
    has_live_content(&event).then_some(event)
}

/// Prepares an event for a push: drops local-only elements and lowers the distribution one level. `None` if the whole event is
/// local.
pub fn prepare_event_for_push(mut event: Value) -> Option<Value> {
    let may_leave = |element: &Value| !["0", "1"].contains(&distribution_level(element).as_str());
    if !may_leave(&event) {
        return None;
    }

    filter_and_lower_distribution(&mut event, &may_leave);
    event["locked"] = json!(1);
    Some(event)
}

fn filter_and_lower_distribution(element: &mut Value, keeps: &dyn Fn(&Value) -> bool) {
    match distribution_level(element).as_str() {
        "2" => element["distribution"] = json!("1"),
        "1" => element["distribution"] = json!("0"),
        _ => {}
    }
    for list in ELEMENTS {
        if let Some(members) = element.get_mut(list).and_then(Value::as_array_mut) {
            members.retain(keeps);
            members.iter_mut().for_each(|member| filter_and_lower_distribution(member, keeps));
        }
    }
}

fn has_live_content(element: &Value) -> bool {
    let live =
        |list: &str| element[list].as_array().into_iter().flatten().filter(|member| !is_flag_true(&member["deleted"]));
    live("Attribute").chain(live("EventReport")).next().is_some() || live("Object").any(has_live_content)
}

fn members_mut<'e>(element: &'e mut Value, list: &str) -> impl Iterator<Item = &'e mut Value> + use<'e> {
    element.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

fn distribution_level(element: &Value) -> String {
    element["distribution"].to_string().replace('"', "")
}

fn lowercase_tag_name(tag: &Value) -> String {
    tag["name"].as_str().unwrap_or_default().to_lowercase()
}

fn is_flag_true(flag: &Value) -> bool {
    [json!(true), json!(1), json!("1")].contains(flag)
}
