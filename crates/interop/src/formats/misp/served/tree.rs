//! The elements of an event as a tree: which kinds there are, what may be nested in what, how to find one, and what a
//! server shows only to its own users.

use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use super::event::ServedEvent;
use super::fields::{
    EventName, Fields, derive_v8_uuid, is_true, json_objects_mut, members, members_mut, number_of, scalar_to_string,
    tag_names, uuid_of,
};
use super::markings::ElementLabels;
use crate::formats::misp::schema::is_server_local_field;

/// An element of an event, or the event itself.
#[derive(Clone, Debug)]
pub struct Element<'e> {
    /// The element's fields as served.
    pub fields: &'e Fields,
    pub parent: Option<&'e Fields>,
    /// The kind and identity of each element on the path from the event to this one.
    pub path: Vec<(ElementKind, ObjectUuid)>,
}

impl Element<'_> {
    pub fn kind(&self) -> ElementKind {
        self.path.last().map_or(ElementKind::Event, |(kind, _)| *kind)
    }

    pub fn uuid(&self) -> Option<ObjectUuid> {
        uuid_of(self.fields)
    }

    /// The element's unique key within its kind: its UUID, except for proposals.
    pub fn identity(&self) -> Option<ObjectUuid> {
        self.kind().identify_element(self.fields)
    }

    pub fn has_tag(&self, name: &str) -> bool {
        tag_names(self.fields).any(|tag| tag == name)
    }
}

cresset_protocol::states! {
    /// The kind of an element in a MISP event.
    #[derive(PartialOrd, Ord, Hash)]
    ElementKind {
        /// The event itself.
        Event = "Event",
        /// An attribute, alone or in an object.
        Attribute = "Attribute",
        /// An object.
        Object = "Object",
        /// An event report.
        Report = "EventReport",
        /// A reference from an object to another element.
        Reference = "ObjectReference",
        /// A proposal to add, change or delete an attribute.
        Proposal = "ShadowAttribute",
        /// An analyst's note.
        Note = "Note",
        /// An analyst's opinion.
        Opinion = "Opinion",
        /// An analyst's relationship between two elements.
        Relationship = "Relationship",
        /// A galaxy, with those of its clusters that are used here.
        Galaxy = "Galaxy",
        /// A galaxy cluster.
        Cluster = "GalaxyCluster",
    }
}

impl ElementKind {
    /// What MISP calls analyst data.
    pub const ANALYST_DATA: [Self; 3] = [Self::Note, Self::Opinion, Self::Relationship];

    /// MISP's name for it: the key of its list, and the wrapper around a single one.
    pub const fn key(self) -> &'static str {
        self.name()
    }

    /// Whether it is a note, an opinion or a relationship.
    pub fn is_analyst_data(self) -> bool {
        Self::ANALYST_DATA.contains(&self)
    }

    /// Whether it is analyst data or a proposal.
    pub fn is_annotation(self) -> bool {
        self == Self::Proposal || self.is_analyst_data()
    }

    /// The kinds that an element of this kind has lists of.
    pub const fn child_kinds(self) -> &'static [Self] {
        use ElementKind::{
            Attribute, Cluster, Galaxy, Note, Object, Opinion, Proposal, Reference, Relationship, Report,
        };
        match self {
            Self::Event => &[Attribute, Object, Report, Galaxy, Proposal, Note, Opinion, Relationship],
            Attribute => &[Galaxy, Proposal, Note, Opinion, Relationship],
            Object => &[Attribute, Reference, Note, Opinion, Relationship],
            Report | Cluster | Note | Opinion | Relationship => &Self::ANALYST_DATA,
            Galaxy => &[Cluster],
            Reference | Proposal => &[],
        }
    }

    /// What identifies an element of this kind: its UUID. A proposal to change an attribute has that attribute's UUID, so
    /// proposals are told apart by what they propose, as MISP does.
    pub fn identify_element(self, fields: &Fields) -> Option<ObjectUuid> {
        let uuid = uuid_of(fields)?;
        if self != Self::Proposal {
            return Some(uuid);
        }
        let [type_name, value, comment] = ["type", "value", "comment"].map(|key| scalar_to_string(fields.get(key)));
        let flags = ["to_ids", "proposal_to_delete"].map(|key| u8::from(is_true(fields.get(key))));
        Some(derive_v8_uuid(&[
            b"proposal",
            &uuid.0,
            type_name.as_bytes(),
            value.as_bytes(),
            comment.as_bytes(),
            &flags,
        ]))
    }
}

impl ServedEvent {
    /// The elements that `is_wanted` accepts by kind and identity, parents first.
    pub fn elements(&self, is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool) -> Vec<Element<'_>> {
        let mut found = Vec::new();
        if is_wanted(ElementKind::Event, &self.uuid) {
            found.push(Element { fields: &self.fields, parent: None, path: Vec::new() });
        }
        collect_descendants(&self.fields, ElementKind::Event, &mut Vec::new(), is_wanted, &mut found);
        found
    }

    /// Finds an element of one kind by UUID or number.
    pub fn find(&self, kind: ElementKind, name: EventName) -> Option<Element<'_>> {
        self.elements(&|found, uuid| found == kind && name.is_of(uuid)).into_iter().next()
    }

    /// Visits every element below the event, parents first.
    pub fn for_each_element_mut(&mut self, visit: &mut dyn FnMut(ElementKind, ObjectUuid, &mut Fields)) {
        visit_descendants_mut(&mut self.fields, ElementKind::Event, visit);
    }

    /// Gives the event's reports, references, proposals and notes their numeric ids on this server. MISP's ids are
    /// local to a server, so those from the source would name other elements here.
    pub(super) fn replace_source_element_ids(&mut self) {
        let numbering = self.numbering.clone();
        let id_of = |uuid: &ObjectUuid| Value::from(numbering.number_of(uuid).to_string());
        let event_id = id_of(&self.uuid);

        self.for_each_element_mut(&mut |kind, uuid, fields| {
            let id = match kind {
                // Attributes and objects have their ids already.
                ElementKind::Attribute | ElementKind::Object => return,
                ElementKind::Report | ElementKind::Reference => id_of(&uuid),
                // Proposals and notes are looked up among their own kind, so a number derived from the UUID is enough.
                _ => number_of(&uuid).to_string().into(),
            };
            fields.insert("id".into(), id);
            if matches!(kind, ElementKind::Report | ElementKind::Reference | ElementKind::Proposal) {
                fields.insert("event_id".into(), event_id.clone());
            }
        });
    }

    /// Finds the event itself, an attribute or an object, by UUID or number.
    pub fn element(&self, name: EventName) -> Option<Element<'_>> {
        let kinds = [ElementKind::Event, ElementKind::Attribute, ElementKind::Object];
        self.elements(&|kind, uuid| kinds.contains(&kind) && name.is_of(uuid)).into_iter().next()
    }

    pub fn element_labels(&self, element: &Element<'_>) -> &ElementLabels {
        let uuid = element.uuid();
        match element.kind() {
            ElementKind::Event => self.markings.container(),
            ElementKind::Attribute | ElementKind::Object => self.markings.get_for_attribute_or_object(uuid.as_ref()),
            _ => uuid.and_then(|uuid| self.markings.find_labels_by_uuid(&uuid)).unwrap_or(self.markings.container()),
        }
    }

    /// Recursively removes data meant only for this server's organisation, as MISP does before it synchronises an event. The other
    /// server would show it to everyone who can see the event.
    pub fn leave_out_own_notes(&mut self) {
        remove_local_data(&mut self.fields);
    }
}

fn collect_descendants<'e>(
    parent: &'e Fields,
    kind: ElementKind,
    path: &mut Vec<(ElementKind, ObjectUuid)>,
    is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
    found: &mut Vec<Element<'e>>,
) {
    for &kind in kind.child_kinds() {
        for fields in members(parent, kind.key()) {
            let Some(uuid) = kind.identify_element(fields) else { continue };
            path.push((kind, uuid));
            if is_wanted(kind, &uuid) {
                found.push(Element { fields, parent: Some(parent), path: path.clone() });
            }
            collect_descendants(fields, kind, path, is_wanted, found);
            path.pop();
        }
    }
}

fn visit_descendants_mut(
    parent: &mut Fields,
    kind: ElementKind,
    visit: &mut dyn FnMut(ElementKind, ObjectUuid, &mut Fields),
) {
    for &kind in kind.child_kinds() {
        for fields in members_mut(parent, kind.key()) {
            if let Some(uuid) = kind.identify_element(fields) {
                visit(kind, uuid, fields);
                visit_descendants_mut(fields, kind, visit);
            }
        }
    }
}

/// Lists whose members have their own `local` flag.
const LABELS: [&str; 6] = ["Tag", "EventTag", "AttributeTag", "GalaxyClusterRelationTag", "Galaxy", "GalaxyCluster"];

fn remove_local_data(fields: &mut Fields) {
    // Keep the lists, because clients expect some of them even if empty.
    fields.retain(|key, value| !is_server_local_field(key) || value.is_array());
    for (key, value) in fields.iter_mut() {
        match value {
            Value::Array(members) if is_server_local_field(key) => members.clear(),
            Value::Array(members) if LABELS.contains(&key.as_str()) => members.retain(|label| !is_unexported(label)),
            _ => {}
        }
        json_objects_mut(value).for_each(remove_local_data);
    }
}

/// Whether a tag or cluster is local. Some MISP responses nest the tag in a link record.
pub fn is_local(label: &Value) -> bool {
    is_true(label.get("local")) || label.get("Tag").is_some_and(|tag| is_true(tag.get("local")))
}

/// Whether MISP omits a tag, galaxy or cluster from exports.
pub fn is_unexported(label: &Value) -> bool {
    let tag = label.get("Tag").filter(|tag| tag.is_object()).unwrap_or(label);
    let exportable = tag.get("exportable").filter(|flag| !flag.is_null());
    is_local(label) || is_true(tag.get("local_only")) || exportable.is_some() && !is_true(exportable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::formats::misp::served::tests::serve;

    #[test]
    fn notes_of_the_house_stay_in_the_house() {
        let tags = json!([{ "name": "tlp:green" }, { "name": "case:4711-insider", "local": true }, { "name": "case:4712", "local": "1" }, { "name": "case:4713", "exportable": false }]);
        let mut event = serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x", "Tag": tags,
            "event_creator_email": "somebody@cert.example",
            "RelatedEvent": [{ "Event": { "uuid": "0b1c2d3e-0000-4000-8000-000000000002", "info": "secret title" } }],
            "Object": [{ "name": "file", "Attribute": [{
                "type": "domain", "value": "a.example", "Tag": tags, "Feed": [{ "name": "secret feed" }],
                "Sighting": [{ "source": "secret sensor" }],
            }]}],
        }}));
        event.leave_out_own_notes();
        let text = event.into_document().to_string();
        assert!(["tlp:green", "a.example", "\"RelatedEvent\":[]"].iter().all(|kept| text.contains(kept)), "{text}");
        assert!(["case:", "secret", "somebody"].iter().all(|note| !text.contains(note)), "{text}");
    }
}
