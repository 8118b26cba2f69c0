//! The roles of the fields of alerts and messages.

use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueType};

use crate::values::json::keys;

/// No field has the `VALUE` role, so alerts and messages contain no indicators.
pub(super) struct AlertSchema;

impl Schema for AlertSchema {
    fn roles(&self, _: &Unit, field: &Attribute) -> FieldRoles {
        let word = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;
        let mut keys = keys(field);
        match (keys.next().unwrap_or_default(), keys.next()) {
            ("id" | "about" | "unit" | "related" | "warns_of", None) => word | FieldRoles::REFERENCE,
            ("version" | "about_version" | "tlp" | "exercise" | "kind" | "severity" | "cleared", None)
            | ("sectors" | "countries" | "acknowledge_by" | "deadline" | "at", None) => word,
            ("title", None) => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            ("description" | "note" | "text", None) => FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::COMMENT,
            ("aware_at", None) => FieldRoles::TIME | FieldRoles::FIRST_SEEN,
            ("sensor", Some("kind" | "geometry")) => FieldRoles::PLAIN,
            ("sensor", Some("asset" | "imagery")) => FieldRoles::FREE_TEXT | FieldRoles::DESCRIPTION,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}
