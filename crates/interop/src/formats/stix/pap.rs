//! States PAP:RED in the markings of objects that have it only from a text or from another object.

use std::collections::BTreeSet;

use cresset_protocol::object::marking::{Marking, Pap};
use cresset_protocol::object::view::VerifiedView;

use super::definition::build_statement_marking;
use super::document::{OBJECTS, ObjectEditor, read_string_list};
use super::marking_definitions::MarkingDefinitions;
use crate::formats::format::RebuildError;
use crate::values::json::{self, Value, quote_json_string};

/// Labels the objects of one view.
pub(super) struct RedPapLabeller {
    known: MarkingDefinitions,
    ids: BTreeSet<String>,
    definition: serde_json::Value,
    /// The widest marking among the objects that were labelled.
    widest: Option<Marking>,
}

impl RedPapLabeller {
    /// `None` if nothing in the view is PAP:RED.
    pub(super) fn from_view(view: &VerifiedView) -> Result<Option<Self>, RebuildError> {
        if view.units().markings().all(|marking| marking.pap != Pap::Red) {
            return Ok(None);
        }

        let mut known = MarkingDefinitions::default();
        let mut ids = BTreeSet::new();
        json::each_member(view.units(), &[OBJECTS], |member| {
            let object = json::parse(member.json.as_bytes()).map_err(RebuildError::Value)?;
            if is_marking_definition(&object) {
                known.add_if_marking_definition(&object, &mut Vec::new());
                ids.extend(object.text_at("id").map(String::from));
            }
            Ok(())
        })?;
        Ok(Some(Self { known, ids, definition: build_statement_marking(Pap::Red.label()), widest: None }))
    }

    /// The object with the label, or `None` if it needs none. `granular` are the definitions that mark its properties.
    pub(super) fn add_red_pap_if_missing(
        &mut self,
        object: &Value<'_>,
        marking: &Marking,
        granular: &[String],
    ) -> Option<String> {
        if marking.pap != Pap::Red || is_marking_definition(object) {
            return None;
        }
        let mut references: Vec<String> =
            read_string_list(object, "object_marking_refs").into_iter().map(Into::into).collect();
        if references
            .iter()
            .chain(granular)
            .any(|id| self.known.resolve_and_track_unreadable(id, &mut Vec::new()).pap == Some(Pap::Red))
        {
            return None;
        }

        if self.widest.as_ref().is_none_or(|widest| marking.tlp < widest.tlp) {
            self.widest = Some(marking.clone());
        }
        references.push(self.definition_id()?.to_owned());
        let references: Vec<String> = references.iter().map(|id| quote_json_string(id)).collect();

        let mut edited = ObjectEditor::from_object(object);
        edited.set("object_marking_refs", format!("[{}]", references.join(",")));
        Some(edited.finish())
    }

    /// The label's definition and the marking to serve it under, if it was used and the view lacks it.
    pub(super) fn into_definition(self) -> Option<(String, Marking)> {
        if self.ids.contains(self.definition_id()?) {
            return None;
        }
        Some((self.definition.to_string(), self.widest?))
    }

    fn definition_id(&self) -> Option<&str> {
        self.definition.get("id")?.as_str()
    }
}

fn is_marking_definition(object: &Value<'_>) -> bool {
    object.text_at("type").as_deref() == Some("marking-definition")
}
