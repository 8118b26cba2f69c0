//! The roles of a manifest's fields.

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind, ValueType};

use super::key::is_content_key_field;
use crate::values::json::keys;

/// Type of the unit with the file's name.
pub(super) const FILE_NAME: &str = "filename";
/// Type of the unit that links the attachment to another object, such as an alert.
pub(super) const ABOUT: &str = "about";

/// The decryption key has no role, so it is withheld whenever policy demands any redaction: the file itself cannot be redacted.
pub(super) struct AttachmentSchema;

impl Schema for AttachmentSchema {
    fn roles(&self, _: &Unit, field: &Attribute) -> FieldRoles {
        let word = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;
        match keys(field).next().unwrap_or_default() {
            "id" | "about" | "root" => word | FieldRoles::REFERENCE,
            "tlp" | "kind" | "size" => word,
            "media_type" => FieldRoles::STRUCTURE | FieldRoles::VOCABULARY,
            "tag" => word | FieldRoles::LABEL | FieldRoles::OBJECT_LABEL,
            "title" => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            "name" => FieldRoles::VALUE | FieldRoles::NAME | FieldRoles::FREE_TEXT,
            "sha256" => FieldRoles::VALUE,
            "licence" => FieldRoles::FREE_TEXT | FieldRoles::DESCRIPTION,
            "recorded_at" => FieldRoles::TIME | FieldRoles::FIRST_SEEN,
            "geometry" => FieldRoles::PLAIN,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        let kind = if unit.type_name == FILE_NAME { ValueKind::FileName } else { ValueKind::Other };
        (unit.kind == UnitKind::Attribute).then_some(ValueType::of(kind))
    }

    fn unit_role(&self, unit: &Unit) -> UnitRole {
        match unit.kind {
            UnitKind::Attribute => UnitRole::Indicator,
            UnitKind::Other if unit.type_name == ABOUT => UnitRole::Derived,
            _ => UnitRole::Content,
        }
    }

    /// The same file gets another key each time that it is attached.
    fn is_random(&self, field: &Attribute) -> bool {
        is_content_key_field(field)
    }

    /// The name and digest are only for search; the file is not necessarily malicious.
    fn is_for_detection(&self, _: &Unit) -> bool {
        false
    }
}
