//! Verifies a push by reading it back. MISP responds with 200 even when it drops elements that fail its validation, and tags that the hub's
//! user may not create.

use std::collections::{HashMap, HashSet};

use cresset_interop::misp::server::DELETABLE;
use cresset_protocol::ids::ObjectUuid;

use super::remote_copy::RemoteCopy;
use super::server::sanitise_remote_text;

#[derive(Debug, Default)]
pub(super) struct MissingOnServer {
    /// Elements that are absent or still in an older state.
    elements: usize,
    first_element: Option<ObjectUuid>,
    /// A TLP or PAP label if one is missing, else any tag.
    tag: Option<String>,
}

impl MissingOnServer {
    pub(super) fn from_comparison(pushed: &RemoteCopy, remote: &RemoteCopy) -> Self {
        let mut missing = Self::default();
        if remote.saved < pushed.saved {
            missing.record_missing_element(pushed);
        }
        missing.record_missing_content(pushed, remote, true);
        missing
    }

    /// Describes the missing parts for the operator; `None` if nothing is missing.
    pub(super) fn describe(&self) -> Option<String> {
        let tag = self.tag.as_ref().map(|tag| {
            format!(
                "the server dropped the tag `{}`: give the hub's user the role `Sync user`",
                sanitise_remote_text(tag)
            )
        });
        let elements = self.first_element.map(|first| {
            let count = self.elements;
            let first = first.hyphenated();
            format!("the server did not store {count} element(s), first {first}: see its audit log")
        });
        [tag, elements].into_iter().flatten().reduce(|tag, elements| format!("{tag}; {elements}"))
    }

    /// Records the tags and descendants of `pushed` that its copy on the server lacks.
    fn record_missing_content(&mut self, pushed: &RemoteCopy, remote: &RemoteCopy, has_tags: bool) {
        // Only one missing tag is reported. A TLP or PAP label matters most, so it replaces any other.
        for tag in pushed.tags.iter().filter(|tag| has_tags && !remote.has_tag(tag)) {
            if self.tag.as_ref().is_none_or(|known| !is_tlp_or_pap_tag(known) && is_tlp_or_pap_tag(tag)) {
                self.tag = Some(tag.clone());
            }
        }

        self.record_elements_missing_remotely(&pushed.references, &remote.references);
        self.record_elements_missing_remotely(&pushed.notes, &remote.notes);

        for list in DELETABLE {
            self.record_missing_in_list(list, pushed, remote);
        }
    }

    /// Compares one list of child elements, such as `Attribute`.
    fn record_missing_in_list(&mut self, list: &str, pushed: &RemoteCopy, remote: &RemoteCopy) {
        let stored: HashMap<_, _> =
            remote.elements_in_list(list).iter().map(|element| (element.uuid, element)).collect();
        for element in pushed.elements_in_list(list).iter().filter(|element| !element.is_deleted) {
            match stored.get(&element.uuid) {
                // A user of the server has deleted the element.
                Some(stored) if stored.is_deleted && !stored.is_emptied => {}
                // MISP has tags on events and attributes only.
                Some(stored) if stored.saved >= element.saved => {
                    self.record_missing_content(element, stored, list == "Attribute")
                }
                _ => self.record_missing_element(element),
            }
        }
    }

    /// Records the undeleted elements of `pushed` whose UUID is not in `remote`.
    fn record_elements_missing_remotely(&mut self, pushed: &[RemoteCopy], remote: &[RemoteCopy]) {
        let stored: HashSet<_> = remote.iter().map(|element| element.uuid).collect();
        for element in pushed {
            if !element.is_deleted && element.uuid.is_some() && !stored.contains(&element.uuid) {
                self.record_missing_element(element);
            }
        }
    }

    fn record_missing_element(&mut self, element: &RemoteCopy) {
        self.elements += 1;
        self.first_element = self.first_element.or(element.uuid);
    }
}

fn is_tlp_or_pap_tag(tag: &str) -> bool {
    tag.split_once(':').is_some_and(|(scheme, _)| ["tlp", "pap"].iter().any(|own| scheme.eq_ignore_ascii_case(own)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn references_and_notes_are_read_back() {
        let uuid = |number: u8| ObjectUuid([number; 16]).hyphenated();
        let event = |references: Value, notes: Value| {
            let object = json!({ "uuid": uuid(2), "ObjectReference": references, "Note": notes });
            RemoteCopy::from_outgoing_event(json!({ "uuid": uuid(1), "Object": [object] }).as_object().unwrap())
                .unwrap()
        };
        let pushed = event(json!([{ "uuid": uuid(3), "Attribute": { "value": "a" } }]), json!([{ "uuid": uuid(4) }]));
        assert_eq!(MissingOnServer::from_comparison(&pushed, &pushed).describe(), None);
        let detail = MissingOnServer::from_comparison(&pushed, &event(json!([]), Value::Null)).describe().unwrap();
        assert!(detail.contains("2 element(s)") && detail.contains(&uuid(3)), "{detail}");
    }
}
