//! The names of kinds of unit, as plans and pages show them.

use cresset_protocol::object::cti::UnitKind;

pub fn kind_name(kind: UnitKind) -> &'static str {
    match kind {
        UnitKind::Container => "container",
        UnitKind::Attribute => "attribute",
        UnitKind::Object => "object",
        UnitKind::Tag => "tag",
        _ => "other",
    }
}
